package cluster_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/memnet"
)

// wantLevel checks the feature level of all running nodes.
func (c *testCluster) wantLevel(want uint32) {
	c.t.Helper()
	for i, n := range c.nodes {
		if n == nil {
			continue
		}
		if got := n.LocalStatus().FeatureLevel; got != want {
			c.t.Fatalf("%s has feature level %d, want %d", c.peers[i].ID, got, want)
		}
	}
}

func TestNewClusterHasHighestLevel(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) { c.wantLevel(fsm.Version) })
}

// withOldData runs a test with a stopped cluster at fsm.BaseLevel. Its nodes start with this release, unless old has their name.
func withOldData(t *testing.T, test func(c *virtualCluster, old map[string]bool)) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		old := map[string]bool{"n1": true, "n2": true, "n3": true}
		c.alsoAdjust(func(_ int, cfg *cluster.Config) {
			if old[cfg.NodeID] {
				cfg.SetMaxLevel(fsm.BaseLevel)
			}
		})
		c.createAgain()
		c.waitLowLevel()
		c.stopAll()
		clear(old)
		test(c, old)
	})
}

// createAgain starts all nodes with empty data directories, and does not wait for them.
func (c *virtualCluster) createAgain() {
	c.stopAll()
	for i := range c.nodes {
		c.dirs[i] += ".again"
		c.start(i)
	}
}

// waitLowLevel waits until only the feature level keeps the running nodes from being ready.
func (c *virtualCluster) waitLowLevel() {
	c.t.Helper()
	for _, n := range c.nodes {
		waitFor(c.t, "a leader at a low level", func() error {
			if n == nil || strings.Contains(fmt.Sprint(n.Ready()), "has not reached feature level 12") {
				return nil
			}
			return fmt.Errorf("the node's readiness is %v", n.Ready())
		})
	}
}

func TestOldDataRisesWithoutAMember(t *testing.T) {
	withOldData(t, func(c *virtualCluster, _ map[string]bool) {
		c.start(0)
		c.start(1)
		if list, err := c.nodes[1].Routes().ListRoutes(c.t.Context()); err != nil || !list.Orders {
			c.t.Errorf("the first list of routes is %+v (error: %v), want one that supports orders", list, err)
		}
		if _, err := c.nodes[0].Reserve(c.t.Context(), payment("a", "A-1")); err != nil {
			c.t.Errorf("the first payment: %v", err)
		}
		c.start(2)
		c.waitReady()
		c.wantLevel(admin.MinLevel)
	})
}

// TestRollingUpgrade covers an old member that the others have not noticed at their start.
func TestRollingUpgrade(t *testing.T) {
	withOldData(t, func(c *virtualCluster, old map[string]bool) {
		old["n3"], old["n4"] = true, true
		for i := range c.nodes {
			c.start(i)
		}
		c.waitLowLevel()
		_, err := c.nodes[0].Reserve(c.t.Context(), onced.ReserveRequest{ID: id("a")})
		if onced.CodeOf(err) != onced.CodeUnavailable || !strings.Contains(err.Error(), "has not reached feature level 12") {
			c.t.Errorf("got %v, want a refusal that names the level", err)
		}
		c.wantLevel(fsm.BaseLevel)

		old["n3"] = false
		c.restart(2)
		c.waitReady()
		c.checkReserve(0, "a", "")
		c.wantLevel(fsm.Version)
		c.wantRefusal(c.addNode("n4", 0), "node n4 supports only levels up to 2")
	})
}

// TestLevelNeedsAMajority hides the members' releases from a leader that they have elected.
func TestLevelNeedsAMajority(t *testing.T) {
	withOldData(t, func(c *virtualCluster, _ map[string]bool) {
		c.net.SetHook(func(m memnet.Message) memnet.Fault { return memnet.Fault{Refuse: m.Path == "/cluster/state"} })
		for i := range c.nodes {
			c.start(i)
		}
		c.waitLowLevel()
		time.Sleep(20 * time.Second)
		c.wantLevel(fsm.BaseLevel)
	})
}

// TestNextLevelNeedsAllMembers uses nodes that claim the next level. They stop at its first entry, because they lack it.
func TestNextLevelNeedsAllMembers(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.alsoAdjust(func(_ int, cfg *cluster.Config) { cfg.SetMaxLevel(fsm.Version + 1) })
		c.stopAll()
		c.start(0)
		c.start(1)
		time.Sleep(20 * time.Second)
		c.waitReady()
		leader := c.leader()
		c.start(2)
		if err := c.waitStopped(leader); !strings.Contains(err.Error(), "cannot downgrade") {
			c.t.Errorf("got the error %v, want one about the next level", err)
		}
		c.stopAll()
	})
}

// linkBefore130 does not serve the call that tells a node of 1.3.0 from older ones.
type linkBefore130 struct{ peer.Link }

func (l linkBefore130) Handle(path string, h peer.Handler) {
	if path != "/cluster/range" {
		l.Link.Handle(path, h)
	}
}

func TestOldMemberIsRefused(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		old := map[string]bool{}
		c.alsoAdjust(func(_ int, cfg *cluster.Config) {
			if listen := cfg.Listen; old[cfg.NodeID] {
				cfg.Listen = func(serverID string) (peer.Link, error) {
					link, err := listen(serverID)
					return linkBefore130{link}, err
				}
			}
		})
		old["n3"] = true
		c.restart(2)
		const refusal = "node n3 at n3.test:8481 runs a release before 1.3.0"
		c.wantRefusal(c.addNode("n4", 0), refusal)
		c.stop(0)
		c.wantRefusal(0, refusal)

		c.stop(2)
		c.start(0)
		c.waitReady()
		old["n5"] = true
		c.wantRefusal(c.addNode("n5", 0), "the cluster does not accept this node: node n5 runs a release before 1.3.0")
	})
}

// TestDowngradeIsRefused passes an entry of the next release to a node. This happens after a downgrade if the entry was
// not in the table yet.
func TestDowngradeIsRefused(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1, nil)
	c.nodes[0].AgreeOnLevel(fsm.Version + 1)
	if err := c.waitStopped(0); !cluster.Refused(err) || !strings.Contains(err.Error(), "cannot downgrade") {
		t.Errorf("got the error %v, want a refusal of the downgrade", err)
	}
	c.stop(0)
	c.wantRefusal(0, "cannot downgrade")
}
