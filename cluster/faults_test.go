package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/store"
)

// TestShutdownTransfersLeadership checks that the cluster does not need an election after the
// leader was shut down.
func TestShutdownTransfersLeadership(t *testing.T) {
	const election = 3 * time.Second // the minimum duration of an election
	inVirtualTime(t, func(c *cluster.Config) { c.ElectionTimeout = election }, func(c *virtualCluster) {
		leader := c.leader()
		start := time.Now()
		c.stop(leader)
		write(c.t, c.nodes[c.leader()], "k")
		if took := time.Since(start); took >= election {
			c.t.Errorf("the first write took %v, which is as long as an election", took)
		}
	})
}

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

// TestRestartSkipsAppliedEntries restarts a node. Raft repeats the log, but the node must not apply
// an entry twice.
func TestRestartSkipsAppliedEntries(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	for i := range 20 {
		write(t, c.nodes[0], fmt.Sprintf("k%d", i))
	}
	_, before := c.nodes[0].TableMeta()
	c.stop(0)
	log := c.captureLog(0)
	c.start(0)
	c.waitReady()
	if _, after := c.nodes[0].TableMeta(); after.History != before.History {
		t.Error("the restart has changed the table")
	}
	if !strings.Contains(log.String(), "skipped log entries that the table already contains") || !strings.Contains(log.String(), "skipped=4") {
		t.Errorf("the log does not say that about 40 entries were skipped:\n%s", log)
	}
}

// TestLogOlderThanTable replaces the log of a single node with an older copy. New entries get the
// indexes of the missing ones, and the node must not skip them.
func TestLogOlderThanTable(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	write(t, c.nodes[0], "before")
	logs := filepath.Join(c.dirs[0], "raft", "log")
	old := filepath.Join(t.TempDir(), "log")
	if err := os.CopyFS(old, os.DirFS(logs)); err != nil {
		t.Fatal(err)
	}
	for i := range 20 {
		write(t, c.nodes[0], fmt.Sprintf("k%d", i))
	}
	c.stop(0)
	if err := errors.Join(os.RemoveAll(logs), os.CopyFS(logs, os.DirFS(old))); err != nil {
		t.Fatal(err)
	}
	c.start(0)
	if err := c.waitStopped(0); !errors.Is(err, store.ErrDamaged) {
		t.Errorf("the node stopped with %v, expected ErrDamaged", err)
	}
	c.nodes[0] = nil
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
	for c.nodes[changed].Err() == nil {
		c.nodes[c.leader()].CompareChecksums(context.Background())
		select {
		case <-c.nodes[changed].Done():
		case <-time.After(50 * time.Millisecond): // the node has not responded in time
		}
	}
	if err := c.nodes[changed].Err(); !errors.Is(err, fsm.ErrDiverged) {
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

// TestNodeIDOfDirectory starts a node with the data directory of another one.
func TestNodeIDOfDirectory(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	c.stop(0)
	cfg := c.config(0)
	cfg.NodeID = "other"
	if _, err := cluster.Open(context.Background(), cfg); !cluster.Refused(err) {
		t.Errorf("got the error %v, want a refusal", err)
	}
}

// TestCrashDuringBootstrap starts a node that has crashed after Raft's term was stored and before
// the first entry was. The library's own bootstrap returns an error in this state.
func TestCrashDuringBootstrap(t *testing.T) {
	path := filepath.Join(t.TempDir(), "n1")
	dir, err := store.Open(path, store.Options{Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	identity := store.Identity{ClusterID: strings.Repeat("ab", 16), NodeID: "n1", ServerID: "n1/a", Phase: store.PhaseCreating}
	if err := errors.Join(dir.SetIdentity(identity), dir.Stable().SetUint64([]byte("CurrentTerm"), 1), dir.Close()); err != nil {
		t.Fatal(err)
	}
	n, err := cluster.Open(context.Background(), cluster.Config{NodeID: "n1", DataDir: path, ClusterAddr: freeAddr(t), Logger: testLogger(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Shutdown(context.Background())
	waitFor(t, "n1 to be ready", n.Ready)
	write(t, n, "k")
	if got := n.LocalStatus().ClusterID; got != identity.ClusterID {
		t.Errorf("got the cluster ID %s, want %s", got, identity.ClusterID)
	}
}

// fakeDisk has a free space that a test controls.
type fakeDisk struct{ free atomic.Uint64 }

const (
	diskSize    = 1 << 30
	enoughSpace = diskSize / 2
	lowSpace    = diskSize / 100 // the limit is a twentieth
)

func (d *fakeDisk) fs() vfs.FS {
	return faultfs.WithUsage(vfs.Default, func() (free, total uint64) { return d.free.Load(), diskSize })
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

// TestWrongClock sets the clock of one node an hour forward or back. Leases must have the right
// length, whichever node leads.
func TestWrongClock(t *testing.T) {
	const lease = time.Second
	for _, offset := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(offset.String(), func(t *testing.T) {
			adjust := func(c *cluster.Config) {
				if c.NodeID == "n1" {
					c.Wall = func() time.Time { return time.Now().Add(offset) }
				}
			}
			inVirtualTime(t, adjust, func(c *virtualCluster) {
				for i := range 3 {
					for c.leader() != i {
						other := c.leader()
						c.stop(other)
						c.leader()
						c.start(other)
						c.waitReady()
						if c.leader() != i { // Shutdowns alone pass the leadership back and forth between two nodes.
							c.changeLeader()
						}
					}
					key := id(fmt.Sprintf("led-by-n%d", i+1))
					start := time.Now()
					if _, err := c.nodes[i].Reserve(context.Background(), onced.ReserveRequest{ID: key, Fingerprint: "f", Lease: lease}); err != nil {
						c.t.Fatal(err)
					}
					rec, err := c.nodes[(i+1)%3].Get(context.Background(), onced.GetRequest{ID: key, Wait: 20 * time.Second})
					if err != nil || rec.State != onced.StateUnknown {
						c.t.Fatalf("got %+v, %v; want the state unknown", rec, err)
					}
					if took := time.Since(start); took < lease*98/100 || took > lease+10*time.Second {
						c.t.Errorf("led by n%d: the lease of %v ended after %v", i+1, lease, took)
					}
				}
			})
		})
	}
}

// TestWrongClockAcrossTerms sets the clock of one node an hour back. The leader changes while
// another node is stopped, and again after that node has returned. A lease from the term in between
// must not end early.
func TestWrongClockAcrossTerms(t *testing.T) {
	const idle, lease = 3 * time.Second, 4 * time.Second
	adjust := func(c *cluster.Config) {
		if c.NodeID == "n1" {
			c.Wall = func() time.Time { return time.Now().Add(-time.Hour) }
			return
		}
		c.ElectionTimeout = 1500 * time.Millisecond // so that n1 wins the elections
	}
	inVirtualTime(t, adjust, func(c *virtualCluster) {
		c.stop(0)
		first := c.leader()
		c.start(0)
		c.waitReady()
		write(c.t, c.nodes[first], "before")
		time.Sleep(idle) // so that the table's clock is old
		c.stop(first)
		second := c.leader()
		if second != 0 {
			c.t.Fatalf("%s is the leader, want n1", c.peers[second].ID)
		}
		reserve := onced.ReserveRequest{ID: id("k"), Fingerprint: "f", Lease: lease, OnLapse: onced.Retry}
		start := time.Now()
		if _, err := c.nodes[second].Reserve(context.Background(), reserve); err != nil {
			c.t.Fatal(err)
		}
		c.start(first)
		c.waitReady()
		c.stop(second)
		third := c.nodes[c.leader()]
		waitFor(c.t, "the lease to end", func() error {
			_, err := third.Reserve(context.Background(), reserve)
			return err
		})
		if took := time.Since(start); took < lease*98/100 {
			c.t.Errorf("the lease of %v was taken over after %v", lease, took)
		}
	})
}
