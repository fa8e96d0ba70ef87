//go:build slow

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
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

// TestConcurrentReserves sends 200 identical reserves to three nodes at once. Exactly one must be
// granted, and the others must return request_in_progress.
func TestConcurrentReserves(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	for round := range 10 {
		key := id(fmt.Sprintf("round-%d", round))
		var granted atomic.Int64
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() {
				got, err := c.nodes[i%3].Reserve(context.Background(), onced.ReserveRequest{ID: key, Fingerprint: "f"})
				switch {
				case err == nil && !got.Replayed:
					granted.Add(1)
				case onced.CodeOf(err) != onced.CodeRequestInProgress:
					t.Errorf("got %+v, %v; want request_in_progress", got, err)
				}
			})
		}
		wg.Wait()
		if n := granted.Load(); n != 1 {
			t.Fatalf("round %d: %d of 200 reserves were granted, want 1", round, n)
		}
	}
}

// TestAllNodesReplay completes keys on different nodes. Each node must return the response and
// detect conflicts.
func TestAllNodesReplay(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	ctx := context.Background()
	for i := range 3 {
		key := id(fmt.Sprintf("k%d", i))
		reserved, err := c.nodes[i].Reserve(ctx, onced.ReserveRequest{ID: key, Fingerprint: "f"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.nodes[(i+1)%3].Complete(ctx, onced.CompleteRequest{ID: key, Token: reserved.Record.Token, Response: response("x")}); err != nil {
			t.Fatal(err)
		}
		for j, n := range c.nodes {
			rec, err := n.Get(ctx, onced.GetRequest{ID: key})
			if err != nil || !rec.Response.Equal(response("x")) {
				t.Errorf("get on n%d: got %+v, %v", j+1, rec, err)
			}
			duplicate, err := n.Reserve(ctx, onced.ReserveRequest{ID: key, Fingerprint: "f"})
			if err != nil || !duplicate.Replayed || !duplicate.Record.Response.Equal(response("x")) {
				t.Errorf("duplicate on n%d: got %+v, %v", j+1, duplicate, err)
			}
			if _, err := n.Reserve(ctx, onced.ReserveRequest{ID: key, Fingerprint: "g"}); onced.CodeOf(err) != onced.CodeConflict {
				t.Errorf("other fingerprint on n%d: got the error %v, want a conflict", j+1, err)
			}
		}
	}
}

// TestWaitOnOtherNodes sends duplicates that wait for the running operation to other nodes.
func TestWaitOnOtherNodes(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	ctx := context.Background()
	reserved, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f"})
	if err != nil {
		t.Fatal(err)
	}
	errs := make(chan error, 2)
	for i := 1; i < 3; i++ {
		go func() {
			got, err := c.nodes[i].Reserve(ctx, onced.ReserveRequest{ID: id("k"), Fingerprint: "f", Wait: 30 * time.Second})
			if err == nil && !got.Replayed {
				err = fmt.Errorf("granted a second time: %+v", got)
			}
			errs <- err
		}()
	}
	if _, err := c.nodes[0].Complete(ctx, onced.CompleteRequest{ID: id("k"), Token: reserved.Record.Token, Response: response("x")}); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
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

// TestLogEntriesPerPair limits the number of log entries, and of writes to the nodes' logs, for
// 1,000 pairs of reserve and complete. It does not depend on the speed of the machine: a single
// caller needs two entries for a pair, and concurrent callers share entries.
func TestLogEntriesPerPair(t *testing.T) {
	var appends atomic.Int64
	c := startCluster(t, 3, func(_ int, cfg *cluster.Config) {
		cfg.FS = faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if faultfs.IsSync(op) && strings.HasSuffix(op.Path, ".log") {
				appends.Add(1)
			}
			return nil
		})
	})
	for _, tc := range []struct {
		callers, pairs         int
		maxEntries, maxAppends float64 // for 1,000 pairs
	}{
		{1, 100, 2_100, 6_300},
		{64, 15, 400, 1_200},
	} {
		leader := c.nodes[c.leader()]
		indexBefore, appendsBefore := leader.LocalStatus().CommitIndex, appends.Load()
		var callers sync.WaitGroup
		for caller := range tc.callers {
			callers.Go(func() {
				for i := range tc.pairs {
					if err := writePair(c.nodes[caller%3], fmt.Sprintf("%d-%d-%d", tc.callers, caller, i)); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		callers.Wait()
		per1000 := 1000 / float64(tc.callers*tc.pairs)
		gotEntries := float64(leader.LocalStatus().CommitIndex-indexBefore) * per1000
		gotAppends := float64(appends.Load()-appendsBefore) * per1000
		t.Logf("%d callers: %.0f entries and %.0f appends for 1,000 pairs", tc.callers, gotEntries, gotAppends)
		if gotEntries > tc.maxEntries || gotAppends > tc.maxAppends {
			t.Errorf("%d callers: got %.0f entries and %.0f appends for 1,000 pairs, want at most %.0f and %.0f",
				tc.callers, gotEntries, gotAppends, tc.maxEntries, tc.maxAppends)
		}
	}
}

// TestReadMajority verifies which caller saves the leader from asking the other nodes before a read. Any other one would
// allow stale reads.
func TestReadMajority(t *testing.T) {
	for _, tc := range []struct {
		nodes int
		want  bool
	}{{3, true}, {5, false}} {
		c := startCluster(t, tc.nodes, nil)
		leader, follower := c.nodes[c.leader()], c.nodes[c.follower()]
		term := leader.LocalStatus().Term
		if got := leader.IndexConfirmedBy(follower, term); got != tc.want {
			t.Errorf("the leader and a follower are a majority of %d: got %v", tc.nodes, got)
		}
		for name, caller := range map[string]struct {
			node *cluster.Node
			term uint64
		}{"the leader itself": {leader, term}, "a follower in an earlier term": {follower, term - 1}, "a follower in a later term": {follower, term + 1}} {
			if leader.IndexConfirmedBy(caller.node, caller.term) {
				t.Errorf("%s counts toward the majority of %d", name, tc.nodes)
			}
		}
		if follower.IndexConfirmedBy(leader, term) {
			t.Errorf("a follower of %d has served a read", tc.nodes)
		}
	}
}
