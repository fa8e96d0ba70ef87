//go:build e2e

package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// goDriver builds the driver of the Go client, and returns its path.
func goDriver(t *testing.T, flags ...string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "driver")
	args := append([]string{"build", "-o", program}, flags...)
	if out, err := exec.Command("go", append(args, "./drivers")...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return program
}

func conformWithBatches(t *testing.T, patience time.Duration, filter string, command ...string) (string, bool) {
	t.Helper()
	return runLab(t, &lab{command: command, patience: patience, isConcurrent: true, needsBatches: true}, filter)
}

func TestClientsWithBatches(t *testing.T) {
	wantPass := func(t *testing.T, filter string, command ...string) {
		if _, passed := conformWithBatches(t, patience, filter, command...); !passed {
			t.Error("the client has failed")
		}
	}
	t.Run("go", func(t *testing.T) {
		begin(t)
		wantPass(t, "", goDriver(t)) // For the others, TestClients runs the remaining scenarios.
	})
	t.Run("node", func(t *testing.T) {
		begin(t, "node")
		wantPass(t, "^concurrent", "node", "drivers/driver.cjs")
	})
	for _, mode := range []string{"threads", "asyncio"} {
		t.Run(mode, func(t *testing.T) {
			begin(t, "python3")
			wantPass(t, "^concurrent", "env", "PYTHONPATH=../../clients/python", "python3", "-B", "drivers/driver.py", mode)
		})
	}
}

func TestMistakesInBatches(t *testing.T) {
	begin(t)
	overlay := plantMistakes(t)
	driver := goDriver(t, "-overlay", overlay)
	for _, m := range []struct {
		name, scenario string
		rule           rule
		says           string
	}{
		{"swapped grants", "concurrent-completes", runAfter201, "token of another key"},
		{"swapped replays", "concurrent-completes", runAfter201, "result of another payment"},
		{"one account", "concurrent-reserves", addressKey, "same Onced-Tenant"},
		{"new owner", "concurrent-reserves", repeatCall, "did not repeat a lost reserve"},
		{"no cancel", "concurrent-cancel", cancelReserve, "without canceling"},
		{"lost completes succeed", "concurrent-kill-completes", storedResult, "has not stored"},
	} {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			out, passed := conformWithBatches(t, patience, m.scenario, "env", "MISTAKE="+m.name, driver)
			if passed || !strings.Contains(out, m.rule.String()) || !strings.Contains(out, m.says) {
				t.Errorf("want a failure with %q and %q", m.says, m.rule)
			}
		})
	}
	t.Run("no batches", func(t *testing.T) {
		t.Parallel()
		command := []string{"env", "MISTAKE=no batches", driver}
		out, passed := conformWithBatches(t, 10*time.Second, "concurrent-reserves", command...)
		if passed || !strings.Contains(out, "has hit no batch") {
			t.Error("want a failure if batches are required")
		}
		if _, passed := runLab(t, &lab{command: command, patience: patience, isConcurrent: true}, "concurrent-c"); !passed {
			t.Error("want no failure if batches are optional")
		}
	})
}
