package harness

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestProcess(t *testing.T) {
	testenv.Programs(t, "sh", "sleep")
	t.Setenv("ONCED_NODE_ID", "inherited")
	p := &Process{
		Args: []string{"sh", "-c", `echo "$ONCED_NODE_ID$MODE"; [ "$MODE" = exit ] || exec sleep 60`},
		Env:  []string{"MODE=exit"},
		Log:  filepath.Join(t.TempDir(), "log"),
	}
	if p.Running() || p.Signal(syscall.SIGTERM) == nil || p.Stop(0) != nil {
		t.Error("a process that was never started seems to run")
	}
	start := func() {
		t.Helper()
		if err := p.Start(); err != nil {
			t.Fatal(err)
		}
	}
	start()
	if code := p.ExitCode(); code != 0 || p.LogTail(1) != "exit" {
		t.Errorf("exit code %d, log %q", code, p.LogTail(1))
	}
	p.Env = nil
	start()
	if err := p.Stop(time.Minute); err != nil || p.Running() || p.ExitCode() != -1 {
		t.Errorf("stopping: %v", err)
	}
	p.Args = []string{"sh", "-c", `trap "" TERM; : >"$0"; while :; do sleep 0.01; done`, p.Log + ".ready"}
	start()
	if err := Poll(t.Context(), func() error { _, err := os.Stat(p.Log + ".ready"); return err }); err != nil {
		t.Fatal(err)
	}
	if err := p.Stop(time.Millisecond); err == nil || p.Running() {
		t.Error("a process that ignores SIGTERM was not killed")
	}
}
