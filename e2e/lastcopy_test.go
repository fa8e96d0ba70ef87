//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/nodes"
)

// TestLastCopy lets one node fall behind, kills the leader right after a charge, and reverts the disk of the third node.
// The former leader then has the only copy of some keys. The new leader would make it truncate its log, or send it a
// snapshot.
func TestLastCopy(t *testing.T) {
	t.Parallel()
	for _, variant := range []string{"truncation", "snapshot"} {
		t.Run(variant, func(t *testing.T) {
			t.Parallel()
			upstream := newUpstream(t)
			c := startCluster(t, func(n *nodes.Node) {
				n.Settings["gateway"] = gatewaySettings(n.Gateway, upstream.URL, nodes.Settings{"match": "POST /{path}"})
			})
			pay := func(n *nodes.Node, path string) {
				t.Helper()
				if r, err := retry(t.Context(), func() reply { return charge(n.Gateway, path) }); err != nil || r.status != 201 {
					t.Fatalf("charging %s: %s, %v", path, r, err)
				}
			}
			last := c.leader()
			behind, reverted := c.Except(last)[0], c.Except(last)[1]
			pay(last, "/common")
			c.verify(nil)
			reverted.Kill()
			c.must(os.CopyFS(reverted.Data+".old", os.DirFS(reverted.Data)))
			c.start(reverted)
			behind.Kill()
			complete(c, "same-response", 3)
			_, err := c.Reserve(t.Context(), reservation("running", "o"))
			c.must(err)
			lost := []string{"/twice", "/lost-1", "/lost-2", "/lost-last"}
			for _, path := range lost {
				pay(last, path)
			}
			if c.leader() != last { // After an election on a busy machine, it must first hear of the commit.
				_, err := c.only(last).Get(t.Context(), onced.GetRequest{ID: id("running")})
				c.must(err)
			}
			c.Kill(last, reverted)
			c.must(os.RemoveAll(reverted.Data))
			c.must(os.Rename(reverted.Data+".old", reverted.Data))
			if variant == "snapshot" {
				behind.Env, reverted.Env = append(behind.Env, faults.LogBytes(1000)), append(reverted.Env, faults.LogBytes(1000))
			}
			c.start(behind, reverted)
			pay(behind, "/twice")
			complete(c, "same-response", 3)
			if variant == "snapshot" {
				compactLogs(c, behind, reverted)
			}

			for range 2 { // The report outlasts a restart.
				last.Kill()
				c.must(last.Start())
				eventually(t, func() error {
					s, err := behind.Status(t.Context())
					if s.Health == onced.Healthy {
						return nodes.Permanent(fmt.Errorf("the cluster is healthy without the keys %v", lost))
					}
					if err != nil || !strings.Contains(strings.Join(s.Problems, "\n"), last.Name+" has stopped replicating") ||
						slices.ContainsFunc(s.Members, onced.Member.Down) {
						return fmt.Errorf("the problems are %q: %w", s.Problems, err)
					}
					return nil
				})
			}
			api := "--nodes=http://" + behind.API
			status := run(t, "status", api)
			t.Log(status.text)
			if status.want(t, status.code, "degraded", "has lost at least", "docs/backup.md#bring-back-lost-keys"); status.code == 0 {
				t.Error("onced status succeeds")
			}
			pay(last, "/lost-last")
			if r := charge(last.Gateway, "/new"); r.code() != "unavailable" || upstream.count("/new") != 0 {
				t.Errorf("a new charge on the node with the last copy: %s", r)
			}

			file := filepath.Join(c.dir, "lost.jsonl")
			run(t, "export", "--data-dir", last.Data, file).want(t, 2, "another process uses the data directory")
			c.must(last.Stop(timeout))
			run(t, "export", "--data-dir", last.Data, file).want(t, 0, "7 in total")
			t.Log(run(t, "import", "jsonl", file, "--report-repeats", "--all-failures", "--state-file", file+".state", api).
				want(t, 1, "4 added", "1 failed", "failed: line 5", `key "/twice"`, "may have run twice", `repeated: tenant acme, scope "", key "same-response"`, "1 of the present keys").text)
			run(t, "status", api).want(t, 3, last.Name+" has stopped replicating")
			run(t, "members", "remove", last.Name, "--reason", "it is down", api).want(t, 1, "has keys that the cluster has lost")
			run(t, "members", "remove", last.Name, "--force", "--reason", "its keys are imported", api).want(t, 0)
			c.must(os.Rename(last.Data, last.Data+".lost"))
			last.Settings["replace"] = last.Name
			c.start(last)
			for _, n := range c.Nodes {
				for _, path := range append(lost[1:], "/common") {
					if pay(n, path); upstream.count(path) != 1 {
						t.Errorf("%s was charged %d times", path, upstream.count(path))
					}
				}
			}
			if r, err := c.Get(t.Context(), onced.GetRequest{ID: id("running")}); err != nil || r.State != onced.StateUnknown {
				t.Errorf("the operation that was running is %s: %v", r.State, err)
			}
			run(t, "status", api).want(t, 0, "healthy")
		})
	}
}

// compactLogs writes until the logs of the nodes no longer have their current entries.
func compactLogs(c *cluster, list ...*nodes.Node) {
	c.t.Helper()
	before, err := c.leader().Status(c.t.Context())
	c.must(err)
	written := 0
	eventually(c.t, func() error {
		for range 20 {
			written++
			complete(c, fmt.Sprint("filler-", written), 3)
		}
		for _, n := range list {
			if s, err := n.Status(c.t.Context()); err != nil || s.LastSnapshotIndex < before.CommitIndex+200 {
				return fmt.Errorf("the snapshot of %s is at entry %d: %w", n.Name, s.LastSnapshotIndex, err)
			}
		}
		return nil
	})
}
