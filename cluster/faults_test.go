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
