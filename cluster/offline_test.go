package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/wire"
	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/store"
)

func (c *testCluster) offlineConfig(i int) cluster.OfflineConfig {
	return cluster.OfflineConfig{NodeID: c.peers[i].ID, DataDir: c.dirs[i], Address: "127.0.0.1:1", Logger: testLogger(c.t)}
}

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

// TestInterruptedRecovery interrupts a recovery at each write. The node must refuse to start until
// the recovery was repeated.
func TestInterruptedRecovery(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	for i := range 5 {
		write(t, c.nodes[0], fmt.Sprintf("k%d", i))
	}
	oldCluster := c.nodes[0].LocalStatus().ClusterID
	c.stopAll()
	interrupted := errors.New("interrupted")
	refusals := 0
	for n := 1; ; n++ {
		dir := filepath.Join(t.TempDir(), "data")
		if err := os.CopyFS(dir, os.DirFS(c.dirs[0])); err != nil {
			t.Fatal(err)
		}
		cfg := c.offlineConfig(0)
		cfg.DataDir = dir
		r, err := cluster.PlanRecovery(cfg)
		if err != nil {
			t.Fatal(err)
		}
		_ = r.Close()
		count, step := 0, ""
		cfg.FS = faultfs.New(vfs.Default, func(op faultfs.Op) error {
			if !faultfs.IsWrite(op) || faultfs.InDatabase(op) {
				return nil
			}
			if count++; count == n {
				step = op.Path
				return interrupted
			}
			return nil
		})
		r, err = cluster.PlanRecovery(cfg)
		if err == nil {
			_, _, err = r.Run()
			_ = r.Close() // returns the same error
		}
		if step == "" {
			if err != nil {
				t.Fatal(err)
			}
			break
		}
		if !errors.Is(err, interrupted) {
			t.Errorf("write %d, %s: got the error %v", n, step, err)
		}
		d, openErr := store.Open(dir, store.Options{Fatal: func(error) {}})
		if openErr == nil {
			id, _ := d.Identity()
			recovered := id.ClusterID != oldCluster // only the last sync has failed
			if meta := d.Table().Meta(); id.ClusterID == "" || meta.ClusterID != id.ClusterID || (meta.LastToken > store.TokenGap) != recovered {
				t.Errorf("write %d, %s: the directory can be opened, but the recovery is incomplete: %+v, %+v", n, step, id, meta)
			}
			_ = d.Close()
		} else if !errors.Is(openErr, store.ErrUnfinished) || !strings.Contains(openErr.Error(), "onced recover again") {
			t.Errorf("write %d, %s: opening the directory: got the error %v, want ErrUnfinished", n, step, openErr)
		} else {
			refusals++
		}
		cfg.FS = nil
		r, err = cluster.PlanRecovery(cfg)
		if err != nil {
			t.Fatalf("write %d, %s: repeating the recovery: %v", n, step, err)
		}
		newID, _, err := r.Run()
		if err := errors.Join(err, r.Close()); err != nil {
			t.Fatalf("write %d, %s: repeating the recovery: %v", n, step, err)
		}
		if !wire.Descends(newID, oldCluster) {
			t.Errorf("write %d, %s: callers of cluster %s would not follow to %s", n, step, oldCluster, newID)
		}
	}
	if refusals < 8 {
		t.Errorf("the directory was refused after %d writes, want at least 8", refusals)
	}
}

func TestRefusedRecovery(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	c.stopAll()
	for name, change := range map[string]func(*cluster.OfflineConfig){
		"missing directory":         func(c *cluster.OfflineConfig) { c.DataDir = filepath.Join(t.TempDir(), "none") },
		"empty directory":           func(c *cluster.OfflineConfig) { c.DataDir = t.TempDir() },
		"directory of another node": func(c *cluster.OfflineConfig) { c.NodeID = "n7" },
		"no name":                   func(c *cluster.OfflineConfig) { c.NodeID = "" },
	} {
		cfg := c.offlineConfig(0)
		change(&cfg)
		if _, err := cluster.PlanRecovery(cfg); !cluster.Refused(err) {
			t.Errorf("%s: got the error %v, want a refusal", name, err)
		}
		if files, _ := os.ReadDir(cfg.DataDir); cfg.DataDir != c.dirs[0] && len(files) > 0 {
			t.Errorf("%s: PlanRecovery has created %v", name, files)
		}
	}
}
