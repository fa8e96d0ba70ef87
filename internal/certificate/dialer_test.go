package certificate_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/lab/certtest"
)

func TestDialerFollowsNewAuthority(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, old, next := t.TempDir(), certtest.New(t), certtest.New(t)
	cert, key, ca := filepath.Join(dir, "cert"), filepath.Join(dir, "key"), filepath.Join(dir, "ca")
	accept := func(authorities ...*certtest.Authority) {
		var all []byte
		for _, a := range authorities {
			text, err := os.ReadFile(a.File)
			must(err)
			all = append(all, text...)
		}
		must(os.WriteFile(ca, all, 0o600))
	}
	old.Issue(t, cert, key, "n1", time.Now().Add(time.Hour))
	pair, err := certificate.Load(cert, key)
	must(err)
	listener, err := tls.Listen("tcp", "127.0.0.1:0", pair.Config())
	must(err)
	defer listener.Close()
	go func() {
		for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
			go func() { io.Copy(io.Discard, c); c.Close() }()
		}
	}()
	servers := []string{listener.Addr().String()}

	accept(old)
	d, err := certificate.NewDialer(ca)
	must(err)
	accept(next)
	if err := d.Reload(t.Context(), servers); err == nil || !strings.Contains(err.Error(), "lacks the authority of "+servers[0]) {
		t.Fatalf("removing an authority that is in use: got the error %v", err)
	}
	first, err := d.DialContext(t.Context(), "tcp", servers[0])
	must(err)
	accept(old, next)
	must(d.Reload(t.Context(), servers))
	next.Issue(t, cert, key, "n1", time.Now().Add(time.Hour))
	must(pair.Reload())
	second, err := d.DialContext(t.Context(), "tcp", servers[0])
	must(err)
	defer second.Close()

	accept(next)
	must(d.Reload(t.Context(), servers))
	if _, err := first.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the connection with the old authority: got the error %v, want that it is closed", err)
	}
	_, err = second.Write([]byte("x"))
	must(err)
}
