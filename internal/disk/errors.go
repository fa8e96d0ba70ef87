package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// This file adds the cause and the fix to errors of the operating system.
//
// "permission denied" does not say whose file it is, and "no space left on device" is also the
// error of a half-empty disk without inodes. Explain looks at the machine at the time of the
// call, and appends what an operator needs to know. It never advises deleting data.

// Explain returns err with its cause and its fix appended, if it is an error of the operating
// system about a file or a socket. The result wraps err. Explain returns nil, other errors, and
// errors that are already explained unchanged.
func Explain(err error) error { return ExplainIn("", err) }

// ExplainIn is Explain for work in dir, a directory that belongs to this process with all that it
// contains. The fix for a wrong owner then covers the whole directory, and an error without a
// path is taken to be about dir.
func ExplainIn(dir string, err error) error {
	if err == nil {
		return nil
	}
	if _, done := errors.AsType[*explained](err); done {
		return err
	}
	if advice := adviceFor(dir, err); advice != "" {
		return &explained{err, advice}
	}
	return err
}

// Is reports whether err comes from a failed system call. Such an error says nothing about the
// contents of a file.
func Is(err error) bool {
	_, ok := errors.AsType[syscall.Errno](err)
	return ok
}

// Passing reports whether err is an error of the operating system that can end without a change
// to this program's settings or files, so that a later attempt may succeed.
func Passing(err error) bool {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return true // While a machine starts, even its own name can be unknown.
	}
	errno, _ := errors.AsType[syscall.Errno](err)
	switch errno {
	case syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.ENOSPC, syscall.EDQUOT,
		syscall.EIO, syscall.ESTALE, syscall.ENOLCK, syscall.EADDRINUSE, syscall.EADDRNOTAVAIL:
		return true
	}
	return false
}

type explained struct {
	err    error
	advice string
}

func (e *explained) Error() string { return e.err.Error() + "; " + e.advice }
func (e *explained) Unwrap() error { return e.err }

// adviceFor returns the cause and the fix of err, or "" if there is nothing to add.
func adviceFor(dir string, err error) string {
	errno, ok := errors.AsType[syscall.Errno](err)
	if !ok {
		if lookup, ok := errors.AsType[*net.DNSError](err); ok {
			return lookupAdvice(lookup)
		}
		return ""
	}
	if advice := limitAdvice(errno); advice != "" {
		return advice
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return socketAdvice(op, errno)
	}
	call := fileCall{path: dir, own: absolute(dir)}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		call.op, call.path = e.Op, e.Path
	} else if e, ok := errors.AsType[*os.LinkError](err); ok {
		call.op, call.path = e.Op, e.New
		if !mayChange(parent(absolute(e.Old))) {
			call.path = e.Old
		}
	} else if e, ok := errors.AsType[*os.SyscallError](err); ok {
		call.op = e.Syscall
	}
	call.path = absolute(call.path)
	return call.advice(errno)
}

// limitAdvice explains the errors that any system call can return, for a file or for a socket.
func limitAdvice(errno syscall.Errno) string {
	switch errno {
	case syscall.EMFILE:
		return "this process has reached its limit" + openFilesLimit() + " of open files and connections: " +
			"raise it with `ulimit -n`, or with LimitNOFILE in a systemd unit"
	case syscall.ENFILE:
		return "the machine has reached its limit of open files: " +
			"stop the program that holds too many, or raise the sysctl fs.file-max (kern.maxfiles on macOS)"
	case syscall.ENOMEM, syscall.ENOBUFS:
		return "the kernel is out of memory for this process: " +
			"free some, or raise the memory limit of the container or the service (`ulimit -v`, MemoryMax)"
	}
	return ""
}

// The modes of access(2).
const (
	search = 1
	write  = 2
)

const policyAdvice = "look for an immutable attribute (`lsattr`), a rule of SELinux or AppArmor, " +
	"a sandbox setting of the service, or a restriction of the mount"

// accessAdvice explains EACCES and EPERM. It finds the file or the directory whose permissions
// stopped the call, which is often not the one that the error names.
func (c fileCall) accessAdvice() string {
	me := userName(os.Geteuid())
	if c.path == "" {
		return fmt.Sprintf("this process runs as user %s: check the owner and the mode of its files", me)
	}
	culprit := existing(c.path)
	if culprit == c.path && c.changesParent() && !mayChange(parent(culprit)) {
		culprit = parent(culprit)
	}
	info, err := os.Stat(culprit)
	if target, linkErr := os.Readlink(culprit); err != nil && linkErr == nil && os.IsPermission(err) {
		// The link leads through a directory that cannot be searched.
		if !strings.HasPrefix(target, "/") {
			target = resolved(parent(culprit)) + "/" + target
		}
		return fileCall{op: c.op, path: absolute(target)}.accessAdvice()
	}
	if err != nil {
		return fmt.Sprintf("this process runs as user %s: check the owner and the mode of %s", me, culprit)
	}

	owner := ownerOf(info)
	cause := fmt.Sprintf("%s belongs to user %s and has mode %04o, and this process runs as user %s",
		culprit, userName(owner), info.Mode().Perm(), me)
	mine, needed := owner == os.Geteuid(), neededMode(info)
	// Calls such as chmod and link need the owner, whatever the mode allows.
	needsOwner := !mine && os.Geteuid() != 0 && (c.op == "chmod" || c.op == "link" || c.changesParent())
	switch {
	case may(culprit, int(needed>>6)) && !needsOwner, mine && info.Mode()&needed == needed:
		return cause + ", which should be enough: " + policyAdvice
	case within(c.own, culprit) && mine:
		return cause + ": run " + command("chmod -R u+rwX", resolved(c.own))
	case within(c.own, culprit):
		return cause + ": run " + command("chown -R "+quote(me), resolved(c.own))
	case mine:
		return cause + ": run " + command("chmod u+rwX", culprit)
	case !info.IsDir():
		return cause + ": run " + command("chown "+quote(me), culprit)
	}

	// The directory may be one like /var/lib, which must keep its owner.
	ifPrivate := ", or " + command("chown "+quote(me), culprit) + " if nothing else uses that directory"
	switch {
	case !may(culprit, search):
		return cause + ", which cannot enter it: run " + command("chmod o+x", culprit) + ifPrivate
	case c.op == "mkdir":
		dir := c.path
		if within(dir, c.own) {
			dir = c.own
		}
		return cause + ", which cannot create a directory in it: run " + command("install -d -m 700 -o "+quote(me), dir)
	}
	return cause + ": choose a directory that this user can read and write" + ifPrivate
}

// changesParent reports whether the call adds or removes a name in the directory of the file.
func (c fileCall) changesParent() bool {
	switch c.op {
	case "remove", "unlinkat", "unlink", "rename", "link", "symlink", "mkdir", "bind":
		return true
	}
	return false
}

func mayChange(dir string) bool { return may(dir, write|search) }

// userName returns the name of a user, or the number if it has none, as is usual in a container.
func userName(uid int) string {
	id := strconv.Itoa(uid)
	if u, err := user.LookupId(id); err == nil && u.Username != "" {
		return u.Username
	}
	return id
}

// command returns a shell command for a message. The path is absolute, so it is never an option.
func command(words, path string) string { return "`" + words + " " + quote(path) + "`" }

// quote returns s as one word of a POSIX shell.
func quote(s string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./"
	if s != "" && strings.Trim(s, plain) == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// fileCall is a system call on a file that failed.
type fileCall struct {
	op   string // As in fs.PathError, or "" if it is unknown.
	path string // Absolute, or "" if it is unknown.
	own  string // The directory of ExplainIn, or "".
}

func (c fileCall) advice(errno syscall.Errno) string {
	volume := "the file system"
	if c.path != "" {
		volume += " of " + existing(c.path)
	}
	switch errno {
	case syscall.EACCES, syscall.EPERM:
		return c.accessAdvice()
	case syscall.EROFS:
		return volume + " is read-only: mount it read-write, or add the path to ReadWritePaths in a systemd unit. " +
			"If it was writable before, look for disk errors with `dmesg`"
	case syscall.ENOSPC:
		if c.path != "" && outOfInodes(existing(c.path)) {
			return volume + " has no inodes left (see `df -i`): enlarge it, or move other programs' files off it"
		}
		return volume + " is full: enlarge it, or move other programs' files off it"
	case syscall.EDQUOT:
		return fmt.Sprintf("user %s has reached a quota on %s: raise the quota", userName(os.Geteuid()), volume)
	case syscall.EFBIG:
		return "the file would exceed the size limit of this process or of the file system: " +
			"raise it with `ulimit -f`, or with LimitFSIZE in a systemd unit"
	case syscall.EIO:
		return "the device under " + volume + " reported a failure: look at `dmesg`, and check the disk and its connection"
	case syscall.ESTALE:
		return volume + " is a network mount that its server no longer recognizes: mount it again"
	case syscall.ENOLCK:
		return volume + " cannot lock files: use a local disk, or start the lock service of the network file system"
	case syscall.EAGAIN:
		if strings.Contains(c.op, "lock") {
			return "another process holds the lock: stop that process first. The lock ends with it, and the file must stay"
		}
	case syscall.EISDIR:
		return "the path is a directory, where a file is expected: correct the path or the mount"
	case syscall.ELOOP:
		return "the symbolic links in the path form a loop: correct the link"
	case syscall.ENOTDIR, syscall.ENOENT, syscall.EEXIST:
		return pathAdvice(c.path)
	}
	return ""
}

// pathAdvice names the part of path that leads nowhere. A file that is only missing needs no
// explanation.
func pathAdvice(path string) string {
	if path == "" {
		return ""
	}
	last := existing(path)
	info, err := os.Stat(last)
	if target, linkErr := os.Readlink(last); err != nil && linkErr == nil {
		return fmt.Sprintf("%s is a symbolic link to %s, which does not exist: mount that volume, or correct the link", last, target)
	}
	if err == nil && !info.IsDir() {
		return last + " is a file, where a directory is expected: correct the path or the mount"
	}
	return ""
}

// existing returns path, or its nearest parent that this process can see.
func existing(path string) string {
	for {
		if _, err := os.Lstat(path); err == nil || path == parent(path) {
			return path
		}
		path = parent(path)
	}
}

func parent(path string) string { return filepath.Dir(path) }

func absolute(path string) string {
	if abs, err := filepath.Abs(path); err == nil && path != "" {
		return abs
	}
	return path
}

// resolved returns path without symbolic links, because chown -R does not follow them.
func resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}

// within reports whether path is dir or is below it.
func within(dir, path string) bool {
	rel, err := filepath.Rel(dir, path)
	return dir != "" && err == nil && filepath.IsLocal(rel)
}

// neededMode returns the permissions that the owner needs to work with the file.
func neededMode(info fs.FileInfo) fs.FileMode {
	if info.IsDir() {
		return 0o700
	}
	return 0o600
}

// socketAdvice explains a failure to listen or to connect.
func socketAdvice(op *net.OpError, errno syscall.Errno) string {
	listening := op.Op == "listen"
	if socket, ok := op.Addr.(*net.UnixAddr); ok {
		return unixSocketAdvice(socket.Name, listening, errno)
	}
	port := 0
	if addr, ok := op.Addr.(*net.TCPAddr); ok {
		port = addr.Port
	}
	denied := errno == syscall.EACCES || errno == syscall.EPERM
	switch {
	case listening && errno == syscall.EADDRINUSE:
		return fmt.Sprintf("another process, or another setting of this one, already uses port %d: "+
			"stop that process (`lsof -i :%[1]d` finds it), or choose another port", port)
	case listening && errno == syscall.EADDRNOTAVAIL:
		return "no network interface of this machine has that IP address: " +
			"listen on one of its addresses, or on 0.0.0.0 for all of them"
	case listening && errno == syscall.EACCES && port > 0 && port < 1024:
		return fmt.Sprintf("user %s cannot listen on a port below 1024: choose a higher port, "+
			"or grant CAP_NET_BIND_SERVICE (AmbientCapabilities in a systemd unit)", userName(os.Geteuid()))
	case denied:
		return "a firewall or a security policy of this machine forbids it: check their rules"
	case errno == syscall.EAFNOSUPPORT:
		return "this machine or its sandbox does not allow that kind of address: use IPv4, or enable IPv6"
	case errno == syscall.EADDRNOTAVAIL:
		return "this machine has no free local port or no source address for the connection: " +
			"check the number of its connections, and its network interfaces"
	case errno == syscall.ECONNREFUSED:
		return "nothing listens at that address: check that the process is running, and that the host and the port are right"
	case errno == syscall.EHOSTUNREACH, errno == syscall.ENETUNREACH, errno == syscall.EHOSTDOWN, errno == syscall.ENETDOWN:
		return "this machine cannot reach that host: check the address, the routes, and the firewalls, and that the host is up"
	}
	return ""
}

func unixSocketAdvice(path string, listening bool, errno syscall.Errno) string {
	switch {
	case errno == syscall.EADDRINUSE:
		return "a file with the socket's name exists: stop the process that listens on it, or choose another path"
	case errno == syscall.ECONNREFUSED, errno == syscall.ENOENT && !listening:
		return "nothing listens on that socket: check that the process is running, and that the path is right"
	case errno == syscall.ENOENT:
		return "the socket's directory does not exist: create it"
	case listening:
		return fileCall{op: "bind", path: absolute(path)}.advice(errno)
	case errno == syscall.EACCES:
		// The socket must keep its owner, which is the server.
		return fmt.Sprintf("user %s needs write access to the socket, and access to its directory: "+
			"run as the socket's owner, or join its group", userName(os.Geteuid()))
	}
	return ""
}

// lookupAdvice explains a failure to resolve a host name.
func lookupAdvice(lookup *net.DNSError) string {
	if lookup.IsNotFound {
		return fmt.Sprintf("the name %s is unknown to this machine: check its spelling, and its entry in DNS or /etc/hosts", lookup.Name)
	}
	return fmt.Sprintf("the name %s could not be resolved: check the name servers in /etc/resolv.conf", lookup.Name)
}
