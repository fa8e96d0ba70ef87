//go:build e2e

package rig

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/lab/testenv"
)

// Cluster is a cluster of nodes with a client. The client repeats undecided calls on the next node.
type Cluster struct {
	*harness.Cluster
	onced.Keeper
	T   *testing.T
	Dir string
}

// NewCluster creates a cluster without starting it. configure may be nil.
func NewCluster(t *testing.T, count int, configure func(*harness.Node)) *Cluster {
	t.Helper()
	testenv.Processes(t)
	dir, err := os.MkdirTemp("", "onced-"+strings.ReplaceAll(t.Name(), "/", "-")+"-")
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{T: t, Dir: dir}
	if c.Cluster, err = harness.NewCluster(harness.ClusterOptions{Binary: Binary, Dir: dir, Count: count, Configure: configure}); err != nil {
		t.Fatal(err)
	}
	c.Keeper = c.Client(c.URLs(), 0)
	all := c.Nodes
	t.Cleanup(func() {
		for _, n := range append(all, c.Nodes...) {
			n.Kill()
			text, _ := os.ReadFile(n.Log) // a node that was never started has no log
			for _, bad := range []string{"DATA RACE", "panic: ", "fatal error: "} {
				if bytes.Contains(text, []byte(bad)) {
					t.Errorf("the log of %s contains %q", n.Name, bad)
				}
			}
		}
		if !t.Failed() {
			_ = os.RemoveAll(dir)
			return
		}
		for _, n := range c.Nodes {
			t.Logf("the log of %s ends with:\n%s", n.Name, n.LogTail(15))
		}
	})
	return c
}

// StartCluster starts a cluster of three nodes and waits until they are ready.
func StartCluster(t *testing.T, configure func(*harness.Node)) *Cluster {
	t.Helper()
	c := NewCluster(t, 3, configure)
	c.StartNodes()
	return c
}

// StartNodes starts the given nodes, or all nodes if none are given, and waits until they are ready.
func (c *Cluster) StartNodes(list ...*harness.Node) {
	c.T.Helper()
	if len(list) == 0 {
		list = c.Nodes
	}
	for _, n := range list {
		c.Must(n.Start())
	}
	ctx, cancel := context.WithTimeout(c.T.Context(), Timeout)
	defer cancel()
	c.Must(c.WaitReady(ctx, list...))
}

// Must ends the test if err is not nil.
func (c *Cluster) Must(err error) {
	c.T.Helper()
	if err != nil {
		c.T.Fatal(err)
	}
}

// AwaitLeader waits for a leader that is not one of the given nodes.
func (c *Cluster) AwaitLeader(except ...*harness.Node) *harness.Node {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(c.T.Context(), Timeout)
	defer cancel()
	n, err := c.WaitLeader(ctx, except...)
	c.Must(err)
	return n
}

// Client returns a client of some nodes. With rounds = 1, it tries each node only once.
func (c *Cluster) Client(urls []string, rounds int) *remote.Client {
	c.T.Helper()
	k, err := remote.New(remote.Config{Nodes: urls, Rounds: rounds, Timeout: Timeout, Tenant: "acme"})
	c.Must(err)
	c.T.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel() // does not wait until the client has canceled its lost reservations
		_ = k.Close(ctx)
	})
	return k
}

// Only returns a client that sends each call once, to one node.
func (c *Cluster) Only(n *harness.Node) onced.Keeper { return c.Client([]string{"http://" + n.API}, 1) }

// WaitBackup waits until a node reports a backup that has started after the call.
func (c *Cluster) WaitBackup(n *harness.Node) {
	c.T.Helper()
	start := onced.InstantOf(time.Now())
	Eventually(c.T, func() error {
		s, err := n.Status(c.T.Context())
		if at, _ := s.NewestBackup(); err == nil && at <= start {
			return errors.New("there is no new backup")
		}
		return err
	})
}

// ClusterIDOf returns the cluster ID that a node reports.
func (c *Cluster) ClusterIDOf(n *harness.Node) string {
	c.T.Helper()
	s, err := n.Status(c.T.Context())
	c.Must(err)
	return s.ClusterID
}

// Eventually waits until check returns nil.
func Eventually(t *testing.T, check func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Timeout)
	defer cancel()
	start := time.Now()
	if err := harness.Poll(ctx, check); err != nil {
		t.Fatalf("after %s: %v", time.Since(start).Round(time.Second), err)
	}
}
