//go:build e2e && linux

package gateway

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// wantNoCharge verifies that a gateway refuses a new payment.
func wantNoCharge(t *testing.T, u *rig.Upstream, g *harness.Node) {
	t.Helper()
	if r := rig.Charge(g.Gateway, "/refused"); r.Code() != "unavailable" || u.Count("/refused") != 0 {
		t.Fatalf("%s: %s after %d charges", g.Name, r, u.Count("/refused"))
	}
}

// awaitListFinding waits until a gateway reports a problem with its list of nodes, and has logged the texts.
func awaitListFinding(t *testing.T, g *harness.Node, texts ...string) {
	t.Helper()
	rig.Eventually(t, func() error {
		if m, err := g.Metrics(t.Context()); m[`onced_finding{kind="node_list"}`] != 1 {
			return fmt.Errorf("%s does not report its list of nodes: %v", g.Name, err)
		}
		for _, text := range texts {
			if !strings.Contains(g.LogTail(1000), text) {
				return fmt.Errorf("%s has not logged %q", g.Name, text)
			}
		}
		return nil
	})
}

// directAndBalanced runs a test whose gateways list the nodes, and again with the address of deploy/haproxy.cfg.
func directAndBalanced(t *testing.T, test func(t *testing.T, c *rig.Cluster, urls []string)) {
	t.Parallel()
	t.Run("direct", func(t *testing.T) {
		t.Parallel()
		c := rig.StartCluster(t, nil)
		test(t, c, c.URLs())
	})
	t.Run("HAProxy", func(t *testing.T) {
		t.Parallel()
		testenv.Programs(t, "haproxy")
		s := newSubnet(t)
		c := rig.StartCluster(t, func(n *harness.Node) {
			s.place(n)
			n.Env = []string{"ONCED_SHUTDOWN_DELAY=0s"}
		})
		test(t, c, []string{"http://" + s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg")).api})
	})
}

// TestGatewayIgnoresRebuiltNode rebuilds a follower without peers, so that it forms a cluster of its own, and then
// stops the real leader.
func TestGatewayIgnoresRebuiltNode(t *testing.T) {
	directAndBalanced(t, func(t *testing.T, c *rig.Cluster, urls []string) {
		u := rig.NewUpstream(t)
		g := c.LaunchGateway(&harness.Node{Name: "gateway"}, u, urls, "--request-timeout=2s")
		rig.ChargeTen(t, u, g)

		rebuilt := c.Except(c.AwaitLeader())[0]
		rebuilt.Kill()
		c.Must(os.RemoveAll(rebuilt.Data))
		rebuilt.Settings["peers"] = ""
		c.StartNodes(rebuilt)
		leader := c.AwaitLeader(rebuilt)
		c.Must(leader.Stop(harness.StopTimeout))
		for i := range 3 {
			path := fmt.Sprint("/payment-", i)
			if r := rig.Charge(g.Gateway, path); u.Count(path) != 1 {
				t.Fatalf("%s was charged again: %s", path, r)
			}
		}
		wantNoCharge(t, u, g)
		awaitListFinding(t, g, "node "+rebuilt.Name+" at ", "belongs to another cluster, "+c.ClusterIDOf(rebuilt))

		c.StartNodes(leader)
		rig.ChargeTen(t, u, g)
	})
}

// TestGatewayWithMistypedAddress lists a node of another cluster first.
func TestGatewayWithMistypedAddress(t *testing.T) {
	t.Parallel()
	u, c, other := rig.NewUpstream(t), rig.StartCluster(t, nil), rig.NewCluster(t, 1, nil)
	other.StartNodes()
	stranger, ours := other.URLs()[0], c.ClusterIDOf(c.Nodes[0])
	rig.ChargeTen(t, u, c.LaunchGateway(&harness.Node{Name: "right"}, u, c.URLs()))

	mistyped := c.LaunchGateway(&harness.Node{Name: "mistyped"}, u, append(other.URLs(), c.URLs()[1:]...))
	undecided := c.LaunchGateway(&harness.Node{Name: "undecided"}, u, []string{stranger, "http://" + rig.FreeAddr(t), "http://" + rig.FreeAddr(t)})
	rig.ChargeTen(t, u, mistyped)
	awaitListFinding(t, mistyped, "this gateway uses cluster "+ours, stranger+" belongs to another cluster")

	awaitCheck(t, undecided, "/readyz", "cannot tell which cluster to use")
	wantNoCharge(t, u, undecided)
	awaitListFinding(t, undecided, "this gateway has no cluster")
}

// TestGatewayPinnedToCluster lists mostly nodes of another cluster.
func TestGatewayPinnedToCluster(t *testing.T) {
	t.Parallel()
	u, c, other := rig.NewUpstream(t), rig.NewCluster(t, 1, nil), rig.StartCluster(t, nil)
	c.StartNodes()
	rig.ChargeTen(t, u, c.LaunchGateway(&harness.Node{Name: "right"}, u, c.URLs()))
	g := c.LaunchGateway(&harness.Node{Name: "pinned"}, u, append(other.URLs(), c.URLs()...), "--request-timeout=2s", "--cluster-id", c.ClusterIDOf(c.Nodes[0]))
	rig.ChargeTen(t, u, g)
	c.Kill()
	wantNoCharge(t, u, g)
	awaitCheck(t, g, "/readyz", "no node is ready")
	awaitListFinding(t, g, "belongs to another cluster")
	rig.Run(t, "gateway", "--config", filepath.Join(c.Dir, "pinned.yaml"), "--cluster-id", "n1").Want(t, 2, `cluster_id: "n1" is invalid`)
}

// TestGatewayFollowsRestore replaces the cluster with one that is restored from its backup. Only a gateway without
// cluster_id follows.
func TestGatewayFollowsRestore(t *testing.T) {
	directAndBalanced(t, func(t *testing.T, c *rig.Cluster, urls []string) {
		u, first := rig.NewUpstream(t), c.Nodes[0]
		g := c.LaunchGateway(&harness.Node{Name: "gateway"}, u, urls)
		pinned := c.LaunchGateway(&harness.Node{Name: "pinned"}, u, urls, "--request-timeout=1s", "--cluster-id", c.ClusterIDOf(first))
		rig.ChargeTen(t, u, g)
		rig.ChargeTen(t, u, pinned)
		file := filepath.Join(c.Dir, "backup")
		rig.Run(t, "backup", "--nodes", strings.Join(c.URLs(), ","), file).Want(t, 0)

		c.Kill()
		first.Data, first.Settings["peers"] = filepath.Join(c.Dir, "restored"), ""
		rig.Run(t, "restore", "--data-dir", first.Data, "--node-id", first.Name, file).Want(t, 0)
		c.StartNodes(first)
		rig.ChargeTen(t, u, g)
		c.Must(chargeOnce(u, g.Gateway, "/after"))
		wantNoCharge(t, u, pinned)
		awaitListFinding(t, pinned, "belongs to another cluster, "+c.ClusterIDOf(first))
	})
}

// TestGatewayNoticesOutdatedList replaces two members, one after the other.
func TestGatewayNoticesOutdatedList(t *testing.T) {
	t.Parallel()
	u, c := rig.NewUpstream(t), rig.StartCluster(t, nil)
	g := c.LaunchGateway(&harness.Node{Name: "gateway"}, u, c.URLs())
	rig.ChargeTen(t, u, g)
	for _, old := range c.Except(c.AwaitLeader()) {
		n, err := c.Replace(t.Context(), old)
		c.Must(err)
		c.StartNodes(n)
	}
	awaitListFinding(t, g, "covers only 1 of ", "add n4 at http://")
	rig.ChargeTen(t, u, g)
}
