package disk

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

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
