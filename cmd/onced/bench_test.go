package main

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/lab/load"
)

func TestBench(t *testing.T) {
	t.Parallel()
	nodes, _ := startThree(t)
	for _, mode := range load.Modes {
		stdout, stderr, code := invoke(t, []string{"ONCED_NODES=" + nodes}, "bench", "--mode", mode, "--duration", "500ms", "--concurrency", "8", "--output", "json")
		var r load.Report
		if err := json.Unmarshal([]byte(stdout), &r); err != nil || code != exitDone || r.Wrong != 0 || r.Nodes != 3 {
			t.Fatalf("%s: exit code %d, %v, %s%s", mode, code, err, stdout, stderr)
		}
		if (r.Pairs != nil) == (mode == load.Replays) || (r.Replays != nil) == (mode == load.Pairs) {
			t.Errorf("%s: %s", mode, stdout)
		}
	}
	stdout, _, code := invoke(t, []string{"ONCED_NODES=" + nodes}, "bench", "--duration", "300ms", "--concurrency", "2")
	if code != exitDone || !strings.Contains(stdout, "Callers: 2. Nodes: 3.") || !strings.Contains(stdout, "per second") || !strings.Contains(stdout, "no errors") {
		t.Errorf("exit code %d\n%s", code, stdout)
	}
	wantFields(t, runOK(t, nodes, "keys", "list", "--state", "in_progress"), "0 records")
	wantFields(t, runOK(t, nodes, "keys", "list", "--state", "unknown"), "0 records")
}

func TestBenchWithoutCluster(t *testing.T) {
	t.Parallel()
	stdout, stderr, code := invoke(t, nil, "bench", "--nodes", "http://"+freeAddr(t))
	if code != exitFailed || stdout != "" || strings.Count(stderr, "\n") != 1 {
		t.Errorf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
}

// TestBenchInterrupted verifies that an interrupted run prints what it has measured.
func TestBenchInterrupted(t *testing.T) {
	t.Parallel()
	r := startNode(t, nil)
	cmd := exec.Command(binary, "bench", "--nodes", r.api, "--duration", "1m", "--concurrency", "4")
	cmd.Env = plainEnv()
	var stdout strings.Builder
	cmd.Stdout = &stdout
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	last, interrupted := "", false
	for lines := bufio.NewScanner(stderr); lines.Scan(); last = lines.Text() {
		if !interrupted { // the first progress message: the load is running
			interrupted = true
			if err := cmd.Process.Signal(syscall.SIGINT); err != nil {
				t.Fatal(err)
			}
		}
	}
	_ = cmd.Wait() // the exit code is checked instead
	if code := cmd.ProcessState.ExitCode(); code != exitFailed || !strings.Contains(stdout.String(), "per second") || !strings.HasPrefix(last, "onced: interrupted after ") {
		t.Errorf("exit code %d\n%s%s", code, stdout.String(), last)
	}
}
