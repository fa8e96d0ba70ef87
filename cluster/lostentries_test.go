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
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
)

// oldLink is the link of a node that knows nothing of its history, like one with the data of an old release.
type oldLink struct{ peer.Link }

func (l oldLink) Handle(path string, h peer.Handler) {
	if path == "/cluster/history" {
		h = func(context.Context, []byte) ([]byte, error) { return []byte("{}"), nil }
	}
	l.Link.Handle(path, h)
}

// likeOldRelease returns an adjustment for short logs and, if old is true, for oldLink.
func likeOldRelease(old bool) func(*cluster.Config) {
	return func(cfg *cluster.Config) {
		cfg.TrailingBytes = 1
		if listen := cfg.Listen; old {
			cfg.Listen = func(serverID string) (peer.Link, error) {
				link, err := listen(serverID)
				return oldLink{link}, err
			}
		}
	}
}

func (c *virtualCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// crashImage copies the files of a running node, as kill -9 would leave them. The result puts them back.
func (c *virtualCluster) crashImage(i int) (revert func()) {
	c.t.Helper()
	synctest.Wait()
	c.must(os.CopyFS(c.dirs[i]+".image", os.DirFS(c.dirs[i])))
	return func() { c.must(errors.Join(os.RemoveAll(c.dirs[i]), os.Rename(c.dirs[i]+".image", c.dirs[i]))) }
}

func (c *virtualCluster) writeKeys(prefix string, count int) {
	c.t.Helper()
	for k := range count {
		write(c.t, c.nodes[c.leader()], fmt.Sprint(prefix, k))
	}
}

func (c *virtualCluster) snapshotAll() {
	c.t.Helper()
	c.waitEqualTables()
	for _, n := range c.nodes {
		if n != nil {
			c.must(n.TakeSnapshot())
		}
	}
}

// nextTerm makes the running nodes hold an election.
func (c *virtualCluster) nextTerm() {
	c.cutOff(c.leader())
	time.Sleep(2 * time.Second)
	c.net.Heal()
	time.Sleep(2 * time.Second)
	c.waitReady()
}

// incident describes how a cluster loses keys.
type incident struct {
	elections      int  // before the lost keys; after one, both histories use the same term
	lost, later    int  // the numbers of keys
	ownSnapshot    bool // the node with the last copy has compacted its log
	leaderSnapshot bool
	oldLeader      bool
}

// loseKeys returns the node with the last copy, which is stopped.
func (c *virtualCluster) loseKeys(in incident) (last int) {
	c.t.Helper()
	last = c.leader()
	behind, reverted := (last+1)%3, (last+2)%3
	c.writeKeys("common-", 1)
	c.waitEqualTables()
	revert := c.crashImage(reverted)
	c.stop(behind)
	for range in.elections {
		c.nextTerm()
	}
	c.writeKeys("lost-", in.lost)
	if in.elections > 0 { // It may be a follower now.
		c.waitEqualTables()
	}
	if in.ownSnapshot {
		c.snapshotAll()
	}
	kill := c.crashImage(last)
	c.stopAll()
	kill()
	revert()
	c.start(behind)
	c.start(reverted)
	c.waitReady()
	c.writeKeys("later-", in.later)
	if in.leaderSnapshot {
		c.snapshotAll()
	}
	return last
}

// assess returns the status that a node reports.
func (c *virtualCluster) assess(i int) admin.ClusterStatus {
	s := c.nodes[i].Status(context.Background())
	s.Assess(time.Now())
	return s
}

func (c *virtualCluster) waitLoss(seenBy, last int) {
	c.t.Helper()
	waitFor(c.t, "the report of the loss", func() error {
		s := c.assess(seenBy)
		if s.Health != admin.Degraded || len(s.Problems) != 1 || !strings.HasPrefix(s.Problems[0], c.peers[last].ID+" has stopped replicating") {
			return fmt.Errorf("%s: %q", s.Health, s.Problems)
		}
		return nil
	})
}

// wantStoredKeys checks the number of completed keys with the prefix in the directory of a stopped node.
func wantStoredKeys(t testing.TB, dir, prefix string, want int) {
	t.Helper()
	stored, err := cluster.OpenEncryptedKeys(context.Background(), dir, nil, testLogger(t))
	if err != nil {
		t.Fatal(err)
	}
	defer stored.Close()
	page, err := stored.Export(context.Background(), "")
	got := 0
	for _, item := range page.Items {
		if strings.HasPrefix(string(item.Key), prefix) && item.State == onced.StateCompleted {
			got++
		}
	}
	if err != nil || got != want {
		t.Errorf("%s has %d keys that begin with %s, want %d: %v", dir, got, prefix, want, err)
	}
}

func keptTables(dir string) []string {
	files, _ := filepath.Glob(filepath.Join(dir, "kept-*.backup"))
	return files
}

// TestNodeWithLostEntries checks what the node does after it has left Raft.
func TestNodeWithLostEntries(t *testing.T) {
	inVirtualTime(t, likeOldRelease(false), func(c *virtualCluster) {
		ctx, last := context.Background(), c.loseKeys(incident{lost: 3})
		c.start(last)
		leader := c.leader()
		c.waitLoss(leader, last)
		if problem := c.assess(leader).Problems[0]; !strings.Contains(problem, "at least 6 of") {
			c.t.Errorf("three keys have six entries, but: %s", problem)
		}
		c.stop(3 - last - leader)
		c.stop(last)
		notes, _ := filepath.Glob(filepath.Join(c.dirs[last], "lost-entries-*"))
		c.must(os.Truncate(notes[0], 10))
		c.start(last)
		time.Sleep(10 * time.Second)
		if s := c.assess(leader); s.Health != admin.NoMajority || s.Leader != "" || strings.Contains(fmt.Sprint(s.Problems), "recover") {
			c.t.Errorf("with one other node: %s, leader %q, %q", s.Health, s.Leader, s.Problems)
		}
		if r, err := c.nodes[last].Reserve(ctx, onced.ReserveRequest{ID: id("lost-2"), Fingerprint: "f"}); err != nil || !r.Replayed {
			c.t.Errorf("a lost key is not replayed: %v", err)
		}
		if _, err := c.nodes[last].Reserve(ctx, onced.ReserveRequest{ID: id("new"), Fingerprint: "f"}); codeOf(err) != onced.CodeUnavailable {
			c.t.Errorf("a new key: %v", err)
		}

		c.stopAll()
		recovery, err := cluster.PlanRecovery(cluster.OfflineConfig{NodeID: c.peers[last].ID, DataDir: c.dirs[last], Address: c.peers[last].Address})
		c.must(err)
		if lost, err := recovery.HasLostEntries(); err != nil || !lost {
			c.t.Errorf("the recovery does not know about the lost entries: %v", err)
		}
		_, _, err = recovery.Run()
		c.must(errors.Join(err, recovery.Close()))
		c.start(last)
		c.waitReady()
		c.stop(last)
		wantStoredKeys(c.t, c.dirs[last], "lost-", 3)
	})
}

func TestRemovedNodeKeepsLastCopy(t *testing.T) {
	for _, when := range []string{"while it is down", "after the report"} {
		t.Run(when, func(t *testing.T) {
			inVirtualTime(t, likeOldRelease(false), func(c *virtualCluster) {
				last := c.loseKeys(incident{lost: 2, later: 2})
				leader := c.leader()
				if when == "after the report" {
					c.start(last)
					c.waitLoss(leader, last)
					if err := c.nodes[leader].RemoveMember(context.Background(), c.peers[last].ID, false); !strings.Contains(fmt.Sprint(err), "has lost") {
						c.t.Errorf("removing the node that reports the loss: %v", err)
					}
				}
				c.must(c.nodes[leader].RemoveMember(context.Background(), c.peers[last].ID, when == "after the report"))
				for range 2 {
					if c.nodes[last] == nil {
						c.start(last)
					}
					time.Sleep(10 * time.Second)
					if err := c.nodes[last].Ready(); c.nodes[last].Err() != nil || !strings.Contains(fmt.Sprint(err), "keys that the cluster has lost") {
						c.t.Errorf("the removed node says: %v", err)
					}
					c.stop(last)
				}
				wantStoredKeys(c.t, c.dirs[last], "lost-", 2)
			})
		})
	}
}

// TestUnprovenSnapshot covers the case that cannot be decided: a leader without a history sends a snapshot from a later term.
func TestUnprovenSnapshot(t *testing.T) {
	inVirtualTime(t, likeOldRelease(true), func(c *virtualCluster) {
		last := c.loseKeys(incident{lost: 2, later: 50, leaderSnapshot: true})
		c.start(last)
		c.waitReady()
		files := keptTables(c.dirs[last])
		if len(files) != 1 {
			c.t.Fatalf("the node has kept %v", files)
		}
		backup, err := os.Open(files[0])
		c.must(err)
		defer backup.Close()
		_, _, err = cluster.Restore(cluster.OfflineConfig{NodeID: "n1", DataDir: c.dirs[last] + ".restored", Address: "n1.test:8481"}, backup)
		c.must(err)
		wantStoredKeys(c.t, c.dirs[last]+".restored", "lost-", 2)
	})
}

// TestFarBehindIsNoLoss lets each node in turn miss elections and snapshots, with entries that were never committed. Later
// leaders know the old terms only from the snapshots that they have received.
func TestFarBehindIsNoLoss(t *testing.T) {
	inVirtualTime(t, likeOldRelease(false), func(c *virtualCluster) {
		for round := range 4 {
			behind := c.leader()
			c.writeKeys(fmt.Sprint("before-", round, "-"), 1)
			c.cutOff(behind)
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			_, _ = c.nodes[behind].Reserve(ctx, onced.ReserveRequest{ID: id("uncommitted"), Fingerprint: "f", Owner: "o"})
			cancel()
			kill := c.crashImage(behind)
			c.stop(behind)
			kill()
			c.net.Heal()
			c.waitReady()
			for term := range 2 {
				c.writeKeys(fmt.Sprint(round, "-", term, "-"), 35)
				c.snapshotAll()
				c.restart(c.leader())
			}
			c.start(behind)
			c.waitReady()
			c.waitEqualTables()
			if s, kept := c.assess(behind), keptTables(c.dirs[behind]); s.Health != admin.Healthy || len(kept) > 0 {
				c.t.Fatalf("round %d: %q, and the node has kept %v", round, s.Problems, kept)
			}
		}
	})
}

// TestDamagedCommitMark checks that a node with a damaged mark still starts and catches up.
func TestDamagedCommitMark(t *testing.T) {
	inVirtualTime(t, likeOldRelease(false), func(c *virtualCluster) {
		for _, content := range []string{"", "short", strings.Repeat("\xff", 24), strings.Repeat("\x00\x00\x00\x00\x00\x00\x00\x02", 9)} {
			i := c.follower()
			c.stop(i)
			files, _ := filepath.Glob(filepath.Join(c.dirs[i], "terms-*"))
			for _, file := range append(files, filepath.Join(c.dirs[i], "COMMITTED")) {
				c.must(os.WriteFile(file, []byte(content), 0o600))
			}
			c.start(i)
			c.waitReady()
			c.snapshotAll()
		}
	})
}

// TestDeposedLeaderIsNoLoss delivers an entry of a leader after the others have committed another one at its index, and a
// heartbeat even later.
func TestDeposedLeaderIsNoLoss(t *testing.T) {
	var lateTerm atomic.Uint64
	var entries atomic.Bool
	inVirtualTime(t, beforeAppend(func(m *raft.AppendEntriesRequest) error {
		switch {
		case m.Term != lateTerm.Load():
		case len(m.Entries) > 0:
			entries.Store(true)
			time.Sleep(3 * time.Second)
		case m.PrevLogEntry == 0 && entries.Load():
			time.Sleep(6 * time.Second)
		}
		return nil
	}), func(c *virtualCluster) {
		old := c.leader()
		lateTerm.Store(c.nodes[old].LocalStatus().Term) // Its next entry is the time.
		time.Sleep(20 * time.Second)
		if s := c.assess(old); s.Health != admin.Healthy || s.Term == lateTerm.Load() {
			c.t.Errorf("after late messages of term %d, the term is %d: %q", lateTerm.Load(), s.Term, s.Problems)
		}
	})
}

// TestLastCopyIsElected starts the node with the last copy while there is no leader. Its later term wins the election, and
// then the other node is the one with keys that the leader lacks.
func TestLastCopyIsElected(t *testing.T) {
	inVirtualTime(t, likeOldRelease(false), func(c *virtualCluster) {
		last := c.loseKeys(incident{elections: 4, lost: 2, later: 2})
		other := c.leader()
		c.stopAll()
		c.start(last)
		c.start(other)
		waitFor(c.t, "the report of the loss", func() error {
			if s := c.assess(last); s.Health != admin.NoMajority || !strings.Contains(fmt.Sprint(s.Problems), "has stopped replicating") {
				return fmt.Errorf("%s: %q", s.Health, s.Problems)
			}
			return nil
		})
		c.stopAll()
		wantStoredKeys(c.t, c.dirs[last], "lost-", 2)
		wantStoredKeys(c.t, c.dirs[other], "later-", 2)
	})
}

// beforeAppend returns an adjustment that calls f before a node sends entries or a heartbeat. An error drops the message.
func beforeAppend(f func(*raft.AppendEntriesRequest) error) func(*cluster.Config) {
	return func(cfg *cluster.Config) {
		listen := cfg.Listen
		cfg.Listen = func(serverID string) (peer.Link, error) {
			link, err := listen(serverID)
			return appendHookLink{link, f}, err
		}
	}
}

type appendHookLink struct {
	peer.Link
	before func(*raft.AppendEntriesRequest) error
}

func (l appendHookLink) RaftTransport(timeout time.Duration) raft.Transport {
	return appendHook{l.Link.RaftTransport(timeout).(raft.LoopbackTransport), l.before}
}

type appendHook struct {
	raft.LoopbackTransport
	before func(*raft.AppendEntriesRequest) error
}

func (t appendHook) AppendEntries(id raft.ServerID, addr raft.ServerAddress, m *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	if err := t.before(m); err != nil {
		return err
	}
	return t.LoopbackTransport.AppendEntries(id, addr, m, r)
}

func TestLeaderThatCannotCommitIsNotHealthy(t *testing.T) {
	var drop atomic.Bool
	inVirtualTime(t, beforeAppend(func(m *raft.AppendEntriesRequest) error {
		if len(m.Entries) > 0 && drop.Load() {
			return errors.New("the message is too large for the network")
		}
		return nil
	}), func(c *virtualCluster) {
		follower := c.follower()
		for _, dropped := range []bool{false, true, false} {
			drop.Store(dropped)
			time.Sleep(20 * time.Second)
			if s := c.assess(follower); (s.Health != admin.Healthy) != dropped || strings.Contains(fmt.Sprint(s.Problems), "committed nothing") != dropped {
				c.t.Errorf("entries are dropped: %t, but the cluster is %s: %q", dropped, s.Health, s.Problems)
			}
		}
	})
}
