//go:build linux

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/lab/nodes"
	"github.com/onced/onced/lab/testenv"
)

// chargeTen sends the same ten payments until each is accepted. The service must have run each of them once.
func chargeTen(t *testing.T, u *upstream, g *nodes.Node) {
	t.Helper()
	twice := 0
	for i := range 10 {
		path := fmt.Sprint("/payment-", i)
		eventually(t, func() error {
			if r := charge(g.Gateway, path); r.status != http.StatusCreated {
				return fmt.Errorf("%s: %s", path, r)
			}
			return nil
		})
		if u.count(path) != 1 {
			twice++
		}
	}
	if twice > 0 {
		t.Fatalf("%d of 10 payments were charged again", twice)
	}
}

// wantNoCharge verifies that a gateway refuses a new payment.
func wantNoCharge(t *testing.T, u *upstream, g *nodes.Node) {
	t.Helper()
	if r := charge(g.Gateway, "/refused"); r.code() != "unavailable" || u.count("/refused") != 0 {
		t.Fatalf("%s: %s after %d charges", g.Name, r, u.count("/refused"))
	}
}

// awaitListFinding waits until a gateway reports a problem with its list of nodes, and has logged the texts.
func awaitListFinding(t *testing.T, g *nodes.Node, texts ...string) {
	t.Helper()
	eventually(t, func() error {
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

func (c *cluster) clusterIDOf(n *nodes.Node) string {
	c.t.Helper()
	s, err := n.Status(c.t.Context())
	c.must(err)
	return s.ClusterID
}

// directAndBalanced runs a test whose gateways list the nodes, and again with the address of deploy/haproxy.cfg.
func directAndBalanced(t *testing.T, test func(t *testing.T, c *cluster, urls []string)) {
	t.Parallel()
	t.Run("direct", func(t *testing.T) {
		t.Parallel()
		c := startCluster(t, nil)
		test(t, c, c.URLs())
	})
	t.Run("HAProxy", func(t *testing.T) {
		t.Parallel()
		testenv.Programs(t, "haproxy")
		s := newSubnet(t)
		c := startCluster(t, func(n *nodes.Node) {
			s.place(n)
			n.Env = []string{"ONCED_SHUTDOWN_DELAY=0s"}
		})
		test(t, c, []string{"http://" + s.startHAProxy(t, recipe(t, "deploy/haproxy.cfg")).api})
	})
}

// TestGatewayIgnoresRebuiltNode rebuilds a follower without peers, so that it forms a cluster of its own, and then
// stops the real leader.
func TestGatewayIgnoresRebuiltNode(t *testing.T) {
	directAndBalanced(t, func(t *testing.T, c *cluster, urls []string) {
		u := newUpstream(t)
		g := c.launchGateway(&nodes.Node{Name: "gateway"}, u, urls, "--request-timeout=2s")
		chargeTen(t, u, g)

		rebuilt := c.Except(c.leader())[0]
		rebuilt.Kill()
		c.must(os.RemoveAll(rebuilt.Data))
		rebuilt.Settings["peers"] = ""
		c.start(rebuilt)
		leader := c.leader(rebuilt)
		c.must(leader.Stop(nodes.StopTimeout))
		for i := range 3 {
			path := fmt.Sprint("/payment-", i)
			if r := charge(g.Gateway, path); u.count(path) != 1 {
				t.Fatalf("%s was charged again: %s", path, r)
			}
		}
		wantNoCharge(t, u, g)
		awaitListFinding(t, g, "node "+rebuilt.Name+" at ", "belongs to another cluster, "+c.clusterIDOf(rebuilt))

		c.start(leader)
		chargeTen(t, u, g)
	})
}

// TestGatewayWithMistypedAddress lists a node of another cluster first.
func TestGatewayWithMistypedAddress(t *testing.T) {
	t.Parallel()
	u, c, other := newUpstream(t), startCluster(t, nil), newCluster(t, 1, nil)
	other.start()
	stranger, ours := other.URLs()[0], c.clusterIDOf(c.Nodes[0])
	chargeTen(t, u, c.launchGateway(&nodes.Node{Name: "right"}, u, c.URLs()))

	mistyped := c.launchGateway(&nodes.Node{Name: "mistyped"}, u, append(other.URLs(), c.URLs()[1:]...))
	undecided := c.launchGateway(&nodes.Node{Name: "undecided"}, u, []string{stranger, "http://" + unusedAddr(t), "http://" + unusedAddr(t)})
	chargeTen(t, u, mistyped)
	awaitListFinding(t, mistyped, "this gateway uses cluster "+ours, stranger+" belongs to another cluster")

	awaitCheck(t, undecided, "/readyz", "cannot tell which cluster to use")
	wantNoCharge(t, u, undecided)
	awaitListFinding(t, undecided, "this gateway has no cluster")
}

// TestGatewayPinnedToCluster lists mostly nodes of another cluster.
func TestGatewayPinnedToCluster(t *testing.T) {
	t.Parallel()
	u, c, other := newUpstream(t), newCluster(t, 1, nil), startCluster(t, nil)
	c.start()
	chargeTen(t, u, c.launchGateway(&nodes.Node{Name: "right"}, u, c.URLs()))
	g := c.launchGateway(&nodes.Node{Name: "pinned"}, u, append(other.URLs(), c.URLs()...), "--request-timeout=2s", "--cluster-id", c.clusterIDOf(c.Nodes[0]))
	chargeTen(t, u, g)
	c.Kill()
	wantNoCharge(t, u, g)
	awaitCheck(t, g, "/readyz", "no node is ready")
	awaitListFinding(t, g, "belongs to another cluster")
	run(t, "gateway", "--config", filepath.Join(c.dir, "pinned.yaml"), "--cluster-id", "n1").want(t, 2, `cluster_id: "n1" is invalid`)
}

// TestGatewayFollowsRestore replaces the cluster with one that is restored from its backup. Only a gateway without
// cluster_id follows.
func TestGatewayFollowsRestore(t *testing.T) {
	directAndBalanced(t, func(t *testing.T, c *cluster, urls []string) {
		u, first := newUpstream(t), c.Nodes[0]
		g := c.launchGateway(&nodes.Node{Name: "gateway"}, u, urls)
		pinned := c.launchGateway(&nodes.Node{Name: "pinned"}, u, urls, "--request-timeout=1s", "--cluster-id", c.clusterIDOf(first))
		chargeTen(t, u, g)
		chargeTen(t, u, pinned)
		file := filepath.Join(c.dir, "backup")
		run(t, "backup", "--nodes", strings.Join(c.URLs(), ","), file).want(t, 0)

		c.Kill()
		first.Data, first.Settings["peers"] = filepath.Join(c.dir, "restored"), ""
		run(t, "restore", "--data-dir", first.Data, "--node-id", first.Name, file).want(t, 0)
		c.start(first)
		chargeTen(t, u, g)
		c.must(chargeOnce(u, g.Gateway, "/after"))
		wantNoCharge(t, u, pinned)
		awaitListFinding(t, pinned, "belongs to another cluster, "+c.clusterIDOf(first))
	})
}

// TestGatewayNoticesOutdatedList replaces two members, one after the other.
func TestGatewayNoticesOutdatedList(t *testing.T) {
	t.Parallel()
	u, c := newUpstream(t), startCluster(t, nil)
	g := c.launchGateway(&nodes.Node{Name: "gateway"}, u, c.URLs())
	chargeTen(t, u, g)
	for _, old := range c.Except(c.leader()) {
		n, err := c.Replace(t.Context(), old)
		c.must(err)
		c.start(n)
	}
	awaitListFinding(t, g, "covers only 1 of ", "add n4 at http://")
	chargeTen(t, u, g)
}
