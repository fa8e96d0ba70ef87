package server

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"

	"github.com/onced/onced/internal/admin"
)

// readResources returns the resources of this process. Only Linux reports the memory.
func readResources() (r admin.Resources) {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) == nil {
		r.MaxOpenFiles = limit.Cur
	}
	files, err := os.ReadDir("/dev/fd")                                   // After other errors, the number is unknown.
	if r.OpenFiles = uint64(len(files)); errors.Is(err, syscall.EMFILE) { // Counting them takes one more.
		r.OpenFiles = r.MaxOpenFiles
	}
	root := os.DirFS("/")
	r.MemoryBytes, r.MaxMemoryBytes = number(root, "proc/self/status", "VmRSS:")<<10, maxMemory(root)
	return r
}

// maxMemory returns the lowest limit of the machine, the control group of this process, and the groups above it.
func maxMemory(root fs.FS) uint64 {
	lowest := number(root, "proc/meminfo", "MemTotal:") << 10
	groups, _ := fs.ReadFile(root, "proc/self/cgroup")
	for line := range strings.Lines(string(groups)) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controller, group, _ := strings.Cut(rest, ":")
		file, ok := map[string]string{"": "memory.max", "memory": "memory.limit_in_bytes"}[controller] // versions 2 and 1
		if !ok {
			continue
		}
		dir := path.Join("sys/fs/cgroup", controller)
		for name := range strings.SplitSeq(group, "/") {
			dir = path.Join(dir, name)
			if limit := number(root, path.Join(dir, file), ""); limit > 0 && (lowest == 0 || limit < lowest) {
				lowest = limit
			}
		}
	}
	return lowest
}

// number returns the number that follows a label in a file, or 0 if the label is missing.
func number(root fs.FS, file, label string) uint64 {
	content, _ := fs.ReadFile(root, file)
	_, rest, _ := strings.Cut(string(content), label)
	words := strings.Fields(rest)
	if len(words) == 0 {
		return 0
	}
	n, _ := strconv.ParseUint(words[0], 10, 64)
	return n
}
