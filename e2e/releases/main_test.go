//go:build e2e && linux

package releases

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// timeout limits every wait in a test. It allows for a busy machine.
const timeout = 60 * time.Second

// scratch is a directory for everything that the tests share.
var scratch string

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "onced-releases-"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(scratch)
	m.Run()
}

// programs are the paths of the programs of one release, or of the working tree.
type programs struct{ onced, middleware string }

var buildCurrent = sync.OnceValues(func() (p programs, err error) {
	if p.onced, err = testenv.Binary(scratch); err != nil {
		return p, err
	}
	p.middleware = filepath.Join(scratch, "middleware")
	_, err = run(".", "go", "build", "-buildvcs=false", "-o", p.middleware, "./middleware")
	return p, err
})

// current returns the programs of the working tree.
func current(t *testing.T) programs {
	t.Helper()
	p, err := buildCurrent()
	must(t, err)
	return p
}

// run runs a command in a directory, and returns its standard output. Its error contains all output.
func run(dir string, args ...string) (string, error) {
	command := exec.Command(args[0], args[1:]...)
	command.Dir, command.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	out, err := command.Output()
	if exit, ok := err.(*exec.ExitError); ok {
		err = fmt.Errorf("%s: %w\n%s%s", command, err, out, exit.Stderr)
	}
	return string(out), err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually waits until check returns nil.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, harness.Poll(ctx, check))
}

func freeAddr(t *testing.T) string {
	t.Helper()
	addr, err := harness.FreeAddr()
	must(t, err)
	return addr
}

// spawn starts a process that ends with the test.
func spawn(t *testing.T, args ...string) *harness.Process {
	t.Helper()
	return start(t, &harness.Process{Args: args})
}

// start is spawn for a process that needs more than arguments.
func start(t *testing.T, p *harness.Process) *harness.Process {
	t.Helper()
	p.Log = filepath.Join(t.TempDir(), "log")
	must(t, p.Start())
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("the log of %s ends with:\n%s", p.Args, p.LogTail(5))
		}
	})
	return p
}

// awaitReady waits until a process responds to a GET of path with 200.
func awaitReady(t *testing.T, p *harness.Process, addr, path string) {
	t.Helper()
	eventually(t, func() error {
		if !p.Running() {
			return harness.Permanent(fmt.Errorf("%s has ended: %w", p.Args, p.Err()))
		}
		got, err := request{Method: "GET", Target: path, Header: []string{"Host: " + addr}}.send(addr)
		if err == nil && got.Status != 200 {
			err = fmt.Errorf("%s is not ready: %s", p.Args, got)
		}
		return err
	})
}
