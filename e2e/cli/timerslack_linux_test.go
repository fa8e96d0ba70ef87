//go:build e2e

package cli

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// TestTimerSlack checks that all threads of a node have the timer slack.
func TestTimerSlack(t *testing.T) {
	t.Parallel()
	const timerSlackVar = "ONCED_TIMER_SLACK"
	system, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil {
		t.Fatal(err)
	}
	for value, want := range map[string]int{"": 1_000_000, "2ms": 2_000_000, "0": system} {
		t.Run(fmt.Sprintf("%s=%s", timerSlackVar, value), func(t *testing.T) {
			n := rig.StartNode(t, []string{timerSlackVar + "=" + value})
			threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", n.PID()))
			if err != nil || len(threads) < 2 {
				t.Fatalf("found the threads %v, %v", threads, err)
			}
			for _, thread := range threads {
				text, err := os.ReadFile("/proc/" + filepath.Base(thread) + "/timerslack_ns")
				if os.IsNotExist(err) || errors.Is(err, unix.ESRCH) { // the thread has ended
					continue
				}
				testenv.Root(t, "reading the timer slack of another process", err)
				if got, err := strconv.Atoi(strings.TrimSpace(string(text))); err != nil || got != want {
					t.Errorf("thread %s has a timer slack of %d ns, want %d (%v)", filepath.Base(thread), got, want, err)
				}
			}
		})
	}
}

// TestOpenFiles checks that a node can open more files than the soft limit, even if its binary is deleted at the start.
func TestOpenFiles(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "bash", "cp", "rm")
	const script = `ulimit -Sn 256; cp "$0" onced; exec 3<onced; rm onced; exec /proc/self/fd/3 "$@"`
	cmd := exec.Command("bash", "-c", script, rig.Binary, "serve", "--data-dir", "data", "--http-addr", "127.0.0.1:0", "--cluster-addr", rig.FreeAddr(t))
	cmd.Dir, cmd.Env = t.TempDir(), rig.PlainEnv()
	stderr, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { cmd.Process.Kill(); cmd.Wait() }()
	for lines := bufio.NewScanner(stderr); lines.Scan() && !strings.Contains(lines.Text(), "msg=serving"); {
	}
	var limit unix.Rlimit
	if err := unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_NOFILE, nil, &limit); err != nil || limit.Cur <= 256 {
		t.Errorf("the node can open %d files (%v)", limit.Cur, err)
	}
}
