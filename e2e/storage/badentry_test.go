//go:build e2e && linux

package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/lab/testenv"
)

// TestBadEntry stops an encrypted cluster under load with a panic, and follows the manual.
func TestBadEntry(t *testing.T) {
	t.Parallel()
	if os.Getenv("ONCED_E2E_BINARY") != "" {
		testenv.NotInThisRun(t, "this binary has no planted panic")
	}
	keyFile := filepath.Join(t.TempDir(), "key")
	rig.Run(t, "secret", keyFile).Want(t, 0)
	c := rig.StartCluster(t, func(n *harness.Node) { n.Settings["encryption_key_file"] = keyFile })
	status, err := c.AwaitLeader().Status(t.Context())
	c.Must(err)
	records := writeUntilPanic(c)
	index := awaitBadEntry(c)

	offline := func(n *harness.Node, args ...string) rig.Output {
		return rig.Run(t, append(args, "--data-dir", n.Data, "--encryption-key-file", keyFile)...)
	}
	first := c.Nodes[1]
	recoverFirst := func(args ...string) rig.Output {
		return offline(first, append([]string{"recover", "--node-id", first.Name, "--yes", status.ClusterID}, args...)...)
	}
	for _, wrong := range []string{"0", "5", "99999999", "x"} {
		recoverFirst("--before", wrong).Want(t, 2, "--before")
	}
	recoverFirst().Want(t, 1, "entry "+index+" cannot be applied", "fsm.Apply")
	for _, n := range c.Nodes {
		export := offline(n, "export", "-").Want(t, 0, "the export leaves out the last log entries")
		for _, r := range records {
			export.Want(t, 0, fmt.Sprintf(`"key":%q,"state":"completed"`, r.Key))
		}
	}
	recoverFirst("--before", index).Want(t, 0, "DISCARDED", `reserve: tenant "acme", scope "", key "planted-panic"`, "Created")

	c.StartNodes(first)
	for _, n := range c.Except(first) {
		c.Must(os.Rename(n.Data, n.Data+".old"))
		n.Settings["replace"] = n.Name
		c.StartNodes(n)
	}
	k := c.Client(c.URLs(), 0)
	c.Keeper = k
	for _, want := range records {
		got, err := c.Reserve(t.Context(), rig.Reservation(want.Key, ""))
		if err != nil || !got.Replayed || !got.Record.Response.Equal(want.Response) {
			t.Fatalf("%s was not replayed: %v", want.Key, err)
		}
	}
	c.Verify(append(records, rig.Complete(c, "after", 0)))
	if routes, err := k.ListRoutes(t.Context()); err != nil || routes.Gap.Cause != routelist.GapRecover {
		t.Errorf("got %+v, %v; want a gap", routes, err)
	}
}

// writeUntilPanic returns the records that the leader has acknowledged before it stopped.
func writeUntilPanic(c *rig.Cluster) []rig.Written {
	leader := c.AwaitLeader()
	c.Keeper = c.Only(leader)
	w := c.Write("before")
	w.Wait(20)
	if _, err := c.Reserve(c.T.Context(), rig.Reservation(rig.PanicKey, "o")); err == nil {
		c.T.Fatal("the reserve has succeeded")
	}
	w.Cancel()
	<-w.Done
	rig.WantExit(c.T, &leader.Process, 1, "a planted bug", "docs/backup.md#an-entry-cannot-be-applied")
	return w.Acknowledged()
}

// awaitBadEntry restarts nodes until each has named the same entry. It stops them, and returns the entry's index.
func awaitBadEntry(c *rig.Cluster) (index string) {
	message := regexp.MustCompile(`(?s)stack.*fsm\.Apply.*entry (\d+) cannot be applied`)
	rig.Eventually(c.T, func() (waiting error) {
		for _, n := range c.Nodes {
			switch named := message.FindStringSubmatch(n.LogTail(100_000)); {
			case named == nil:
				waiting = fmt.Errorf("%s has named no entry", n.Name)
			case index != "" && index != named[1]:
				c.T.Fatalf("the nodes name the entries %s and %s", index, named[1])
			default:
				index = named[1]
			}
			if !n.Running() {
				c.Must(n.Start())
			}
		}
		return waiting
	})
	c.Kill()
	return index
}
