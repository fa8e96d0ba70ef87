package main

import (
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
		long(t)
		wantPass(t, "", goDriver(t)) // For the others, TestClients runs the remaining scenarios.
	})
	t.Run("node", func(t *testing.T) {
		long(t, "node")
		wantPass(t, "^concurrent", "node", "drivers/driver.cjs")
	})
	for _, mode := range []string{"threads", "asyncio"} {
		t.Run(mode, func(t *testing.T) {
			long(t, "python3")
			wantPass(t, "^concurrent", "env", "PYTHONPATH=../../clients/python", "python3", "-B", "drivers/driver.py", mode)
		})
	}
}

// plantedMistakes has code to insert into the Go client. The variable MISTAKE selects one, so that one build is enough.
var plantedMistakes = []struct{ file, before, code string }{
	{"member.go", "	if limit := b.lane.client.MaxResponseBytes", `
		for _, other := range b.results {
			if other.Status == result.Status && m.r.op == "reserve" {
				if planted("swapped grants") && other.Status == 201 || planted("swapped replays") && other.Status == 200 {
					result = other
				}
			}
		}`},
	{"member.go", "		f.problem = &p", `
		if planted("new owner") {
			m.r.body = withNewOwner(m.r.body)
		}
		if planted("no cancel") {
			f.unsent = true
		}
		if planted("lost completes succeed") && m.r.op == "complete" {
			return nil
		}`},
	{"batch.go", "	return &request{", `
		for i := range calls {
			if planted("one account") {
				calls[i].ID.Tenant = "a"
			}
		}`},
	{"combine.go", "	if timeout < minCombinedTimeout", `
		if planted("no batches") {
			return nil
		}`},
}

const plantedHelpers = `package client
import ("bytes"; "os")
func planted(name string) bool { return os.Getenv("MISTAKE") == name }
func withNewOwner(body []byte) []byte { return bytes.Replace(body, []byte("\"owner\":\""), []byte("\"owner\":\"new"), 1) }
`

// plantMistakes returns a file for go build -overlay.
func plantMistakes(t *testing.T) string {
	t.Helper()
	const client = "../../client"
	sources := map[string]string{"planted.go": plantedHelpers}
	for _, m := range plantedMistakes {
		if sources[m.file] == "" {
			source, err := os.ReadFile(filepath.Join(client, m.file))
			must(t, err)
			sources[m.file] = string(source)
		}
		if strings.Count(sources[m.file], m.before) != 1 {
			t.Fatalf("client/%s no longer contains %q exactly once", m.file, m.before)
		}
		sources[m.file] = strings.Replace(sources[m.file], m.before, m.code+"\n"+m.before, 1)
	}
	dir, replacements := t.TempDir(), map[string]string{}
	for name, source := range sources {
		replacements[filepath.Join(client, name)] = filepath.Join(dir, name)
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(source), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replacements})
	must(t, err)
	file := filepath.Join(dir, "overlay.json")
	must(t, os.WriteFile(file, overlay, 0o600))
	return file
}

func TestMistakesInBatches(t *testing.T) {
	overlay := plantMistakes(t)
	long(t)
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

func TestConcurrentScenariosNeedTheirFlag(t *testing.T) {
	err := new(lab).test(t.Context(), regexp.MustCompile("^concurrent"), io.Discard)
	if err == nil || !strings.Contains(err.Error(), "need -concurrent") {
		t.Errorf("got %v, want an error that names the flag", err)
	}
}
