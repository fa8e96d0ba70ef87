//go:build e2e && linux

package frameworks

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// timeout limits every wait in a test. It allows for a busy machine.
const timeout = 60 * time.Second

// root is the root of the repository.
const root = "../.."

var (
	scratch string           // a directory for everything that the tests share
	single  *harness.Cluster // see sharedNode
)

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "onced-frameworks-"); err != nil {
		panic(err)
	}
	testenv.RunWithVerdict(m, func() {
		if single != nil {
			single.Kill()
		}
		os.RemoveAll(scratch)
	})
}

// binary returns the path of the onced command.
var binary = sync.OnceValues(func() (string, error) { return testenv.Binary(scratch) })

var startSingle = sync.OnceValue(func() (err error) {
	single, err = startCluster(scratch, 1)
	return err
})

// sharedNode returns the URL of a node for the tests that do not disturb the cluster.
func sharedNode(t *testing.T) string {
	t.Helper()
	must(t, startSingle())
	return single.URLs()[0]
}

// startCluster starts the nodes, and waits until they are ready.
func startCluster(dir string, count int) (*harness.Cluster, error) {
	path, err := binary()
	if err != nil {
		return nil, err
	}
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: path, Dir: dir, Count: count})
	if err != nil {
		return nil, err
	}
	if err := c.Start(); err != nil {
		return c, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return c, c.WaitReady(ctx)
}

// run runs a command in a directory. Its error contains the output.
func run(dir string, args ...string) error {
	command := exec.Command(args[0], args[1:]...)
	command.Dir = dir
	if out, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", command, err, out)
	}
	return nil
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
