//go:build e2e

package rig

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// Process is a running onced serve or onced gateway.
type Process struct {
	*harness.Process
	API     string // base URLs from the log
	Gateway string
}

// LaunchProcess starts onced.
func LaunchProcess(t *testing.T, env []string, args ...string) *Process {
	t.Helper()
	testenv.Processes(t)
	r := &Process{Process: &harness.Process{
		Args: append([]string{Binary}, args...),
		Env:  env,
		Log:  filepath.Join(t.TempDir(), "onced.log"),
	}}
	if err := r.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Kill)
	return r
}

// Output returns the complete lines that the process has written so far.
func (r *Process) Output() string {
	text, err := os.ReadFile(r.Log)
	if err != nil {
		return err.Error()
	}
	return string(text[:bytes.LastIndexByte(text, '\n')+1])
}

// Lines returns the lines of Output.
func (r *Process) Lines() []string { return strings.Split(strings.TrimSuffix(r.Output(), "\n"), "\n") }

// WaitLine returns the first line of the log that contains one of the texts.
func (r *Process) WaitLine(t *testing.T, texts ...string) string {
	t.Helper()
	return r.waitLines(t, 1, texts)[0]
}

// WaitCount waits until n lines of the log contain the text.
func (r *Process) WaitCount(t *testing.T, text string, n int) {
	t.Helper()
	r.waitLines(t, n, []string{text})
}

func (r *Process) waitLines(t *testing.T, n int, texts []string) (found []string) {
	t.Helper()
	Eventually(t, func() error {
		hasEnded := !r.Running() // before the search, so that no line can arrive after it
		found = slices.DeleteFunc(r.Lines(), func(line string) bool {
			return !slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(line, text) })
		})
		if len(found) >= n {
			return nil
		}
		err := fmt.Errorf("got %d lines with %q, want %d:\n%s", len(found), texts, n, r.Output())
		if hasEnded {
			return harness.Permanent(fmt.Errorf("the process has ended: %w", err))
		}
		return err
	})
	return found
}

// Exit waits until the process ends and returns its exit code, or -1 after a signal.
func (r *Process) Exit(t *testing.T) int {
	t.Helper()
	select {
	case <-r.Done():
	case <-time.After(Timeout):
		t.Fatal("the process does not end")
	}
	return r.ExitCode()
}

// Signal sends s, and fails the test if the process has ended.
func (r *Process) Signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	if err := r.Process.Signal(s); err != nil {
		t.Fatal(err)
	}
}
