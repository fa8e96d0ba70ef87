package disk

import (
	"errors"
	"io/fs"
	"net"
	"os"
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
