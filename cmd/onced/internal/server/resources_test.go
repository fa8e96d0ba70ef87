package server

import (
	"os"
	"syscall"
	"testing"
	"testing/fstest"
)

func TestNoFileLeft(t *testing.T) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		t.Fatal(err)
	}
	defer syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 64, Max: limit.Max}); err != nil {
		t.Fatal(err)
	}
	for file, err := os.Open(os.DevNull); err == nil; file, err = os.Open(os.DevNull) {
		defer file.Close()
	}
	if r := readResources(); r.OpenFiles != 64 || r.MaxOpenFiles != 64 {
		t.Errorf("the process uses %d of %d files, want 64 of 64", r.OpenFiles, r.MaxOpenFiles)
	}
}

func TestMaxMemory(t *testing.T) {
	root := fstest.MapFS{
		"proc/meminfo":                               {Data: []byte("MemTotal:    8 kB\nMemFree:    1 kB\n")},
		"sys/fs/cgroup/a/memory.max":                 {Data: []byte("3000\n")},
		"sys/fs/cgroup/a/b/memory.max":               {Data: []byte("max\n")},
		"sys/fs/cgroup/c/memory.max":                 {Data: []byte("9000\n")},
		"sys/fs/cgroup/memory/memory.limit_in_bytes": {Data: []byte("2000\n")},
	}
	for groups, want := range map[string]uint64{"": 8192, "0::/a/b\n": 3000, "0::/c\n": 8192, "5:cpu:/a\n4:memory:/docker/1\n": 2000} {
		root["proc/self/cgroup"] = &fstest.MapFile{Data: []byte(groups)}
		if got := maxMemory(root); got != want {
			t.Errorf("%q: got %d, want %d", groups, got, want)
		}
	}
}
