//go:build e2e

package cli

import (
	"bufio"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestDemo runs a small demo. Without onced, all repeated payments are charged twice.
func TestDemo(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{"plain": nil, "leader killed": {"--kill", "--charge", "10ms"}} {
		t.Run(name, func(t *testing.T) {
			args := append([]string{"demo", "--keys", "200", "--repeats", "100", "--concurrency", "16"}, args...)
			stdout, stderr, code := rig.Invoke(t, nil, args...)
			if code != rig.ExitDone || !strings.HasSuffix(stdout, "\nonced: 0 customers charged twice. Without it: 100.\n") {
				t.Errorf("exit code %d\n%s\n%s", code, stdout, stderr)
			}
			if !strings.Contains(stdout, "one request at a time, onced adds ") {
				t.Errorf("the report does not say what onced adds:\n%s", stdout)
			}
			if name == "plain" && !regexp.MustCompile(`\nCharges +300 +200\n`).MatchString(stdout) {
				t.Errorf("the report counts other charges than those of the orders:\n%s", stdout)
			}
			if name == "leader killed" && !strings.Contains(stdout, "the demo killed n") {
				t.Errorf("the report does not mention the killed node:\n%s", stdout)
			}
			if strings.ContainsAny(stdout+stderr, "\r\x1b") || !strings.Contains(stderr, "With onced: 300 of 300 requests") {
				t.Errorf("progress %q", stderr)
			}
		})
	}
}

// TestKeptDemo uses the cluster that the demo keeps, kills the leader, and then stops the demo with Ctrl-C.
func TestKeptDemo(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "sh")
	cmd := exec.Command(rig.Binary, "demo", "--keep", "--keys", "5", "--repeats", "2", "--charge", "1ms")
	cmd.Env = append(rig.PlainEnv(), "TMPDIR="+t.TempDir())
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	killer := time.AfterFunc(time.Minute, func() { cmd.Process.Kill() })
	defer killer.Stop()
	var api, dir string
	lines := bufio.NewScanner(stdout)
	for dir == "" && lines.Scan() {
		if _, nodes, ok := strings.Cut(lines.Text(), "onced status --nodes "); ok {
			api, _, _ = strings.Cut(nodes, ",")
			if _, stderr, code := rig.Invoke(t, nil, "status", "--nodes", nodes); code != rig.ExitDone {
				t.Errorf("status: exit code %d, %s", code, stderr)
			}
		}
		if _, rest, ok := strings.Cut(lines.Text(), "logs of the nodes: "); ok {
			dir = rest
		}
	}
	if _, err := os.Stat(dir); api == "" || err != nil {
		t.Fatalf("the demo does not name its nodes (%q) or their directory: %v", api, err)
	}
	if status, body := rig.Request(t, "GET", api, "", ""); status != http.StatusOK || !strings.Contains(body, "<title>onced") {
		t.Errorf("the node has no console: status %d, %s", status, body)
	}
	killed := ""
	for again := false; !again && lines.Scan(); again = killed != "" && strings.HasSuffix(lines.Text(), killed+" is ready again") {
		if _, command, ok := strings.Cut(lines.Text(), "To kill it, run: "); ok && killed == "" {
			killed = strings.Fields(lines.Text())[1]
			if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
				t.Fatalf("%s: %v, %s", command, err, out)
			}
		}
	}
	cmd.Process.Signal(os.Interrupt)
	if err := cmd.Wait(); err != nil || killed == "" {
		t.Errorf("the demo failed after the end of %q: %v", killed, err)
	}
	if _, err := http.Get(api + "/healthz"); err == nil {
		t.Error("a node is still running")
	}
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the directory of the nodes was not removed: %v", err)
	}
}

// TestInterruptedDemo interrupts the demo. It must not leave anything behind.
func TestInterruptedDemo(t *testing.T) {
	t.Parallel()
	testenv.Processes(t)
	temp := t.TempDir()
	cmd := exec.Command(rig.Binary, "demo", "--charge", "1s", "--concurrency", "2")
	cmd.Env = append(rig.PlainEnv(), "TMPDIR="+temp)
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	killer := time.AfterFunc(time.Minute, func() { cmd.Process.Kill() })
	defer killer.Stop()
	last := ""
	for lines := bufio.NewScanner(stderr); lines.Scan(); last = lines.Text() {
		if strings.HasPrefix(lines.Text(), "Started three") {
			cmd.Process.Signal(os.Interrupt)
		}
	}
	cmd.Wait()
	if code := cmd.ProcessState.ExitCode(); code != rig.ExitFailed || !strings.Contains(last, "interrupted") {
		t.Errorf("exit code %d, last line %q", code, last)
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
