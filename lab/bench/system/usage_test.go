package system

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// TestCPU verifies that the CPU time includes children, both running ones and those that have
// ended.
func TestCPU(t *testing.T) {
	testenv.Programs(t, "sh", "cat")
	self := []int{os.Getpid()}
	before, err := cpu(self)
	if err != nil {
		t.Fatal(err)
	}
	child := exec.Command("sh", "-c", "i=0; while [ $i -lt 100000 ]; do i=$((i+1)); done; exec cat")
	stdin, err := child.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	if all := withChildren(self); !slices.Contains(all, child.Process.Pid) {
		t.Errorf("%v does not contain the child %d", all, child.Process.Pid)
	}
	stdin.Close()
	if err := child.Wait(); err != nil {
		t.Fatal(err)
	}
	after, err := cpu(self)
	if err != nil || after-before < 20*time.Millisecond {
		t.Errorf("the child used %s, %v", after-before, err)
	}
}

func TestMemoryAndDisk(t *testing.T) {
	if got, err := memory([]int{os.Getpid()}); err != nil || got < 1<<20 {
		t.Errorf("this process uses %d bytes of memory, %v", got, err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "data"), make([]byte, 100_000), 0o600); err != nil {
		t.Fatal(err)
	}
	sparse, err := os.Create(filepath.Join(dir, "sparse"))
	if err == nil {
		err = sparse.Truncate(1 << 30)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer sparse.Close()
	if got, err := diskUsage(dir); err != nil || got < 100_000 || got > 1<<20 {
		t.Errorf("a file of 100,000 bytes and a sparse one use %d bytes, %v", got, err)
	}
}

func TestBusiestServer(t *testing.T) {
	before := CPUTime{total: 10 * time.Second, servers: []time.Duration{5 * time.Second, 2 * time.Second}}
	after := CPUTime{total: 16 * time.Second, servers: []time.Duration{6 * time.Second, 5 * time.Second}}
	if total, busiest := after.Since(before); total != 6*time.Second || busiest != 3*time.Second {
		t.Errorf("got %s and %s, want 6s and 3s", total, busiest)
	}
}
