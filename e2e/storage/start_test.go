//go:build e2e && linux

package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestRefusedStart starts a member with a wrong data directory or secret. The member exits or
// waits, and does not disturb the cluster.
func TestRefusedStart(t *testing.T) {
	t.Parallel()
	secret := func(n *harness.Node, text string) {
		file := n.Data + ".secret"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		n.Settings["cluster_secret_file"] = file
	}
	const right, wrong = "5c1f0b6e9d3a4782b1e6c09f7a2d8354", "e07d48a2c95b6f13d8a4710cb3f95e62"
	c := rig.StartCluster(t, func(n *harness.Node) { secret(n, right) })
	kept := rig.Complete(c, "kept", 2)
	n := c.Nodes[2]

	var addrs [2]string
	for i := range addrs {
		var err error
		addrs[i], err = harness.FreeAddr()
		c.Must(err)
	}
	second := &harness.Process{Args: n.Args, Env: []string{"ONCED_HTTP_ADDR=" + addrs[0], "ONCED_CLUSTER_ADDR=" + addrs[1]}, Log: filepath.Join(c.Dir, "second.log")}
	c.Must(second.Start())
	rig.WantExit(t, second, 1, "another process uses the data directory")

	n.Kill()
	data := n.Data
	n.Data += "-wiped"
	c.Must(n.Start())
	rig.WantExit(t, &n.Process, 2, "wiped", "--replace")
	n.Data = data

	secret(n, wrong)
	c.Must(n.Start())
	rig.Eventually(t, func() error {
		if !strings.Contains(n.LogTail(50), "secret") {
			return onced.Problemf(onced.CodeUnavailable, "the log does not mention the secret:\n%s", n.LogTail(5))
		}
		return nil
	})
	if n.Get(t.Context(), "/readyz", nil) == nil {
		t.Error("a node with a wrong secret is ready")
	}
	w := c.Write("undisturbed")
	w.Wait(20)
	w.Stop()
	n.Kill()
	secret(n, right)
	c.StartNodes(n)
	c.Verify(append(w.Acknowledged(), kept))
}
