//go:build linux

package e2e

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

	"github.com/onced/onced/lab/faults"
	"github.com/onced/onced/lab/nodes"
)

func newSecret(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	run(t, "secret", file).want(t, 0)
	return file
}

// TestDoctor examines a cluster in which n3 has many mistakes, and then stops one node after the other.
func TestDoctor(t *testing.T) {
	t.Parallel()
	secret, control := newSecret(t), faults.Files(filepath.Join(t.TempDir(), "n3"))
	gateway := func(match string) nodes.Settings {
		return nodes.Settings{"addr": "127.0.0.1:0", "upstream": "http://127.0.0.1:1", "tenant": "single", "routes": []nodes.Settings{{"match": match}}}
	}
	wrong := nodes.Settings{
		"gateway_secret_file": newSecret(t), "election_timeout": "500ms", "request_timeout": "9s", "max_request_bytes": "2MiB",
		"max_response_bytes": "2MiB", "tenant_rate": 5, "tenant_burst": 5, "tenant_max_keys": 5,
	}
	c := newCluster(t, 3, func(n *nodes.Node) {
		n.Settings = nodes.Settings{"cluster_secret_file": secret, "gateway": gateway("POST /pay")}
		if n.Name == "n3" {
			maps.Copy(n.Settings, wrong)
			n.Settings["gateway"], n.Settings["backup_dir"], n.Env = gateway("POST /other"), t.TempDir(), control.Env()
		}
	})
	c.must(control.SetClock(time.Hour+30*time.Second, 0))
	c.start()
	n3 := c.Nodes[2]
	c.must(unix.Prlimit(n3.PID(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 500, Max: 500}, nil))
	c.must(os.MkdirAll(filepath.Join(n3.Data, "measure.tmp", "obstacle"), 0o700))
	doctor := func(args ...string) output {
		return run(t, append([]string{"doctor", "--nodes", c.URLs()[0]}, args...)...)
	}
	o := doctor().want(t, 1, "3 of 3 APIs respond, 6 of 6 connections", "the clock of n3 is 1h0m", "s ahead of", "n3 can open only 500 files",
		"n3 cannot write to its disk", "error: gateway_secret_file", "error: gateway.routes", "not set on n1 and n2; a directory on n3")
	o.want(t, 1, "cluster_id is not set on n1, n2, and n3")
	for name := range wrong {
		o.want(t, 1, name+" differs: ")
	}
	t.Log("\n" + o.text)
	content, err := os.ReadFile(secret)
	c.must(err)
	if o := doctor("--output", "json").want(t, 1, `"cluster_secret_file":"digest `); strings.Contains(o.text, string(content[:12])) {
		t.Errorf("the output contains the secret:\n%s", o.text)
	}

	file := filepath.Join(c.dir, "n3.yaml")
	content, err = os.ReadFile(file)
	c.must(err)
	c.must(os.WriteFile(file, []byte(strings.Replace(string(content), "POST /other", "POST /pay", 1)), 0o600))
	doctor().want(t, 1, "gateway.routes differs")
	c.must(n3.Signal(syscall.SIGHUP))
	eventually(t, func() error {
		if o := doctor(); strings.Contains(o.text, "gateway.routes differs") {
			return errors.New(o.text)
		}
		return nil
	})

	n3.Kill()
	doctor().want(t, 1, "n3 is down", "n1 and n2 cannot reach n3", "fix: start the node", "15 of 15 are equal on 2 nodes")
	c.Nodes[1].Kill()
	doctor().want(t, 1, "error: protected requests are refused", "0 of 2 connections", "a sync takes")
	c.Kill()
	doctor().want(t, 1, "0 of 1 APIs respond", "connection refused")
}

// TestDoctorBeforeTheClusterForms finds out why three nodes do not form a cluster.
func TestDoctorBeforeTheClusterForms(t *testing.T) {
	t.Parallel()
	secret := newSecret(t)
	c := newCluster(t, 3, func(n *nodes.Node) { n.Settings["cluster_secret_file"] = secret })
	c.Nodes[2].Settings["cluster_secret_file"] = newSecret(t)
	c.must(c.Start())
	for _, n := range c.Nodes {
		eventually(t, func() error { return n.Get(t.Context(), "/healthz", nil) })
	}
	o := run(t, "doctor", "--nodes", strings.Join(c.URLs(), ",")).want(t, 1, "has not found its cluster", "2 of 6 connections",
		"n1 and n2 cannot reach n3", "fix: give all nodes the same cluster_secret_file", "error: cluster_secret_file differs", "2 clocks")
	t.Log("\n" + o.text)
}
