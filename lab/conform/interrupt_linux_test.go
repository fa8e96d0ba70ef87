//go:build e2e

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/onced/onced/internal/harness"
)

// TestInterrupt verifies that Ctrl-C leaves no files and no processes, even if a driver has a child.
func TestInterrupt(t *testing.T) {
	begin(t, "sh")
	dir, temp := t.TempDir(), t.TempDir()
	program, started := filepath.Join(dir, "conform"), filepath.Join(dir, "started")
	must(t, exec.Command("go", "build", "-o", program, ".").Run())
	p := harness.Process{
		Args: []string{program, "sh", "-c", `(mktemp > "$0"; sleep 600; true) & wait`, started},
		Env:  []string{"TMPDIR=" + temp, "ONCED_BINARY=" + os.Getenv("ONCED_BINARY")},
		Log:  filepath.Join(dir, "log"),
	}
	must(t, p.Start())
	defer p.Kill()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, harness.Poll(ctx, func() error {
		_, err := os.Stat(started)
		return err
	}))
	must(t, p.Signal(syscall.SIGINT))
	if code := p.ExitCode(); code != 1 {
		t.Errorf("got the exit code %d, want 1:\n%s", code, p.LogTail(10))
	}
	must(t, os.Remove(temp)) // fails unless it is empty
	must(t, harness.Poll(ctx, func() error {
		files, err := filepath.Glob("/proc/[0-9]*/cmdline")
		for _, file := range files {
			if args, _ := os.ReadFile(file); bytes.Contains(args, []byte(filepath.Dir(dir))) {
				return fmt.Errorf("%q is still running", args)
			}
		}
		return err
	}))
}
