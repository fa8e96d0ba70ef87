//go:build e2e

package cli

import (
	"bufio"
	"encoding/json"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

func TestBench(t *testing.T) {
	t.Parallel()
	nodes, _ := rig.StartThree(t)
	for _, mode := range harness.BenchModes {
		stdout, stderr, code := rig.Invoke(t, []string{"ONCED_NODES=" + nodes}, "bench", "--mode", mode, "--duration", "500ms", "--concurrency", "8", "--output", "json")
		var r harness.BenchReport
		if err := json.Unmarshal([]byte(stdout), &r); err != nil || code != rig.ExitDone || r.Wrong != 0 || r.Nodes != 3 {
			t.Fatalf("%s: exit code %d, %v, %s%s", mode, code, err, stdout, stderr)
		}
		if (r.Pairs != nil) == (mode == harness.Replays) || (r.Replays != nil) == (mode == harness.Pairs) {
			t.Errorf("%s: %s", mode, stdout)
		}
	}
	stdout, _, code := rig.Invoke(t, []string{"ONCED_NODES=" + nodes}, "bench", "--duration", "300ms", "--concurrency", "2")
	if code != rig.ExitDone || !strings.Contains(stdout, "Callers: 2. Nodes: 3.") || !strings.Contains(stdout, "per second") || !strings.Contains(stdout, "no errors") {
		t.Errorf("exit code %d\n%s", code, stdout)
	}
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--state", "in_progress"), "0 records")
	rig.WantFields(t, rig.RunOK(t, nodes, "keys", "list", "--state", "unknown"), "0 records")
}

func TestBenchWithoutCluster(t *testing.T) {
	t.Parallel()
	stdout, stderr, code := rig.Invoke(t, nil, "bench", "--nodes", "http://"+rig.FreeAddr(t))
	if code != rig.ExitFailed || stdout != "" || strings.Count(stderr, "\n") != 1 {
		t.Errorf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
}

// TestBenchInterrupted verifies that an interrupted run prints what it has measured.
func TestBenchInterrupted(t *testing.T) {
	t.Parallel()
	r := rig.StartNode(t, nil)
	cmd := exec.Command(rig.Binary, "bench", "--nodes", r.API, "--duration", "1m", "--concurrency", "4")
	cmd.Env = rig.PlainEnv()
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
	if code := cmd.ProcessState.ExitCode(); code != rig.ExitFailed || !strings.Contains(stdout.String(), "per second") || !strings.HasPrefix(last, "onced: interrupted after ") {
		t.Errorf("exit code %d\n%s%s", code, stdout.String(), last)
	}
}
