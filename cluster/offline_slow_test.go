//go:build slow

package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/store"
)

// checkHolder completes a reservation from before a restore or recovery, and checks that new tokens
// are larger than all earlier ones.
func checkHolder(t *testing.T, n *cluster.Node, held onced.Token, lastToken onced.Token) {
	t.Helper()
	ctx := context.Background()
	if _, err := n.Complete(ctx, onced.CompleteRequest{ID: id("held"), Token: held, Response: response("late")}); err != nil {
		t.Errorf("completing an earlier reservation: %v", err)
	}
	got, err := n.Reserve(ctx, onced.ReserveRequest{ID: id("new"), Fingerprint: "f"})
	if err != nil || got.Record.Token < lastToken+store.TokenGap {
		t.Errorf("got %+v, %v; want a token larger than %d by TokenGap", got.Record, err, lastToken)
	}
}

// TestRestore backs up a cluster through a follower while keys are written, and restores the backup
// into a new cluster with two nodes.
func TestRestore(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	ctx := context.Background()
	w := c.startWriters(4)
	w.waitForMore()
	held, err := c.nodes[0].Reserve(ctx, onced.ReserveRequest{ID: id("held"), Fingerprint: "f", Lease: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	w.mu.Lock()
	before := maps.Clone(w.tokens)
	w.mu.Unlock()
	source := c.nodes[c.follower()]
	b, err := source.Backup(ctx, false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := source.Backup(ctx, false); onced.CodeOf(err) != onced.CodeUnavailable {
		t.Errorf("a second backup at the same time: got the error %v, want unavailable", err)
	}
	w.waitForMore()
	backup, err := io.ReadAll(b)
	if err := errors.Join(err, b.Close()); err != nil || int64(len(backup)) != b.Size {
		t.Fatalf("read %d of %d bytes: %v", len(backup), b.Size, err)
	}
	w.stop()
	oldID := source.LocalStatus().ClusterID

	restored := &testCluster{t: t, peers: []cluster.Peer{{ID: "r1", Address: freeAddr(t)}}, dirs: []string{filepath.Join(t.TempDir(), "r1")}, nodes: make([]*cluster.Node, 1)}
	t.Cleanup(restored.stopAll)
	newID, origin, err := cluster.Restore(restored.offlineConfig(0), bytes.NewReader(backup))
	if err != nil || !wire.Descends(newID, oldID) || origin.ClusterID != oldID {
		t.Fatalf("Restore() = %s, %+v, %v", newID, origin, err)
	}
	restored.start(0)
	restored.waitReady()
	added := restored.addNode("r2", 0)
	restored.start(added)
	restored.waitVoters(0, "r1,r2")
	restored.waitReady()
	w.tokens = before
	for _, n := range restored.nodes {
		w.check(n)
	}
	checkHolder(t, restored.nodes[added], held.Record.Token, onced.Token(origin.LastToken))
	restored.waitEqualTables()
	if got := restored.nodes[added].LocalStatus().Members[0].Address; got != restored.peers[0].Address {
		t.Errorf("the address of r1 is %s, want %s instead of the one from Restore", got, restored.peers[0].Address)
	}
	restored.stop(0)
	restored.start(0)
	restored.waitReady()
}

// TestRecover turns one of three nodes into a new cluster. Another node of the old cluster must not
// disturb it.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	w := c.startWriters(4)
	w.waitForMore()
	w.stop()
	held, err := c.nodes[0].Reserve(context.Background(), onced.ReserveRequest{ID: id("held"), Fingerprint: "f", Lease: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	c.waitEqualTables()
	old := c.nodes[0].LocalStatus()
	last := c.leader()
	if _, err := cluster.PlanRecovery(c.offlineConfig(last)); !errors.Is(err, store.ErrLocked) {
		t.Errorf("PlanRecovery for a running node: got the error %v, want ErrLocked", err)
	}
	c.stopAll()
	r, err := cluster.PlanRecovery(c.offlineConfig(last))
	if err != nil {
		t.Fatal(err)
	}
	if p := r.Plan; p.ClusterID != old.ClusterID || p.NodeID != c.peers[last].ID || len(p.Members) != 3 || p.LastIndex < old.AppliedIndex || p.LastToken != uint64(held.Record.Token) {
		t.Errorf("got the plan %+v", p)
	}
	newID, origin, err := r.Run()
	if err := errors.Join(err, r.Close()); err != nil || !wire.Descends(newID, old.ClusterID) {
		t.Fatalf("Run() = %s, %+v, %v", newID, origin, err)
	}
	c.start(last)
	recovered := c.nodes[last]
	waitFor(t, "the recovered node to be ready", recovered.Ready)
	w.check(recovered)
	checkHolder(t, recovered, held.Record.Token, held.Record.Token)
	if s := recovered.LocalStatus(); s.ClusterID != newID || len(s.Members) != 1 {
		t.Errorf("got the status %+v", s)
	}

	// A new member must get the recovered table, not the log of the old cluster.
	added := c.addNode("n4", last)
	c.start(added)
	c.waitVoters(last, strings.Join([]string{c.peers[last].ID, "n4"}, ","))
	c.waitEqualTables()
	if err := recovered.RemoveMember(context.Background(), "n4", false); err != nil {
		t.Fatal(err)
	}
	c.waitRemoved(added)

	term, other := recovered.LocalStatus().Term, (last+1)%3
	c.start(other)
	waitFor(t, "a node of the old cluster to run", func() error {
		if role := c.nodes[other].LocalStatus().Role; role != "candidate" && role != "follower" {
			return fmt.Errorf("it is a %s", role)
		}
		return nil
	})
	write(t, recovered, "after")
	if now := recovered.LocalStatus(); now.Term != term || now.Leader != c.peers[last].ID {
		t.Errorf("the status has changed to %+v", now)
	}
}
