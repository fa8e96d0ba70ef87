//go:build e2e && linux

package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
)

// TestLastCopy lets one node fall behind, kills the leader right after a charge, and reverts the disk of the third node.
// The former leader then has the only copy of some keys. The new leader would make it truncate its log, or send it a
// snapshot.
func TestLastCopy(t *testing.T) {
	t.Parallel()
	for _, variant := range []string{"truncation", "snapshot"} {
		t.Run(variant, func(t *testing.T) {
			t.Parallel()
			upstream := rig.NewUpstream(t)
			c := rig.StartCluster(t, func(n *harness.Node) {
				n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, upstream.URL, harness.Settings{"match": "POST /{path}"})
			})
			pay := func(n *harness.Node, path string) {
				t.Helper()
				if r, err := rig.Retry(t.Context(), func() rig.Reply { return rig.Charge(n.Gateway, path) }); err != nil || r.Status != 201 {
					t.Fatalf("charging %s: %s, %v", path, r, err)
				}
			}
			last := c.AwaitLeader()
			behind, reverted := c.Except(last)[0], c.Except(last)[1]
			pay(last, "/common")
			c.Verify(nil)
			reverted.Kill()
			c.Must(os.CopyFS(reverted.Data+".old", os.DirFS(reverted.Data)))
			c.StartNodes(reverted)
			behind.Kill()
			rig.Complete(c, "same-response", 3)
			_, err := c.Reserve(t.Context(), rig.Reservation("running", "o"))
			c.Must(err)
			lost := []string{"/twice", "/lost-1", "/lost-2", "/lost-last"}
			for _, path := range lost {
				pay(last, path)
			}
			if c.AwaitLeader() != last { // After an election on a busy machine, it must first hear of the commit.
				_, err := c.Only(last).Get(t.Context(), onced.GetRequest{ID: rig.ID("running")})
				c.Must(err)
			}
			c.Kill(last, reverted)
			c.Must(os.RemoveAll(reverted.Data))
			c.Must(os.Rename(reverted.Data+".old", reverted.Data))
			if variant == "snapshot" {
				behind.Env, reverted.Env = append(behind.Env, faults.LogBytes(1000)), append(reverted.Env, faults.LogBytes(1000))
			}
			c.StartNodes(behind, reverted)
			pay(behind, "/twice")
			rig.Complete(c, "same-response", 3)
			if variant == "snapshot" {
				compactLogs(c, behind, reverted)
			}

			for range 2 { // The report outlasts a restart.
				last.Kill()
				c.Must(last.Start())
				rig.Eventually(t, func() error {
					s, err := behind.Status(t.Context())
					if s.Health == admin.Healthy {
						return harness.Permanent(fmt.Errorf("the cluster is healthy without the keys %v", lost))
					}
					if err != nil || !strings.Contains(strings.Join(s.Problems, "\n"), last.Name+" has stopped replicating") ||
						slices.ContainsFunc(s.Members, admin.Member.Down) {
						return fmt.Errorf("the problems are %q: %w", s.Problems, err)
					}
					return nil
				})
			}
			api := "--nodes=http://" + behind.API
			status := rig.Run(t, "status", api)
			t.Log(status.Text)
			if status.Want(t, status.Code, "degraded", "has lost at least", "docs/backup.md#bring-back-lost-keys"); status.Code == 0 {
				t.Error("onced status succeeds")
			}
			pay(last, "/lost-last")
			if r := rig.Charge(last.Gateway, "/new"); r.Code() != "unavailable" || upstream.Count("/new") != 0 {
				t.Errorf("a new charge on the node with the last copy: %s", r)
			}

			file := filepath.Join(c.Dir, "lost.jsonl")
			rig.Run(t, "export", "--data-dir", last.Data, file).Want(t, 2, "another process uses the data directory")
			c.Must(last.Stop(rig.Timeout))
			rig.Run(t, "export", "--data-dir", last.Data, file).Want(t, 0, "7 in total")
			t.Log(rig.Run(t, "import", "jsonl", file, "--report-repeats", "--all-failures", "--state-file", file+".state", api).
				Want(t, 1, "4 added", "1 failed", "failed: line 5", `key "/twice"`, "may have run twice", `repeated: tenant acme, scope "", key "same-response"`, "1 of the present keys").Text)
			rig.Run(t, "status", api).Want(t, 3, last.Name+" has stopped replicating")
			rig.Run(t, "members", "remove", last.Name, "--reason", "it is down", api).Want(t, 1, "has keys that the cluster has lost")
			rig.Run(t, "members", "remove", last.Name, "--force", "--reason", "its keys are imported", api).Want(t, 0)
			c.Must(os.Rename(last.Data, last.Data+".lost"))
			last.Settings["replace"] = last.Name
			c.StartNodes(last)
			for _, n := range c.Nodes {
				for _, path := range append(lost[1:], "/common") {
					if pay(n, path); upstream.Count(path) != 1 {
						t.Errorf("%s was charged %d times", path, upstream.Count(path))
					}
				}
			}
			if r, err := c.Get(t.Context(), onced.GetRequest{ID: rig.ID("running")}); err != nil || r.State != onced.StateUnknown {
				t.Errorf("the operation that was running is %s: %v", r.State, err)
			}
			rig.Run(t, "status", api).Want(t, 0, "healthy")
		})
	}
}

// compactLogs writes until the logs of the nodes no longer have their current entries.
func compactLogs(c *rig.Cluster, list ...*harness.Node) {
	c.T.Helper()
	before, err := c.AwaitLeader().Status(c.T.Context())
	c.Must(err)
	written := 0
	rig.Eventually(c.T, func() error {
		for range 20 {
			written++
			rig.Complete(c, fmt.Sprint("filler-", written), 3)
		}
		for _, n := range list {
			if s, err := n.Status(c.T.Context()); err != nil || s.LastSnapshotIndex < before.CommitIndex+200 {
				return fmt.Errorf("the snapshot of %s is at entry %d: %w", n.Name, s.LastSnapshotIndex, err)
			}
		}
		return nil
	})
}
