//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

const panicKey = "planted-panic"

// plantPanic returns an overlay with which the state machine panics when it writes panicKey.
func plantPanic(dir string) (map[string]string, error) {
	const write = "r.Tx.PutRow(id, old, row)"
	file, err := filepath.Abs("../cluster/applier.go")
	if err != nil {
		return nil, err
	}
	source, err := os.ReadFile(file)
	before, after, found := strings.Cut(string(source), write)
	if !found {
		return nil, errors.Join(err, fmt.Errorf("%s does not contain %s", file, write))
	}
	planted := filepath.Join(dir, "applier.go")
	source = fmt.Appendf(nil, `%s%s; if id.Key == %q { panic("a planted bug") }%s`, before, write, panicKey, after)
	return map[string]string{file: planted}, os.WriteFile(planted, source, 0o600)
}

// TestBadEntry stops an encrypted cluster under load with a panic, and follows the manual.
func TestBadEntry(t *testing.T) {
	t.Parallel()
	if os.Getenv("ONCED_E2E_BINARY") != "" {
		testenv.NotInThisRun(t, "this binary has no planted panic")
	}
	keyFile := filepath.Join(t.TempDir(), "key")
	run(t, "secret", keyFile).want(t, 0)
	c := startCluster(t, func(n *nodes.Node) { n.Settings["encryption_key_file"] = keyFile })
	status, err := c.leader().Status(t.Context())
	c.must(err)
	records := writeUntilPanic(c)
	index := awaitBadEntry(c)

	offline := func(n *nodes.Node, args ...string) output {
		return run(t, append(args, "--data-dir", n.Data, "--encryption-key-file", keyFile)...)
	}
	first := c.Nodes[1]
	recoverFirst := func(args ...string) output {
		return offline(first, append([]string{"recover", "--node-id", first.Name, "--yes", status.ClusterID}, args...)...)
	}
	for _, wrong := range []string{"0", "5", "99999999", "x"} {
		recoverFirst("--before", wrong).want(t, 2, "--before")
	}
	recoverFirst().want(t, 1, "entry "+index+" cannot be applied", "fsm.Apply")
	for _, n := range c.Nodes {
		export := offline(n, "export", "-").want(t, 0, "the export leaves out the last log entries")
		for _, r := range records {
			export.want(t, 0, fmt.Sprintf(`"key":%q,"state":"completed"`, r.key))
		}
	}
	recoverFirst("--before", index).want(t, 0, "DISCARDED", `reserve: tenant "acme", scope "", key "planted-panic"`, "Created")

	c.start(first)
	for _, n := range c.Except(first) {
		c.must(os.Rename(n.Data, n.Data+".old"))
		n.Settings["replace"] = n.Name
		c.start(n)
	}
	k := c.client(c.URLs(), 0)
	c.Keeper = k
	for _, want := range records {
		got, err := c.Reserve(t.Context(), reservation(want.key, ""))
		if err != nil || !got.Replayed || !got.Record.Response.Equal(want.response) {
			t.Fatalf("%s was not replayed: %v", want.key, err)
		}
	}
	c.verify(append(records, complete(c, "after", 0)))
	if routes, err := k.ListRoutes(t.Context()); err != nil || routes.Gap.Cause != onced.GapRecover {
		t.Errorf("got %+v, %v; want a gap", routes, err)
	}
}

// writeUntilPanic returns the records that the leader has acknowledged before it stopped.
func writeUntilPanic(c *cluster) []written {
	leader := c.leader()
	c.Keeper = c.only(leader)
	w := c.write("before")
	w.wait(20)
	if _, err := c.Reserve(c.t.Context(), reservation(panicKey, "o")); err == nil {
		c.t.Fatal("the reserve has succeeded")
	}
	w.cancel()
	<-w.done
	wantExit(c.t, &leader.Process, 1, "a planted bug", "docs/backup.md#an-entry-cannot-be-applied")
	return w.acknowledged()
}

// awaitBadEntry restarts nodes until each has named the same entry. It stops them, and returns the entry's index.
func awaitBadEntry(c *cluster) (index string) {
	message := regexp.MustCompile(`(?s)stack.*fsm\.Apply.*entry (\d+) cannot be applied`)
	eventually(c.t, func() (waiting error) {
		for _, n := range c.Nodes {
			switch named := message.FindStringSubmatch(n.LogTail(100_000)); {
			case named == nil:
				waiting = fmt.Errorf("%s has named no entry", n.Name)
			case index != "" && index != named[1]:
				c.t.Fatalf("the nodes name the entries %s and %s", index, named[1])
			default:
				index = named[1]
			}
			if !n.Running() {
				c.must(n.Start())
			}
		}
		return waiting
	})
	c.Kill()
	return index
}
