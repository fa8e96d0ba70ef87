//go:build exhaustive

package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
)

// slowCluster has a fourth node behind a link whose speed the test controls.
type slowCluster struct {
	*virtualCluster
	disks   [4]fakeDisk
	written int // the number of keys

	copyTime  atomic.Int64 // how long a copy takes, as a time.Duration
	entryTime atomic.Int64 // how long each entry takes
	stalled   atomic.Bool  // whether copies stand still
	begun     atomic.Int32 // copies
	running   atomic.Int32
}

const slowNode = 3

// withSlowNode runs f after the fourth node has started. The others keep little log, so it needs a copy.
func withSlowNode(t *testing.T, copyTime time.Duration, f func(c *slowCluster)) {
	t.Helper()
	c := &slowCluster{}
	c.copyTime.Store(int64(copyTime))
	inVirtualTime(t, func(cfg *cluster.Config) {
		cfg.ElectionTimeout, cfg.CommitTimeout = 4*time.Second, 200*time.Millisecond
		cfg.SnapshotBytes, cfg.TrailingBytes = 3<<10, 1 // As by default, the last 64 entries reach back before the snapshot.
		disk := &c.disks[cfg.NodeID[1]-'1']
		disk.free.CompareAndSwap(0, enoughSpace)
		cfg.FS = disk.fs()
		listen := cfg.Listen
		cfg.Listen = func(serverID string) (peer.Link, error) {
			link, err := listen(serverID)
			return slowLink{link, c}, err
		}
	}, func(v *virtualCluster) {
		c.virtualCluster = v
		c.load(10 * time.Second)
		c.peers = append(c.peers, cluster.Peer{ID: "n4", Address: "n4.test:8481"})
		c.dirs, c.nodes = append(c.dirs, filepath.Join(filepath.Dir(c.dirs[0]), "n4")), append(c.nodes, nil)
		c.alsoAdjust(func(i int, cfg *cluster.Config) {
			if cfg.Peers = c.peers[:slowNode]; i == slowNode {
				cfg.Peers, cfg.Join = nil, c.peers[0].Address
			}
		})
		c.start(slowNode)
		f(c)
	})
}

type slowLink struct {
	peer.Link
	c *slowCluster
}

func (l slowLink) RaftTransport(timeout time.Duration) raft.Transport {
	return slowTransport{l.Link.RaftTransport(timeout).(raft.LoopbackTransport), l.c}
}

type slowTransport struct {
	raft.LoopbackTransport
	c *slowCluster
}

func (t slowTransport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, m *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	if t.c.running.Load() > 0 && peer.NodeName(id) == "n4" {
		return errors.New("the member is receiving a copy") // as it would be if InstallSnapshot did not buffer it
	}
	if d := time.Duration(t.c.entryTime.Load()); d > 0 && peer.NodeName(id) == "n4" {
		m.Entries = m.Entries[:min(len(m.Entries), 8)] // so that the test can change the speed soon
		time.Sleep(d * time.Duration(len(m.Entries)))
	}
	return t.LoopbackTransport.AppendEntries(id, addr, m, r)
}

// InstallSnapshot reads the data slowly, and then delivers it at once.
func (t slowTransport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, m *raft.InstallSnapshotRequest, r *raft.InstallSnapshotResponse, data io.Reader) error {
	const steps = 100
	t.c.begun.Add(1)
	t.c.running.Add(1)
	defer t.c.running.Add(-1)
	var received bytes.Buffer
	for int64(received.Len()) < m.Size {
		select {
		case <-time.After(time.Duration(t.c.copyTime.Load()) / steps):
		case <-data.(peer.Transfer).Context.Done():
			return errors.New("the connection was closed")
		}
		if !t.c.stalled.Load() {
			if _, err := io.CopyN(&received, data, min(m.Size/steps+1, m.Size-int64(received.Len()))); err != nil {
				return err
			}
		}
	}
	return t.LoopbackTransport.InstallSnapshot(id, addr, m, r, &received)
}

// load writes two keys per second, or 20 if the cluster has few keys.
func (c *slowCluster) load(d time.Duration) {
	c.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); c.written++ {
		write(c.t, c.nodes[c.leader()], fmt.Sprint("k", c.written))
		if c.written < 100 {
			time.Sleep(50 * time.Millisecond)
		} else {
			time.Sleep(500 * time.Millisecond)
		}
	}
}

// loadUntil writes keys until done returns true.
func (c *slowCluster) loadUntil(what string, limit time.Duration, done func() bool) {
	c.t.Helper()
	for end := time.Now().Add(limit); !done(); c.load(time.Second) {
		if time.Now().After(end) {
			c.t.Fatalf("waited %s for %s; %d copies have begun, and the problems are %q", limit, what, c.begun.Load(), c.problems())
		}
	}
}

func (c *slowCluster) problems() string { return strings.Join(c.assess(c.leader()).Problems, "\n") }

// wantCaughtUp waits until the fourth node is a voter with all keys, and the others have released their logs.
func (c *slowCluster) wantCaughtUp(limit time.Duration, copies int32) {
	c.t.Helper()
	c.loadUntil("n4 to be ready", limit, func() bool { return c.nodes[slowNode].Ready() == nil })
	if got := c.begun.Load(); got != copies {
		c.t.Errorf("%d copies have begun, want %d", got, copies)
	}
	c.entryTime.Store(0)
	c.loadUntil("short logs", 2*time.Minute, func() bool { return c.hasShortLog(0) && c.hasShortLog(1) && c.hasShortLog(2) })
	c.waitEqualTables()
	for i := range c.written {
		key := fmt.Sprint("k", i)
		if rec, err := c.nodes[slowNode].Get(context.Background(), onced.GetRequest{ID: id(key), Stale: true}); err != nil || !rec.Response.Equal(response(key)) {
			c.t.Fatalf("%s: got %+v, %v", key, rec, err)
		}
	}
	if problems := c.problems(); problems != "" {
		c.t.Errorf("the problems are %q", problems)
	}
}

func (c *slowCluster) hasShortLog(i int) bool { return c.nodes[i].LogLength() < 200 }

// wantGivenUp waits until the leader has given up for a reason, and verifies that it has released everything.
func (c *slowCluster) wantGivenUp(limit time.Duration, reason string) {
	c.t.Helper()
	c.loadUntil("the leader to give up", limit, func() bool { return strings.Contains(c.problems(), reason) })
	time.Sleep(3 * time.Second)
	leader := c.leader()
	checkpoints, _ := filepath.Glob(filepath.Join(c.dirs[leader], "snapshots", "checkpoint-*"))
	if c.running.Load() != 0 || !c.hasShortLog(leader) || len(checkpoints) > 1 { // Raft briefly opens one for each attempt.
		c.t.Errorf("%d copies are running, and the leader has %d entries and the checkpoints %q", c.running.Load(), c.nodes[leader].LogLength(), checkpoints)
	}
	begun := c.begun.Load()
	if c.load(40 * time.Second); c.begun.Load() != begun {
		c.t.Error("the next copy has begun without a pause")
	}
}

// TestCatchUpSlowly has a copy and a replay of the log that each take longer than a stall may.
func TestCatchUpSlowly(t *testing.T) {
	withSlowNode(t, 2*time.Minute, func(c *slowCluster) {
		c.entryTime.Store(int64(100 * time.Millisecond))
		c.wantCaughtUp(5*time.Minute, 1)
	})
}

// TestCatchUpWithNewLeader changes the leader during the copy, and again after it.
func TestCatchUpWithNewLeader(t *testing.T) {
	withSlowNode(t, 2*time.Minute, func(c *slowCluster) {
		transfer := func() {
			leader := c.leader()
			if err := c.nodes[leader].TransferLeadership(); err != nil {
				c.t.Fatal(err)
			}
			if time.Sleep(time.Second); c.leader() == leader {
				c.t.Fatal("the leader has not changed")
			}
		}
		c.entryTime.Store(int64(100 * time.Millisecond))
		c.load(90 * time.Second)
		transfer()
		c.loadUntil("the end of the copy", time.Minute, func() bool { return c.running.Load() == 0 })
		c.load(20 * time.Second)
		transfer()
		c.wantCaughtUp(5*time.Minute, 1)
	})
}

func TestCatchUpAfterStall(t *testing.T) {
	withSlowNode(t, time.Minute, func(c *slowCluster) {
		c.load(20 * time.Second)
		c.stalled.Store(true)
		c.wantGivenUp(70*time.Second, "no progress")
		c.stalled.Store(false)
		c.copyTime.Store(int64(time.Second))
		c.wantCaughtUp(time.Minute, 2)
	})
}

// TestCatchUpTooSlow has a node that receives fewer entries than the leader writes, until the leader's disk runs short.
// A restart of that node ends the pause.
func TestCatchUpTooSlow(t *testing.T) {
	withSlowNode(t, time.Second, func(c *slowCluster) {
		c.entryTime.Store(int64(time.Second))
		c.load(2 * time.Minute)
		leader := c.leader()
		if c.hasShortLog(leader) {
			c.t.Error("the leader has not kept its log")
		}
		c.disks[leader].free.Store(diskSize / 6) // more than three times the minimum
		c.wantGivenUp(3*time.Second, "enlarge the disks")
		c.entryTime.Store(0)
		c.stop(slowNode)
		c.start(slowNode)
		c.wantCaughtUp(30*time.Second, 2)
	})
}
