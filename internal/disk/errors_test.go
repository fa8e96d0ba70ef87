package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestExplain(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := errors.Join(os.WriteFile(at("file"), nil, 0o600),
		os.Symlink(at("loop"), at("loop")), os.Symlink(at("unmounted"), at("link"))); err != nil {
		t.Fatal(err)
	}
	reading := func(name string) error { _, err := os.ReadFile(at(name)); return err }
	failing := func(op string, errno syscall.Errno) error { return &fs.PathError{Op: op, Path: at("file"), Err: errno} }
	listening := func(ip string, port int, errno syscall.Errno) error {
		return &net.OpError{Op: "listen", Net: "tcp", Addr: &net.TCPAddr{IP: net.ParseIP(ip), Port: port}, Err: errno}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, inUse := net.Listen("tcp", listener.Addr().String())
	listener.Close()

	for _, c := range []struct {
		err  error
		want string
	}{
		{reading("file/below"), at("file") + " is a file"},
		{reading("."), "is a directory, where a file is expected"},
		{reading("loop"), "form a loop"},
		{reading("link/below"), "link to " + at("unmounted") + ", which does not exist"},
		{os.MkdirAll(at("link"), 0o700), "link to " + at("unmounted") + ", which does not exist"},
		{failing("open", syscall.EPERM), "lsattr"},
		{failing("open", syscall.EROFS), "mount it read-write"},
		{failing("write", syscall.ENOSPC), "is full"},
		{failing("write", syscall.EDQUOT), "raise the quota"},
		{failing("write", syscall.EFBIG), "ulimit -f"},
		{failing("open", syscall.EMFILE), "ulimit -n"},
		{failing("open", syscall.ENFILE), "fs.file-max"},
		{failing("mmap", syscall.ENOMEM), "memory limit"},
		{failing("read", syscall.EIO), "dmesg"},
		{failing("read", syscall.ESTALE), "mount it again"},
		{failing("flock", syscall.ENOLCK), "cannot lock files"},
		{failing("flock", syscall.EAGAIN), "another process holds the lock"},
		{inUse, fmt.Sprintf("already uses port %d", listener.Addr().(*net.TCPAddr).Port)},
		{listening("192.0.2.1", 7070, syscall.EADDRNOTAVAIL), "no network interface"},
		{listening("127.0.0.1", 443, syscall.EACCES), "CAP_NET_BIND_SERVICE"},
		{&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, "nothing listens"},
		{&net.OpError{Op: "dial", Err: syscall.EHOSTUNREACH}, "cannot reach that host"},
		{&net.OpError{Op: "dial", Err: &net.DNSError{Name: "n1", IsNotFound: true}}, "the name n1 is unknown"},
	} {
		got := Explain(fmt.Errorf("starting: %w", c.err))
		if !strings.HasPrefix(got.Error(), "starting: "+c.err.Error()+"; ") || !strings.Contains(got.Error(), c.want) {
			t.Errorf("got %q, want the error and then %q", got, c.want)
		}
		if !errors.Is(got, c.err) {
			t.Errorf("%q does not wrap its cause", got)
		}
		if wrapped := fmt.Errorf("again: %w", got); Explain(wrapped) != wrapped {
			t.Errorf("explained twice: %q", Explain(wrapped))
		}
	}
	for _, err := range []error{nil, errors.New("checksum mismatch"), reading("missing")} {
		if got := Explain(err); got != err {
			t.Errorf("got %q, want %q unchanged", got, err)
		}
	}
}

func TestQuote(t *testing.T) {
	for word, want := range map[string]string{
		"/var/lib/onced": "/var/lib/onced",
		"/a b/$c":        "'/a b/$c'",
		"/it's":          `'/it'\''s'`,
	} {
		if got := quote(word); got != want {
			t.Errorf("quote(%q) = %s, want %s", word, got, want)
		}
	}
}
