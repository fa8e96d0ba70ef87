package harness

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/lab/testenv"
)

func TestSignalAwaitsStop(t *testing.T) {
	testenv.Programs(t, "sleep")
	p := &Process{Args: []string{"sleep", "600"}, Log: filepath.Join(t.TempDir(), "log")}
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	for range 50 {
		if err := errors.Join(p.Signal(syscall.SIGCONT), p.Signal(syscall.SIGSTOP)); err != nil {
			t.Fatal(err)
		}
		if stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID())); !strings.Contains(string(stat), ") T ") {
			t.Fatalf("the process has not stopped: %s, %v", stat, err)
		}
	}
}
