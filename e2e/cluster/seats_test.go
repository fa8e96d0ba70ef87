//go:build e2e && linux

package cluster

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// seats is a cluster with gateways, whose nodes are copied and moved. It has charged for /pay/first.
type seats struct {
	*rig.Cluster
	service *rig.Upstream
	binary  string
	id      string
}

func startSeats(t *testing.T, count int) *seats {
	t.Helper()
	s := &seats{service: rig.NewUpstream(t), binary: rig.Binary}
	s.Cluster = rig.NewCluster(t, count, func(n *harness.Node) {
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, s.service.URL, harness.Settings{"match": "POST /pay/{id}"})
	})
	if os.Getenv("ONCED_BINARY") != "" {
		var err error
		s.binary, err = testenv.Binary(s.Dir)
		s.Must(err)
	}
	s.start(s.Nodes...)
	s.pay(s.Nodes[0], "first")
	status, err := s.Nodes[0].Status(t.Context())
	s.Must(err)
	s.id = status.ClusterID
	return s
}

// write writes the settings of a node, and returns their path.
func (s *seats) write(n *harness.Node) string {
	all := harness.Settings{"node_id": n.Name, "data_dir": n.Data, "http_addr": n.API, "cluster_addr": n.Peer, "no_auth": true}
	if members := s.members(); n.Join != "" {
		all["join"] = n.Join
	} else if len(members) > 1 && n.Settings["alone"] == nil {
		var peers []string
		for _, m := range members {
			if m.Name == n.Name {
				peers = append(peers, m.Name+"="+advertised(n))
			} else {
				peers = append(peers, m.Name+"="+m.Peer)
			}
		}
		all["peers"] = strings.Join(peers, ",")
	}
	all["gateway"], all["cluster_advertise"] = n.Settings["gateway"], advertised(n)
	text, err := yaml.Marshal(all)
	s.Must(err)
	s.Must(os.WriteFile(n.Data+".yaml", text, 0o600))
	return n.Data + ".yaml"
}

func advertised(n *harness.Node) string {
	if addr, ok := n.Settings["cluster_advertise"].(string); ok {
		return addr
	}
	return n.Peer
}

// members returns the nodes in peers.
func (s *seats) members() (list []*harness.Node) {
	for _, n := range s.Nodes {
		if filepath.Base(n.Data) == n.Name && n.Join == "" {
			list = append(list, n)
		}
	}
	return list
}

func (s *seats) launch(list ...*harness.Node) {
	for _, n := range list {
		n.Args = []string{s.binary, "serve", "--config", s.write(n)}
		s.Must(n.Process.Start())
	}
}

func (s *seats) start(list ...*harness.Node) {
	s.T.Helper()
	s.launch(list...)
	for _, n := range list {
		rig.Eventually(s.T, func() error {
			if !n.Running() {
				return harness.Permanent(errors.New(n.LogTail(1)))
			}
			return n.Get(s.T.Context(), "/readyz", nil)
		})
	}
}

func (s *seats) command(args ...string) rig.Output {
	p := &harness.Process{Args: append([]string{s.binary}, args...), Log: filepath.Join(s.T.TempDir(), "log")}
	s.Must(p.Start())
	code := p.ExitCode()
	return rig.Output{Text: p.LogTail(100), Code: code}
}

func (s *seats) move(n *harness.Node) rig.Output { return s.command("move", "--config", s.write(n)) }

func (s *seats) freeAddr() string {
	addr, err := harness.FreeAddr()
	s.Must(err)
	return addr
}

// clone returns a node with other ports and a copy of the data directory of n, which must be stopped.
func (s *seats) clone(n *harness.Node) *harness.Node {
	c, err := s.Add(n)
	s.Must(err)
	c.Name, c.Join = n.Name, ""
	s.Must(os.CopyFS(c.Data, os.DirFS(n.Data)))
	return c
}

// pay sends a payment until it is accepted, and checks that the service has executed it once.
func (s *seats) pay(n *harness.Node, key string) {
	s.T.Helper()
	rig.Eventually(s.T, func() error {
		if r := rig.Charge(n.Gateway, "/pay/"+key); r.Status != http.StatusCreated {
			return errors.New(r.String())
		}
		return nil
	})
	if got := s.service.Count("/pay/" + key); got != 1 {
		s.T.Fatalf("the service has executed %s %d times", key, got)
	}
}

// waitStatus waits until onced status prints all texts.
func (s *seats) waitStatus(flag string, texts ...string) (o rig.Output) {
	s.T.Helper()
	rig.Eventually(s.T, func() error {
		o = s.command("status", flag)
		for _, text := range texts {
			if !strings.Contains(o.Text, text) {
				return fmt.Errorf("the status does not contain %q:\n%s", text, o.Text)
			}
		}
		return nil
	})
	return o
}

// waitMoved waits until the cluster is healthy and has stored the nodes' addresses, and then pays.
func (s *seats) waitMoved(key string, list ...*harness.Node) {
	s.T.Helper()
	texts := []string{"healthy\n", s.id}
	for _, n := range list {
		texts = append(texts, " "+n.Peer+" ")
	}
	s.waitStatus(rig.NodesFlag(list...), texts...)
	for _, n := range list {
		s.pay(n, "first")
		s.pay(n, key)
	}
}

func TestClonedSingleNode(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 1)
	n := s.Nodes[0]
	s.Kill(n)
	clone := s.clone(n)
	s.start(n)
	s.pay(n, "second")

	clone.Join = n.Peer
	s.launch(clone)
	rig.Eventually(t, func() error {
		if clone.Running() && rig.Charge(clone.Gateway, "/pay/second").Status != http.StatusCreated {
			return errors.New("the clone neither ends nor serves")
		}
		return nil
	})
	s.pay(n, "second")
	rig.WantExit(t, &clone.Process, 2, "remove --join", "move this directory aside")

	clone.Join = ""
	s.launch(clone)
	s.waitStatus(rig.NodesFlag(n), "degraded: two processes run as n1", "the one at "+clone.Peer)
	s.Kill(n, clone)
	s.launch(clone) // It remembers that it is a copy.
	rig.Eventually(t, func() error {
		if m, err := clone.Metrics(t.Context()); err != nil || m[`onced_finding{kind="copied_node"}`] != 1 {
			return errors.Join(err, errors.New("the clone does not report that it is a copy"))
		}
		return nil
	})
	if clone.Get(t.Context(), "/readyz", nil) == nil {
		t.Error("the clone is ready")
	}
	s.Kill(clone)

	// The original needs no consent for a new address, and is still the founder there.
	n.Peer = s.freeAddr()
	s.start(n)
	s.waitMoved("second", n)
	s.Kill(n)
	n.Join = s.freeAddr()
	s.launch(n)
	rig.WantExit(t, &n.Process, 2, "remove --join")
}

// TestStatusFindsClonedSingleNode starts the clone while the original is down, so that the clone passes for a node that has moved.
func TestStatusFindsClonedSingleNode(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 1)
	n := s.Nodes[0]
	s.command("status", rig.NodesFlag(n)+",http://"+strings.Replace(n.API, "127.0.0.1", "localhost", 1)).Want(t, 0, "healthy")
	s.Kill(n)
	clone := s.clone(n)
	s.start(clone)
	s.start(n)
	s.command("status", rig.NodesFlag(n, clone)).Want(t, 3, "are different processes that both run as n1")
	s.command("doctor", rig.NodesFlag(n, clone)).Want(t, 1, "are different processes")
	s.command("members", "list", rig.NodesFlag(n, clone)).Want(t, 2, "are different processes")
	s.pay(n, "first")
}

func TestJoinStaysInSettings(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 1)
	first := s.Nodes[0]
	second, err := s.Add(first)
	s.Must(err)
	s.start(second)
	s.command("members", "remove", rig.NodesFlag(second), "n1").Want(t, 0)
	s.pay(second, "second")
	s.Kill()
	s.start(second)
	s.pay(second, "first")

	s.Kill(second)
	s.command("recover", "--data-dir", second.Data, "--node-id", "n2", "--cluster-advertise", second.Peer, "--yes", s.id).Want(t, 0)
	s.start(second)
	s.pay(second, "second")
}

func TestClonedMember(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 3)
	n1, n2, n3 := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	all := rig.NodesFlag(n1, n2, n3)
	s.Kill(n3)
	elsewhere, sameAddr := s.clone(n3), s.clone(n3)
	sameAddr.Settings["cluster_advertise"] = n3.Peer
	s.start(n3)
	s.pay(n3, "second")
	s.waitStatus(all, "healthy\n")
	for _, n := range []*harness.Node{n1, n2, n3} {
		if strings.Contains(n.LogTail(10000), string(admin.FindingCopiedNode)) {
			t.Errorf("%s has taken a restart for a copy", n.Name)
		}
	}

	s.move(elsewhere).Want(t, 2, "n3 is still running at "+n3.Peer)
	s.Must(n3.Signal(syscall.SIGSTOP))
	s.move(elsewhere).Want(t, 2, "may be paused")
	s.Must(n3.Signal(syscall.SIGCONT))

	s.launch(sameAddr)
	s.waitStatus(all, "two processes run as n3, and both advertise "+n3.Peer)
	s.Kill(sameAddr)
	s.launch(elsewhere)
	s.waitStatus(rig.NodesFlag(elsewhere), "the one at "+elsewhere.Peer+" uses a copy")
	s.Kill(elsewhere)
	s.pay(n1, "second")
}

// TestCloneTakesNoSeat starts a clone whose log is longer than that of the only running member. If they made a majority,
// the cluster would lose the keys that the original has stored since.
func TestCloneTakesNoSeat(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 3)
	n1, n2, n3 := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	s.Kill(n1)
	s.pay(n3, "second")
	s.Kill(n3)
	clone := s.clone(n3)
	s.start(n3)
	s.pay(n3, "third")
	s.Kill(n2, n3)

	s.launch(n1, clone)
	rig.Eventually(t, func() error {
		if clone.Get(t.Context(), "/readyz", nil) == nil {
			s.pay(clone, "third")
			return harness.Permanent(errors.New("the clone has taken the seat"))
		}
		if n1.Get(t.Context(), "/healthz", nil) != nil || strings.Count(clone.LogTail(10000), "entering candidate state") < 4 {
			return errors.New("the clone has not lost three elections yet")
		}
		return nil
	})
	s.start(n3)
	s.pay(n1, "third")
}

func TestMoveAllNodes(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 3)
	all := s.Nodes
	s.Kill()
	old := all[0].Peer
	for _, n := range all {
		n.Peer = s.freeAddr()
	}
	s.launch(all...)
	o := s.waitStatus(rig.NodesFlag(all...), "NO MAJORITY", "n1 runs at "+all[0].Peer+", but the cluster has it at "+old, "onced move")
	if strings.Contains(o.Text, "recover") {
		t.Errorf("the status suggests a recovery:\n%s", o.Text)
	}
	s.move(all[0]).Want(t, 2, "stop that process first")
	moveAll := func() {
		for _, n := range all {
			s.move(n).Want(t, 0, n.Name+" moves from")
		}
	}
	s.Kill()
	moveAll()
	s.start(all[:2]...) // They crash in the middle of the move.
	s.Kill()
	s.start(all...)
	s.waitMoved("second", all...)

	s.Kill()
	all[0].Peer, all[1].Peer, all[2].Peer = all[1].Peer, all[2].Peer, all[0].Peer
	moveAll()
	s.start(all...)
	s.waitMoved("third", all...)
}

func TestMoveLeader(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 3)
	all, n := s.Nodes, s.AwaitLeader()
	others := s.Except(n)
	s.Kill(n)
	leftBehind, old := s.clone(n), n.Peer
	n.Peer, leftBehind.Peer = s.freeAddr(), old
	s.move(n).Want(t, 0, "moves from "+old+" to "+n.Peer)

	// The consent is for one address only.
	copied := s.clone(n)
	s.launch(copied)
	s.waitStatus(rig.NodesFlag(others...), n.Name+" runs at "+copied.Peer+", but the cluster has it at "+old)
	s.Kill(copied)

	s.start(n) // The other nodes still have the old address in their peers.
	s.waitMoved("second", all...)

	// The old machine comes back while the node is down.
	s.Kill(n)
	s.launch(leftBehind)
	s.waitStatus(rig.NodesFlag(leftBehind), "its data directory is a copy: the node has run at "+n.Peer)
	s.start(n)
	s.pay(n, "second")
}

// TestAdvertiseAnotherName changes the address of a member to another name for the same port.
func TestAdvertiseAnotherName(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 3)
	n := s.Nodes[2]
	s.Kill(n)
	n.Settings["cluster_advertise"] = strings.Replace(n.Peer, "127.0.0.1", "localhost", 1)
	s.start(n)
	s.waitStatus(rig.NodesFlag(s.Nodes...), "healthy\n", advertised(n))
	s.pay(n, "first")
}

func TestCommandsSideWithMajority(t *testing.T) {
	t.Parallel()
	s := startSeats(t, 3)
	stray, n2, n3 := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	s.Kill(stray)
	s.Must(os.RemoveAll(stray.Data))
	stray.Settings["alone"] = true
	s.start(stray)
	s.pay(n2, "first")
	all := rig.NodesFlag(stray, n2, n3)
	o := s.command("status", all).Want(t, 3, "cluster "+s.id, "n1 at http://"+stray.API+" belongs to another cluster")
	if strings.Count(o.Text, "belongs to another cluster") != 1 {
		t.Errorf("the status blames an intact node:\n%s", o.Text)
	}
	s.command("members", "list", all).Want(t, 0, "skipping n1", n3.Peer)
	s.command("keys", "get", all, "--tenant", "acme", "/pay/first").Want(t, 0, "completed")
	s.command("backup", all, filepath.Join(s.Dir, "backup")).Want(t, 0, "records of cluster "+s.id)

	other := startSeats(t, 1).Nodes[0]
	s.command("status", rig.NodesFlag(stray, other)).Want(t, 3, "cannot tell which cluster to use")
	s.command("members", "remove", rig.NodesFlag(stray, other), "n1").Want(t, 2, "cannot tell which cluster to use")
}
