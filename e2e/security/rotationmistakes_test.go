//go:build e2e && linux

package security

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// secretCluster has gateways whose accounts depend on the cluster's secret, and one paid order.
type secretCluster struct {
	*rig.Cluster
	service  *rig.Upstream
	file     string // the operator's copy of the secret
	original string
}

func startSecretCluster(t *testing.T) *secretCluster {
	dir := t.TempDir()
	s := &secretCluster{service: rig.NewUpstream(t), file: filepath.Join(dir, "secret")}
	s.original = "\ufeff# production\r\n7d1e04b9c2a85f36\r\n90cb5a7e13f8d642\r\n" // two lines, as an editor on Windows saves them
	s.Cluster = rig.NewCluster(t, 3, s.configure)
	s.Save(s.file, s.original)
	s.StartNodes()
	s.wantPaid(s.Nodes...)
	return s
}

func (s *secretCluster) configure(n *harness.Node) {
	block := rig.GatewaySettings(n.Gateway, s.service.URL, harness.Settings{"match": "POST /orders/{order}/pay", "labels": harness.Settings{"order": "path:order"}, "once_per": oncePerOrder})
	block["account"] = "authorization"
	n.Settings["gateway"], n.Settings["cluster_secret_file"] = block, n.Data+".secret"
	_ = os.WriteFile(n.Data+".secret", []byte(s.original), 0o600) // Without it, the node does not start.
}

func (s *secretCluster) pay(n *harness.Node, key string) rig.Reply {
	return postAs(rig.GatewayClient, "http://"+n.Gateway+"/orders/1/pay", key, "customer")
}

// wantPaid pays the order at each node, with its key and with another one.
func (s *secretCluster) wantPaid(list ...*harness.Node) {
	s.T.Helper()
	for _, n := range list {
		rig.Eventually(s.T, func() error {
			if r := s.pay(n, "first"); r.Status != http.StatusCreated {
				return fmt.Errorf("%s: %s", n.Name, r)
			}
			if r := s.pay(n, "second"); r.Code() != "guard_already_done" {
				return fmt.Errorf("%s, with another key: %s", n.Name, r)
			}
			return nil
		})
	}
	if n := s.service.Count("/orders/1/pay"); n != 1 {
		s.T.Fatalf("the order was charged %d times", n)
	}
}

func (s *secretCluster) reload(content string, list ...*harness.Node) {
	for _, n := range list {
		s.Save(n.Data+".secret", content)
		s.Must(n.Signal(syscall.SIGHUP))
	}
}

func (s *secretCluster) command(args ...string) rig.Output {
	return rig.Run(s.T, append(args, "--nodes", strings.Join(s.URLs(), ","))...)
}

func (s *secretCluster) awaitStatus(code int, texts ...string) {
	s.T.Helper()
	rig.Eventually(s.T, func() error {
		o := s.command("status")
		for _, text := range texts {
			if o.Code != code || !strings.Contains(o.Text, text) {
				return fmt.Errorf("want the exit code %d and %q, got %d:\n%s", code, text, o.Code, o.Text)
			}
		}
		return nil
	})
}

// TestRotationMistakes overwrites the secret's file, and skips a step.
func TestRotationMistakes(t *testing.T) {
	t.Parallel()
	const unrelated = "e07d48a2c95b6f13d8a4710cb3f95e62\n"
	s := startSecretCluster(t)
	n1 := s.Nodes[0]

	s.reload(unrelated, s.Nodes...)
	s.awaitStatus(3, "n1 could not reload its cluster secret", "n2 could not", "n3 could not", "all nodes accept only")
	rig.Output{Text: n1.LogTail(20), Code: 0}.Want(t, 0, "no longer has the secret that the gateway uses")
	s.wantPaid(s.Nodes...)

	n1.Kill()
	s.Must(n1.Start())
	s.awaitStatus(3, "and n1 cannot connect, because their cluster secrets or authorities differ", "restart no other node")
	s.wantPaid(s.Except(n1)...)

	s.Kill()
	s.StartNodes()
	for _, n := range s.Nodes {
		for _, key := range []string{"first", "second"} {
			if r := s.pay(n, key); r.Status != http.StatusServiceUnavailable {
				t.Errorf("%s, after a restart with another secret: %s", n.Name, r)
			}
		}
		s.Save(n.Data+".secret", s.original)
	}
	s.awaitStatus(3, "the secret")
	s.Kill()
	s.StartNodes()
	s.wantPaid(s.Nodes...)

	rig.Run(t, "secret", "--add-new", s.file).Want(t, 0)
	both := s.Read(s.file)
	rig.Run(t, "secret", "--add-new", s.file).Want(t, 0, "was not changed")
	s.reload(both, n1)
	rig.Eventually(t, func() error {
		if o := s.command("doctor"); !strings.Contains(o.Text, "the rotation of the cluster secret is unfinished: n1 uses ") {
			return fmt.Errorf("doctor: %s", o.Text)
		}
		return nil
	})
	s.command("secret", "--remove-old", s.file).Want(t, 1, "is not confirmed for n2 and n3")
	if s.Read(s.file) != both {
		t.Fatal("a refused command has changed the file")
	}

	rig.Run(t, "secret", "--remove-old", "--force", s.file).Want(t, 0)
	s.reload(s.Read(s.file), n1)
	s.awaitStatus(3, "n1 could not reload its cluster secret", "copy the same cluster_secret_file to all nodes")
	rig.Output{Text: n1.LogTail(20), Code: 0}.Want(t, 0, "would cut this node off from n2 and n3")
	s.wantPaid(s.Nodes...)
}

// TestRotationOutlastsNodes replays a key from before two rotations after a restart of all nodes, on a node that joins later, and
// after the restore of a backup from before.
func TestRotationOutlastsNodes(t *testing.T) {
	t.Parallel()
	s := startSecretCluster(t)
	backup := filepath.Join(s.Dir, "backup")
	s.command("backup", backup).Want(t, 0)
	var secrets []string
	for range 2 {
		id := secretID.FindString(rig.Run(t, "secret", "--add-new", s.file).Want(t, 0).Text)
		s.reload(s.Read(s.file), s.Nodes...)
		s.awaitStatus(0, "all nodes use "+id, "onced secret --remove-old")
		s.command("secret", "--remove-old", s.file).Want(t, 0)
		s.reload(s.Read(s.file), s.Nodes...)
		s.awaitStatus(0, "all nodes accept only "+id)
		secrets = append(secrets, longSecret.FindString(s.Read(s.file)))
	}
	s.original = s.Read(s.file) // for new nodes

	s.Kill()
	s.StartNodes()
	joined, err := s.Add(s.Nodes[0])
	s.Must(err)
	s.StartNodes(joined)
	s.wantPaid(s.Nodes...)
	s.Kill()

	restored := rig.NewCluster(t, 1, s.configure)
	rig.Run(t, "restore", "--data-dir", restored.Nodes[0].Data, "--node-id", "n1", backup).Want(t, 0)
	restored.StartNodes()
	s.wantPaid(restored.Nodes[0])

	secrets = append(secrets, "7d1e04b9c2a85f36")
	s.Must(filepath.WalkDir(s.Dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasSuffix(path, ".secret") {
			return err
		}
		for _, secret := range secrets {
			if strings.Contains(s.Read(path), secret) {
				t.Errorf("%s contains a secret", path)
			}
		}
		return nil
	}))
}
