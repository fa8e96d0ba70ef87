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
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/store"
)

// TestReplayAfterRestart completes a key on a cluster of one, restarts the node, and replays the
// response.
func TestReplayAfterRestart(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	ctx := context.Background()
	reserved, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
	if err != nil || reserved.Replayed || reserved.Record.Token == 0 || reserved.Record.Owner == "" {
		t.Fatalf("reserve: got %+v, %v", reserved, err)
	}
	if _, err := c.nodes[0].Complete(ctx, onced.CompleteRequest{ID: id("k"), Token: reserved.Record.Token, Response: response("done")}); err != nil {
		t.Fatal(err)
	}
	c.stop(0)
	c.start(0)
	c.waitReady()
	duplicate, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
	if err != nil || !duplicate.Replayed || !duplicate.Record.Response.Equal(response("done")) {
		t.Fatalf("after the restart: got %+v, %v; want a replay", duplicate, err)
	}
}

// TestLeaseEndsWithoutWrites checks that all nodes notice the end of a lease while nothing is
// written.
func TestLeaseEndsWithoutWrites(t *testing.T) {
	inVirtualTime(t, func(*cluster.Config) {}, func(c *virtualCluster) {
		ctx := context.Background()
		const lease = 500 * time.Millisecond
		start := time.Now()
		if _, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f", Lease: lease}); err != nil {
			c.t.Fatal(err)
		}
		for i, n := range c.nodes {
			rec, err := n.Get(ctx, onced.GetRequest{ID: id("k"), Wait: 20 * time.Second})
			if err != nil || rec.State != onced.StateUnknown {
				c.t.Errorf("n%d: got %+v, %v; want the state unknown", i+1, rec, err)
			}
		}
		if took := time.Since(start); took < lease {
			c.t.Errorf("the lease of %v ended after %v", lease, took)
		}
	})
}

// TestNoMajority checks that a reserve fails without a majority and leaves no reservation, and that
// writes continue when the majority is back.
func TestNoMajority(t *testing.T) {
	inVirtualTime(t, func(c *cluster.Config) { c.RequestTimeout = 500 * time.Millisecond }, func(c *virtualCluster) {
		leader := c.leader()
		a, b := (leader+1)%3, (leader+2)%3
		c.stop(a)
		c.stop(b)
		_, err := c.nodes[leader].Reserve(context.Background(), onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
		if p := onced.AsProblem(err); p.Code != onced.CodeUnavailable || p.RetryAfterSeconds() < 1 {
			c.t.Fatalf("without a majority: got the error %v, want unavailable", err)
		}
		c.start(a)
		waitFor(c.t, "a write", func() error {
			_, err := c.nodes[leader].Reserve(context.Background(), onced.ReserveRequest{ID: id("other"), Fingerprint: "f"})
			return err
		})
		waitFor(c.t, "the first reserve to be canceled", func() error {
			_, err := c.nodes[a].Get(context.Background(), onced.GetRequest{ID: id("k")})
			if onced.CodeOf(err) == onced.CodeKeyNotFound {
				return nil
			}
			return fmt.Errorf("get: %v", err)
		})
		got, err := c.nodes[a].Reserve(context.Background(), onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
		if err != nil || got.Record.Attempt != 1 {
			c.t.Fatalf("reserving the key again: got %+v, %v; want attempt 1", got, err)
		}
	})
}

// virtualCluster has nodes in virtual time, which are connected in memory. Time advances only
// while all nodes are waiting, so leases of hours end within a moment.
type virtualCluster struct {
	*testCluster
	net *memnet.Network
}

// inVirtualTime runs f with a new virtualCluster of three nodes. adjust can change their configuration.
func inVirtualTime(t *testing.T, adjust func(*cluster.Config), f func(c *virtualCluster)) {
	t.Helper()
	withVirtualNodes(t, 3, adjust, f)
}

// withVirtualNodes is like inVirtualTime, for any number of nodes.
func withVirtualNodes(t *testing.T, nodes int, adjust func(*cluster.Config), f func(c *virtualCluster)) {
	t.Helper()
	root := memoryDir(t)
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := &virtualCluster{&testCluster{t: t, nodes: make([]*cluster.Node, nodes)}, memnet.New()}
		c.adjust = func(_ int, cfg *cluster.Config) {
			cfg.Listen = func(serverID string) (peer.Link, error) { return c.net.Join(serverID, cfg.ClusterAddr, nil) }
			cfg.FS = struct{ vfs.FS }{vfs.Default} // without a ballast, which would take memory
			adjust(cfg)
		}
		for i := range nodes {
			name := fmt.Sprintf("n%d", i+1)
			c.peers = append(c.peers, cluster.Peer{ID: name, Address: name + ".test:8481"})
			c.dirs = append(c.dirs, filepath.Join(root, name))
		}
		defer func() {
			c.net.Heal()
			c.stopAll()
			c.net.Close()
			time.Sleep(time.Hour) // until Raft's last messages have timed out
		}()
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		f(c)
	})
}

// slowHeartbeats reduces the number of messages during a long test.
func slowHeartbeats(c *cluster.Config) {
	c.ElectionTimeout, c.CommitTimeout = 4*time.Second, time.Second
}

// memoryDir returns a directory in memory, if the machine has one. Virtual time does not advance
// during a sync, but the test waits for it.
func memoryDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "onced-virtual-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (c *virtualCluster) restart(i int) {
	c.t.Helper()
	c.stop(i)
	c.start(i)
	c.waitReady()
}

// cutOff disconnects node i from the others until the network heals.
func (c *virtualCluster) cutOff(i int) {
	for j := range c.peers {
		if i != j {
			c.net.Cut(c.peers[i].ID, c.peers[j].ID)
		}
	}
}

// changeLeader disconnects the leader until the other nodes have elected a new one. It returns how
// long that took.
func (c *virtualCluster) changeLeader() time.Duration {
	c.t.Helper()
	old, start := c.leader(), time.Now()
	c.cutOff(old)
	waitFor(c.t, "a new leader", func() error {
		for i, n := range c.nodes {
			if i != old && n.LocalStatus().Role == "leader" && n.Ready() == nil {
				return nil
			}
		}
		return fmt.Errorf("no other node is the leader")
	})
	took := time.Since(start)
	c.net.Heal()
	c.waitReady()
	return took
}

// reserve reserves a new key.
func (c *virtualCluster) reserve(r onced.ReserveRequest) onced.Record {
	c.t.Helper()
	r.Fingerprint = "f"
	got, err := c.nodes[0].Reserve(context.Background(), r)
	if err != nil || got.Replayed {
		c.t.Fatalf("reserving %s: got %+v, %v", r.Key, got, err)
	}
	return got.Record
}

// checkReserve reserves a key through node i and checks the problem code. "" means that the reserve
// is granted, and "replayed" that it returns the stored response.
func (c *virtualCluster) checkReserve(i int, key string, want onced.Code) onced.Record {
	c.t.Helper()
	result, err := c.nodes[i%3].Reserve(context.Background(), onced.ReserveRequest{ID: id(key), Fingerprint: "f"})
	got := codeOf(err)
	if result.Replayed {
		got = "replayed"
	}
	if got != want {
		c.t.Fatalf("%s: reserving %s: got %q, want %q", time.Now().Format(time.TimeOnly), key, got, want)
	}
	return result.Record
}

func (c *virtualCluster) checkComplete(key string, token onced.Token, want onced.Code) {
	c.t.Helper()
	_, err := c.nodes[1].Complete(context.Background(), onced.CompleteRequest{ID: id(key), Token: token, Response: response("done")})
	if got := codeOf(err); got != want {
		c.t.Errorf("completing %s: got the error %v, want %q", key, err, want)
	}
}

func (c *virtualCluster) renew(i int, key string, token onced.Token) {
	c.t.Helper()
	if _, err := c.nodes[i%3].Renew(context.Background(), onced.RenewRequest{ID: id(key), Token: token}); err != nil {
		c.t.Fatalf("renewing %s: %v", key, err)
	}
}

// TestStatusOfDownMember checks the status while a member is stopped, and while it hangs.
func TestStatusOfDownMember(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		down := c.follower()
		check := func(want string) {
			t.Helper()
			for i, n := range c.nodes {
				if i == down {
					continue
				}
				start := time.Now()
				m := n.Status(context.Background()).Members[down]
				if took := time.Since(start); m.Role != want || (m.AppliedIndex == 0) != (want == "down") || took > time.Second {
					t.Errorf("%s returned %+v after %v, want the role %s", c.peers[i].ID, m, took, want)
				}
			}
		}
		check("follower")
		for i := range c.nodes {
			c.net.SetFault(c.peers[i].ID, c.peers[down].ID, memnet.Fault{LoseRequests: i != down})
		}
		check("down")
		c.net.Heal()
		check("follower")
		c.stop(down)
		check("down")
	})
}

// TestRole checks the role of each node while there is a leader, and after the connections were lost.
func TestRole(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		roles := func() map[string]int {
			count := map[string]int{}
			for _, n := range c.nodes {
				count[n.Role()]++
			}
			return count
		}
		if got := c.nodes[c.leader()].Role(); got != "leader" {
			t.Errorf("the leader has the role %q", got)
		}
		if got := roles(); got["leader"] != 1 || got["follower"] != 2 {
			t.Errorf("got the roles %v", got)
		}
		c.net.Cut("n1", "n2")
		c.net.Cut("n1", "n3")
		c.net.Cut("n2", "n3")
		waitFor(t, "all nodes to notice that there is no leader", func() error {
			if got := roles(); got[""] != 3 {
				return fmt.Errorf("got the roles %v", got)
			}
			return nil
		})
	})
}

// clusterTime reserves a key and returns the cluster's time at that moment, since the Unix epoch.
func (c *virtualCluster) clusterTime(key string) time.Duration {
	c.t.Helper()
	return time.Duration(c.reserve(onced.ReserveRequest{ID: id(key)}).CreatedAt) * time.Millisecond
}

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
