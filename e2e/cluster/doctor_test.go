//go:build e2e && linux

package cluster

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/faults"
)

// TestDoctor examines a cluster in which n3 has many mistakes, and then stops one node after the other.
func TestDoctor(t *testing.T) {
	t.Parallel()
	secret, control := rig.NewSecret(t), faults.Files(filepath.Join(t.TempDir(), "n3"))
	gateway := func(match string) harness.Settings {
		return harness.Settings{"addr": "127.0.0.1:0", "upstream": "http://127.0.0.1:1", "account": "single", "routes": []harness.Settings{{"match": match}}}
	}
	wrong := harness.Settings{
		"gateway_secret_file": rig.NewSecret(t), "election_timeout": "500ms", "request_timeout": "9s", "max_request_bytes": "2MiB",
		"max_response_bytes": "2MiB", "tenant_rate": 5, "tenant_burst": 5, "tenant_max_keys": 5,
	}
	c := rig.NewCluster(t, 3, func(n *harness.Node) {
		n.Settings = harness.Settings{"cluster_secret_file": secret, "gateway": gateway("POST /pay")}
		if n.Name == "n3" {
			maps.Copy(n.Settings, wrong)
			n.Settings["gateway"], n.Settings["backup_dir"], n.Env = gateway("POST /other"), t.TempDir(), control.Env()
		}
	})
	c.Must(control.SetClock(time.Hour+30*time.Second, 0))
	c.StartNodes()
	n3 := c.Nodes[2]
	c.Must(unix.Prlimit(n3.PID(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 500, Max: 500}, nil))
	c.Must(os.MkdirAll(filepath.Join(n3.Data, "measure.tmp", "obstacle"), 0o700))
	doctor := func(args ...string) rig.Output {
		return rig.Run(t, append([]string{"doctor", "--nodes", c.URLs()[0]}, args...)...)
	}
	o := doctor().Want(t, 1, "3 of 3 APIs respond, 6 of 6 connections", "the clock of n3 is 1h0m", "s ahead of", "n3 can open only 500 files",
		"n3 cannot write to its disk", "error: gateway_secret_file", "error: gateway.routes", "not set on n1 and n2; a directory on n3")
	o.Want(t, 1, "cluster_id is not set on n1, n2, and n3")
	for name := range wrong {
		o.Want(t, 1, name+" differs: ")
	}
	t.Log("\n" + o.Text)
	content, err := os.ReadFile(secret)
	c.Must(err)
	if o := doctor("--output", "json").Want(t, 1, `"cluster_secret_file":"digest `); strings.Contains(o.Text, string(content[:12])) {
		t.Errorf("the output contains the secret:\n%s", o.Text)
	}

	file := filepath.Join(c.Dir, "n3.yaml")
	content, err = os.ReadFile(file)
	c.Must(err)
	c.Must(os.WriteFile(file, []byte(strings.Replace(string(content), "POST /other", "POST /pay", 1)), 0o600))
	doctor().Want(t, 1, "gateway.routes differs")
	c.Must(n3.Signal(syscall.SIGHUP))
	rig.Eventually(t, func() error {
		if o := doctor(); strings.Contains(o.Text, "gateway.routes differs") {
			return errors.New(o.Text)
		}
		return nil
	})

	n3.Kill()
	doctor().Want(t, 1, "n3 is down", "n1 and n2 cannot reach n3", "fix: start the node", "15 of 15 are equal on 2 nodes")
	c.Nodes[1].Kill()
	doctor().Want(t, 1, "error: protected requests are refused", "0 of 2 connections", "a sync takes")
	c.Kill()
	doctor().Want(t, 1, "0 of 1 APIs respond", "connection refused")
}

// TestDoctorBeforeTheClusterForms finds out why three nodes do not form a cluster.
func TestDoctorBeforeTheClusterForms(t *testing.T) {
	t.Parallel()
	secret := rig.NewSecret(t)
	c := rig.NewCluster(t, 3, func(n *harness.Node) { n.Settings["cluster_secret_file"] = secret })
	c.Nodes[2].Settings["cluster_secret_file"] = rig.NewSecret(t)
	c.Must(c.Start())
	for _, n := range c.Nodes {
		rig.Eventually(t, func() error { return n.Get(t.Context(), "/healthz", nil) })
	}
	o := rig.Run(t, "doctor", "--nodes", strings.Join(c.URLs(), ",")).Want(t, 1, "has not found its cluster", "2 of 6 connections",
		"n1 and n2 cannot reach n3", "fix: give all nodes the same cluster_secret_file", "error: cluster_secret_file differs", "2 clocks")
	t.Log("\n" + o.Text)
}
