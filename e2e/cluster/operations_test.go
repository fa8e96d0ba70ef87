//go:build e2e && linux

package cluster

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// waitVoters waits until these nodes are the voters of the cluster.
func waitVoters(c *rig.Cluster, names ...string) {
	c.T.Helper()
	rig.Eventually(c.T, func() error {
		s, err := c.Nodes[0].Status(c.T.Context())
		var voters []string
		for _, m := range s.Members {
			if m.Voter {
				voters = append(voters, m.ID)
			}
		}
		if slices.Sort(voters); err == nil && !slices.Equal(voters, names) {
			return onced.Problemf(onced.CodeUnavailable, "the voters are %v, want %v", voters, names)
		}
		return err
	})
}

// TestMembers adds and removes members under load with the onced members command.
func TestMembers(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, nil)
	urls := strings.Join(c.URLs(), ",")
	w := c.Write("members")
	w.Wait(50)
	n4, err := c.Add(c.Nodes[1])
	c.Must(err)
	c.StartNodes(n4)
	waitVoters(c, "n1", "n2", "n3", "n4")
	leader := c.AwaitLeader()
	follower := c.Except(leader, n4)[0]
	for _, removed := range []*harness.Node{follower, leader} {
		rig.Run(t, "members", "remove", "--nodes", urls, "--reason", "retired", removed.Name).Want(t, 0, removed.Name)
		rig.WantExit(t, &removed.Process, 2, removed.Name, "was removed from cluster")
		c.Nodes = c.Except(removed)
		w.Wait(50)
	}
	if r := w.Stop(); r.Stall.Seconds() > 8 {
		t.Errorf("no write succeeded for %s", r.Stall)
	}
	c.Verify(w.Acknowledged())
	c.Must(leader.Start())
	rig.WantExit(t, &leader.Process, 2, "was removed from cluster")

	urls = strings.Join(c.URLs(), ",")
	rig.Run(t, "members", "list", "--nodes", urls).Want(t, 0, "n4", n4.Peer)
	rig.Run(t, "members", "remove", "n9", "--nodes", urls).Want(t, 1, "n9")
}

// TestBackupAndRestore backs up a cluster under load and restores it as a new cluster.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, nil)
	w := c.Write("backup")
	w.Wait(100)
	held, err := c.Reserve(t.Context(), rig.Reservation("held", "holder"))
	c.Must(err)
	records := append(w.Acknowledged(), rig.Written{Key: "held", Token: held.Record.Token})
	file := filepath.Join(c.Dir, "backup")
	rig.Run(t, "backup", "--nodes", strings.Join(c.URLs(), ","), file).Want(t, 0)
	w.Stop()
	last, err := c.Reserve(t.Context(), rig.Reservation("last", ""))
	c.Must(err)
	c.Kill()

	restored := rig.NewCluster(t, 1, nil)
	first := restored.Nodes[0]
	rig.Run(t, "restore", "--data-dir", first.Data, "--node-id", first.Name, file).Want(t, 0, first.Name)
	restored.StartNodes()
	joinNode(restored, 2)
	restored.Verify(records)
	wantContinuation(restored, held, last.Record.Token)
}

// TestDamagedBackup verifies that the onced backup command never keeps an incomplete or damaged
// backup.
func TestDamagedBackup(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	for i := range 20 {
		rig.Complete(c, fmt.Sprintf("k-%d", i), i)
	}
	file := filepath.Join(c.Dir, "backup")
	rig.Run(t, "backup", "--nodes", c.URLs()[0], file).Want(t, 0)
	backup, err := os.ReadFile(file)
	c.Must(err)
	changed := bytes.Clone(backup)
	changed[len(changed)/2] ^= 1
	for name, body := range map[string][]byte{"truncated": backup[:len(backup)/2], "changed": changed, "another page": bytes.Repeat([]byte("<html>"), 100)} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(body) }))
			defer server.Close()
			dir := t.TempDir()
			rig.Run(t, "backup", "--nodes", server.URL, filepath.Join(dir, "backup")).Want(t, 1)
			if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
				t.Errorf("the command left %v, %v", files, err)
			}
		})
	}
}

// joinNode adds new nodes to the cluster and waits until they are voters.
func joinNode(c *rig.Cluster, count int) {
	c.T.Helper()
	for range count {
		n, err := c.Add(c.Nodes[0])
		c.Must(err)
		c.StartNodes(n)
	}
	var names []string
	for _, n := range c.Nodes {
		names = append(names, n.Name)
	}
	slices.Sort(names)
	waitVoters(c, names...)
	c.Keeper = c.Client(c.URLs(), 0)
}

// wantContinuation verifies that the holder of a reservation can complete it, and that new tokens
// exceed all tokens of the old cluster.
func wantContinuation(c *rig.Cluster, held onced.ReserveResult, largest onced.Token) {
	c.T.Helper()
	r, err := c.Reserve(c.T.Context(), rig.Reservation("next", ""))
	if err != nil || r.Record.Token <= largest {
		c.T.Errorf("the next token is %d, the largest one before was %d: %v", r.Record.Token, largest, err)
	}
	if _, err := c.Complete(c.T.Context(), onced.CompleteRequest{ID: held.Record.ID, Token: held.Record.Token, Response: rig.Response(2)}); err != nil {
		c.T.Errorf("completing the open reservation: %v", err)
	}
}

// TestRecover loses two of three nodes for good, and makes the remaining node a new cluster.
func TestRecover(t *testing.T) {
	t.Parallel()
	c := rig.StartCluster(t, nil)
	w := c.Write("recover")
	w.Wait(100)
	w.Stop()
	held, err := c.Reserve(t.Context(), rig.Reservation("held", "holder"))
	c.Must(err)
	records := append(w.Acknowledged(), rig.Written{Key: "held", Token: held.Record.Token})
	c.Verify(records) // all nodes have everything
	survivor := c.Nodes[1]
	status, err := survivor.Status(t.Context())
	c.Must(err)
	recovery := []string{"recover", "--data-dir", survivor.Data, "--node-id", survivor.Name, "--yes"}
	rig.Run(t, append(recovery, status.ClusterID)...).Want(t, 2, "another process uses the data directory")
	c.Kill()
	rig.Run(t, append(recovery, "another-cluster")...).Want(t, 2, "nothing was changed")
	rig.Run(t, append(recovery, status.ClusterID)...).Want(t, 0, survivor.Name)

	lost := c.Nodes[0]
	c.Nodes = []*harness.Node{survivor}
	c.StartNodes()
	c.Keeper = c.Client(c.URLs(), 0)
	c.Must(lost.Start()) // a lost node that returns must not disturb the new cluster
	joinNode(c, 2)
	c.Verify(records)
	lost.Kill()
	wantContinuation(c, held, held.Record.Token)
}
