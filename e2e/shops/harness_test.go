//go:build e2e && linux

package shops

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// timeout limits every wait in a test. It allows for the start of a shop on a busy machine.
const timeout = 3 * time.Minute

// scratch is a directory for everything that the tests share.
var scratch string

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "onced-shops-"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(scratch)
	m.Run()
}

var binary = sync.OnceValues(func() (string, error) { return testenv.Binary(scratch) })

// startOnced starts a cluster that runs until the test ends. configure changes each node before its start, and can be nil.
func startOnced(t *testing.T, count int, configure func(*harness.Node)) *harness.Cluster {
	t.Helper()
	path, err := binary()
	must(t, err)
	c, err := harness.NewCluster(harness.ClusterOptions{Binary: path, Dir: t.TempDir(), Count: count, Configure: configure})
	must(t, err)
	for _, n := range c.Nodes {
		killAfter(t, &n.Process)
	}
	must(t, c.Start())
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, c.WaitReady(ctx))
	return c
}

// shop is the server of a shop. Kill ends it like kill -9, so it must be a single process.
type shop struct {
	harness.Process
	addr string // HOST:PORT
	url  string // without a final slash
}

// newShop prepares a server that gets PORT, PROVIDER_URL, and env as variables. It must listen on that port of 127.0.0.1.
func newShop(t *testing.T, p *provider, env []string, args ...string) *shop {
	t.Helper()
	addr, err := harness.FreeAddr()
	must(t, err)
	_, port, _ := net.SplitHostPort(addr)
	s := &shop{addr: addr, url: "http://" + addr}
	s.Args, s.Log = args, filepath.Join(t.TempDir(), "shop.log")
	s.Env = append([]string{"PORT=" + port, "PROVIDER_URL=" + p.url}, env...)
	killAfter(t, &s.Process)
	return s
}

// start starts the server unless it is running, and waits until it accepts connections.
func (s *shop) start(t *testing.T) {
	t.Helper()
	if !s.Running() {
		must(t, s.Start())
	}
	eventually(t, func() error {
		if !s.Running() {
			return harness.Permanent(fmt.Errorf("the shop ended: %w", s.Err()))
		}
		conn, err := net.Dial("tcp", s.addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// killAfter kills the process when the test ends, and shows the end of its log if the test has failed.
func killAfter(t *testing.T, p *harness.Process) {
	t.Cleanup(func() {
		p.Kill()
		if t.Failed() {
			t.Logf("%s ends with:\n%s", filepath.Base(p.Log), p.LogTail(40))
		}
	})
}

// inRepository returns the absolute path of a file, given its path from the root of the repository.
func inRepository(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("..", "..", path))
	must(t, err)
	return path
}

// background calls f in a goroutine, and returns a function that waits for its result.
func background[T any](f func() T) (wait func() T) {
	wait = sync.OnceValue(f)
	go wait()
	return wait
}

// eventually waits until check returns nil.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	must(t, harness.Poll(ctx, check))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
