//go:build e2e

package main

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// begin skips the test unless the programs are installed, and otherwise runs it in parallel.
func begin(t *testing.T, programs ...string) {
	t.Helper()
	testenv.Programs(t, programs...)
	t.Parallel()
}

// conform tests a client, and returns the output and whether the client has passed.
func conform(t *testing.T, patience time.Duration, filter string, command ...string) (string, bool) {
	t.Helper()
	return runLab(t, &lab{command: command, patience: patience}, filter)
}

func runLab(t *testing.T, l *lab, filter string) (string, bool) {
	t.Helper()
	var out strings.Builder
	l.dir = t.TempDir()
	err := l.test(t.Context(), regexp.MustCompile(filter), &out)
	if !errors.Is(err, errFailed) {
		must(t, err)
	}
	t.Log(out.String())
	return out.String(), err == nil
}

func TestClients(t *testing.T) {
	const target = "../../clients/java/target/"
	for program, command := range map[string][]string{
		"php":     {"php", "../../examples/php/driver.php"},
		"node":    {"node", "drivers/driver.cjs"},
		"python3": {"env", "PYTHONPATH=../../clients/python", "python3", "-B", "drivers/driver.py"},
		"java": {"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData",
			"-cp", target + "classes:" + target + "test-classes:" + target + "dependency/*", "io.github.onced.Driver"},
	} {
		t.Run(program, func(t *testing.T) {
			begin(t, program)
			if _, err := os.Stat(target + "dependency"); program == "java" && err != nil {
				t.Skip("needs mvn package in clients/java (Debian package maven)")
			}
			out, passed := conform(t, patience, "", command...)
			if program == "python3" { // Its once returns a result that it is still trying to store in the background.
				if !strings.Contains(out, "has not stored") || !strings.Contains(out, " 1 failed, 0 not run") {
					t.Error("want only the known failure of the scenario unstored")
				}
			} else if !passed {
				t.Error("the client has failed")
			}
		})
	}
}

// TestOtherCorrectClients changes what the rules leave to the client.
func TestOtherCorrectClients(t *testing.T) {
	for name, changes := range map[string][]string{
		"patient":   {`($timeout + 5) . 's'`, `'60s', 'wait' => '2s'`, `'timeout' => 3`, `'timeout' => 90`, `10e9`, `300e9`},
		"impatient": {`($timeout + 5)`, `($timeout + 1)`, `'timeout' => 3`, `'timeout' => 1`, `10e9`, `3e9`},
		"batches": {
			`$header = [`, `[$key, $op] = explode('/', $path);
				if ($batch = $op !== 'answer') $body = ['operations' => [['op' => $op, 'key' => rawurldecode($key)] + $body]];
				$header = [`,
			`"/v1/keys/$path"`, `($batch ? '/v1/batch' : "/v1/keys/$path")`,
			`if (is_array($reply)`, `if (isset($reply['results'])) $status = ($reply = $reply['results'][0])['status'];
				if (is_array($reply)`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			begin(t, "php")
			if _, passed := conform(t, patience, "", changedPHP(t, changes...)...); !passed {
				t.Error("the client has failed")
			}
		})
	}
}

func TestMistakes(t *testing.T) {
	for _, m := range phpMistakes() {
		t.Run(m.name, func(t *testing.T) {
			begin(t, "php")
			command := changedPHP(t, m.changes...)
			out, passed := conform(t, patience, "^"+m.scenario+"$", command...)
			if rule := regexp.MustCompile("Broken rule.*").FindString(out); passed || rule != m.rule.String() || !strings.Contains(out, m.says) {
				t.Errorf("want a failure with %q and %q", m.says, m.rule)
			}
		})
	}
}

func TestBrokenDrivers(t *testing.T) {
	for name, c := range map[string]struct{ script, want string }{
		"exits": {"echo no such module >&2; exit 3", `(?s)ended with "exit status 3".*no such module`},
		"hangs": {"sleep 600", "printed no line within 5s"},
		"junk":  {"echo hello; cat", `printed "hello\\n"`},
		"echo":  {"cat", "instead of a JSON object with result"},
	} {
		t.Run(name, func(t *testing.T) {
			begin(t, "sh")
			out, passed := conform(t, 5*time.Second, "", "sh", "-c", c.script)
			if passed || !regexp.MustCompile(c.want).MatchString(out) || !strings.Contains(out, "0 passed, 1 failed") {
				t.Errorf("want one failure that matches %s", c.want)
			}
		})
	}
}
