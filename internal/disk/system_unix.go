//go:build linux || darwin

package disk

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

func ownerOf(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// may reports whether the permissions of the file give this process the access in mode.
func may(path string, mode int) bool { return syscall.Access(path, uint32(mode)) != syscall.EACCES }

// outOfInodes reports whether the file system of path has no free inode. Some have no limit, and
// report a total of zero.
func outOfInodes(path string) bool {
	var stat syscall.Statfs_t
	return syscall.Statfs(path, &stat) == nil && stat.Files > 0 && stat.Ffree == 0
}

// openFilesLimit returns the limit in parentheses, or "" if it is unknown.
func openFilesLimit() string {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return ""
	}
	return fmt.Sprintf(" (%d)", limit.Cur)
}

// SameFileSystem reports whether two paths are on the same file system, or will be once they are created.
func SameFileSystem(a, b string) bool { return deviceOf(a) == deviceOf(b) }

func deviceOf(path string) uint64 {
	info, err := os.Stat(path)
	if err == nil {
		return uint64(info.Sys().(*syscall.Stat_t).Dev) // Its type differs between systems.
	}
	if parent := filepath.Dir(path); parent != path {
		return deviceOf(parent)
	}
	return 0
}
