//go:build e2e

package rig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// The exit codes that the documentation promises.
const (
	ExitDone     = 0
	ExitFailed   = 1
	ExitRefused  = 2
	ExitDegraded = 3
)

// Invoke runs onced and returns its output and exit code.
func Invoke(t *testing.T, env []string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	testenv.Processes(t)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, Binary, args...)
	cmd.Dir = t.TempDir()
	cmd.Env = append(PlainEnv(), env...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return out.String(), errOut.String(), cmd.ProcessState.ExitCode()
}

// PlainEnv returns the environment without the variables that onced reads.
func PlainEnv() []string {
	var env []string
	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "ONCED_") {
			env = append(env, entry)
		}
	}
	return env
}

// Output is the result of a command.
type Output struct {
	Text string // stdout and stderr
	Code int
}

// Run runs an onced command.
func Run(t *testing.T, args ...string) Output {
	t.Helper()
	testenv.Processes(t)
	command := exec.CommandContext(t.Context(), Binary, args...)
	text, err := command.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return Output{string(text), command.ProcessState.ExitCode()}
}

// Want fails the test unless the command had this exit code and printed these texts.
func (o Output) Want(t *testing.T, code int, texts ...string) Output {
	t.Helper()
	if o.Code != code {
		t.Errorf("exit code %d, want %d:\n%s", o.Code, code, o.Text)
	}
	for _, text := range texts {
		if !strings.Contains(o.Text, text) {
			t.Errorf("the output does not contain %q:\n%s", text, o.Text)
		}
	}
	return o
}

// WantExit waits until a process has ended, and verifies its exit code and the last line of its
// log.
func WantExit(t *testing.T, p *harness.Process, code int, texts ...string) {
	t.Helper()
	select {
	case <-p.Done():
	case <-time.After(Timeout):
		t.Fatalf("the process does not end; its log is %s", p.Log)
	}
	Output{p.LogTail(1), p.ExitCode()}.Want(t, code, texts...)
}

// Operate runs a command that calls the cluster.
func (c *Cluster) Operate(args ...string) Output {
	c.T.Helper()
	return Run(c.T, append(args, "--nodes", strings.Join(c.URLs(), ","))...)
}

// Succeed repeats a command until it succeeds.
func (c *Cluster) Succeed(args ...string) {
	c.T.Helper()
	Eventually(c.T, func() error {
		if o := c.Operate(args...); o.Code != 0 {
			return errors.New(o.Text)
		}
		return nil
	})
}

// Await repeats a command until it prints the texts.
func (c *Cluster) Await(command []string, texts ...string) (o Output) {
	c.T.Helper()
	Eventually(c.T, func() error {
		o = c.Operate(command...)
		return ContainsAll(o.Text, texts...)
	})
	return o
}

// ContainsAll returns an error unless the text contains all parts.
func ContainsAll(text string, parts ...string) error {
	if i := slices.IndexFunc(parts, func(part string) bool { return !strings.Contains(text, part) }); i >= 0 {
		return fmt.Errorf("%q is missing in:\n%s", parts[i], text)
	}
	return nil
}

// NodesFlag returns the flag --nodes for these nodes.
func NodesFlag(list ...*harness.Node) string {
	var urls []string
	for _, n := range list {
		urls = append(urls, "http://"+n.API)
	}
	return "--nodes=" + strings.Join(urls, ",")
}

// WantText fails the test unless got contains want.
func WantText(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) {
		t.Errorf("%q is missing in\n%s", want, got)
	}
}

// RunOK runs a command that must succeed, and returns its output.
func RunOK(t *testing.T, nodes string, args ...string) string {
	t.Helper()
	stdout, stderr, code := Invoke(t, []string{"ONCED_NODES=" + nodes}, args...)
	if code != ExitDone || stderr != "" {
		t.Fatalf("%v: exit code %d, %s", args, code, stderr)
	}
	return stdout
}

// WantFields checks that each line of text begins a line of got, regardless of the number of spaces.
func WantFields(t *testing.T, got, text string) {
	t.Helper()
	squeeze := func(line string) string { return strings.Join(strings.Fields(line), " ") }
	var lines []string
	for line := range strings.SplitSeq(got, "\n") {
		lines = append(lines, squeeze(line))
	}
	for line := range strings.SplitSeq(text, "\n") {
		if want := squeeze(line); want != "" && !slices.ContainsFunc(lines, func(l string) bool { return strings.HasPrefix(l, want) }) {
			t.Errorf("line %q is missing in\n%s", want, got)
		}
	}
}

// AwaitStatus waits until onced status exits with a code and prints a text.
func AwaitStatus(t *testing.T, wantCode int, want string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	if err := harness.Poll(ctx, func() error {
		if stdout, stderr, code := Invoke(t, nil, append([]string{"status"}, args...)...); code != wantCode || !strings.Contains(stdout, want) {
			return fmt.Errorf("want the exit code %d and %q, got %d:\n%s%s", wantCode, want, code, stdout, stderr)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// WantOutput runs a command, and checks its exit code and that its output contains the texts.
func WantOutput(t *testing.T, env []string, command string, code int, texts ...string) string {
	t.Helper()
	stdout, stderr, got := Invoke(t, env, strings.Fields(command)...)
	if missing := slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return strings.Contains(stdout+stderr, text) }); got != code || len(missing) > 0 {
		t.Fatalf("onced %s: got the exit code %d, want %d; missing %q in:\n%s%s", command, got, code, missing, stdout, stderr)
	}
	return stdout
}
