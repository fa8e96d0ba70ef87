//go:build slow

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/store"
)

// stopUntilSnapshot stops a follower until the logs of the other nodes no longer contain the entries that it needs. Each
// of them can become the leader, because elections are frequent on a busy machine.
func (c *testCluster) stopUntilSnapshot() (follower int) {
	c.t.Helper()
	leader, follower := c.leader(), c.follower()
	c.stop(follower)
	for i := range 200 { // more than minTrailingLogs
		write(c.t, c.nodes[leader], fmt.Sprintf("k%d", i))
	}
	for i, n := range c.nodes {
		if i != follower {
			if err := n.TakeSnapshot(); err != nil {
				c.t.Fatal(err)
			}
		}
	}
	return follower
}

// TestSnapshotForSlowFollower verifies that a follower gets the table if the log is not enough.
func TestSnapshotForSlowFollower(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, func(_ int, c *cluster.Config) { c.TrailingBytes = 1 })
	follower := c.stopUntilSnapshot()
	log := c.captureLog(follower)
	c.start(follower)
	c.waitReady()
	c.waitEqualTables()
	if !strings.Contains(log.String(), "restored the table from a snapshot") {
		t.Error("the follower has caught up without a snapshot, so this test shows nothing")
	}
	rec, err := c.nodes[follower].Get(context.Background(), onced.GetRequest{ID: id("k7"), Stale: true})
	if err != nil || !rec.Response.Equal(response("k7")) {
		t.Errorf("after the snapshot: got %+v, %v", rec, err)
	}
}

// TestDifferentTable changes the table of one node on disk. That node must stop, and the others
// continue.
func TestDifferentTable(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	changed := c.follower()
	write(t, c.nodes[changed], "k")
	c.waitEqualTables()
	c.stop(changed)
	write(t, c.nodes[c.leader()], "skipped")
	changeTable(t, c.dirs[changed], c.nodes[c.leader()])
	c.start(changed)
	c.waitReady()
	write(t, c.nodes[c.leader()], "after")
	if err := c.waitStopped(changed); !errors.Is(err, fsm.ErrDiverged) {
		t.Errorf("the changed node has stopped with the error %v, want ErrDiverged", err)
	}
	for i, n := range c.nodes {
		if i != changed && n.Err() != nil {
			t.Errorf("%s has also stopped: %v", c.peers[i].ID, n.Err())
		}
	}
	write(t, c.nodes[c.leader()], "k2")
}

// changeTable changes a table without going through the log. It uses the index and term of the next entry in the
// leader's log. Otherwise, the node would conclude that the cluster has lost an entry.
func changeTable(t *testing.T, path string, leader *cluster.Node) {
	t.Helper()
	dir, err := store.Open(path, store.Options{Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	table := dir.Table()
	next, err := leader.LogEntry(table.Applied() + 1)
	if err != nil {
		t.Fatal(err)
	}
	tx := table.Begin()
	meta := tx.Meta()
	meta.History++
	tx.PutMeta(meta)
	if err := tx.Commit(next.Index, next.Term); err != nil {
		t.Fatal(err)
	}
	if err := table.Flush(); err != nil {
		t.Fatal(err)
	}
}

// TestLowDiskSpace fills the leader's disk. The node must not be ready, and must transfer
// leadership to a follower with enough space.
func TestLowDiskSpace(t *testing.T) {
	t.Parallel()
	var disks [3]fakeDisk
	c := startCluster(t, 3, func(i int, c *cluster.Config) {
		disks[i].free.Store(enoughSpace)
		c.FS = disks[i].fs()
	})
	leader := c.leader()
	next, full := (leader+1)%3, (leader+2)%3
	disks[full].free.Store(lowSpace)
	waitFor(t, "the follower to report its disk", func() error {
		if err := c.nodes[full].Ready(); err == nil || !strings.Contains(err.Error(), "nearly full") {
			return fmt.Errorf("Ready() = %v", err)
		}
		return nil
	})
	if got := c.leader(); got != leader {
		t.Fatalf("the leader has changed to %s because of a follower's disk", c.peers[got].ID)
	}
	disks[leader].free.Store(lowSpace)
	waitFor(t, "the follower with enough space to lead", func() error {
		if s := c.nodes[next].LocalStatus(); s.Role != "leader" {
			return fmt.Errorf("it is a %s", s.Role)
		}
		return nil
	})
	disks[full].free.Store(enoughSpace)
	waitFor(t, "a new key through the full node", func() error { return writePair(c.nodes[leader], "k") })
	disks[leader].free.Store(diskSize / 19) // only just above the limit
	c.nodes[leader].CheckDiskSpace()
	if err := c.nodes[leader].Ready(); err == nil {
		t.Error("the node is ready although the space is only just above the limit")
	}
	for i := range disks {
		disks[i].free.Store(enoughSpace)
	}
	c.waitReady()
	c.waitEqualTables()
}

// TestNoSpaceForSnapshot checks that a follower gets no snapshot while its disk is nearly full.
func TestNoSpaceForSnapshot(t *testing.T) {
	t.Parallel()
	var disks [3]fakeDisk
	c := startCluster(t, 3, func(i int, c *cluster.Config) {
		c.TrailingBytes = 1
		c.FS = disks[i].fs()
		disks[i].free.Store(enoughSpace)
	})
	follower := c.stopUntilSnapshot()
	log := c.captureLog(follower)
	c.alsoAdjust(func(int, *cluster.Config) { disks[follower].free.Store(lowSpace) })
	c.start(follower)
	waitFor(t, "the snapshot to be refused", func() error {
		if s := c.nodes[c.leader()].Status(context.Background()); !strings.Contains(fmt.Sprint(s.Members), "not enough free disk space") {
			return errors.New("the status does not say so")
		}
		return nil
	})
	if strings.Contains(log.String(), "failed to restore snapshot") {
		t.Error("the follower has received the snapshot before it refused it")
	}
	disks[follower].free.Store(enoughSpace)
	c.waitReady()
	c.waitEqualTables()
}
