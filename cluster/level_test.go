package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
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
		if err := n.RequireLevel(fsm.Version); (err == nil) != (want == fsm.Version) {
			c.t.Fatalf("using the newest feature at level %d: got the error %v", want, err)
		}
	}
}

func TestNewClusterHasHighestLevel(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) { c.wantLevel(fsm.Version) })
}

func TestRollingUpgrade(t *testing.T) {
	upgraded := map[string]bool{}
	install := func(cfg *cluster.Config) {
		slowHeartbeats(cfg)
		if !upgraded[cfg.NodeID] {
			cfg.SetMaxLevel(fsm.BaseLevel)
		}
	}
	inVirtualTime(t, install, func(c *virtualCluster) {
		wantLevel := func(level uint32) {
			c.t.Helper()
			time.Sleep(20 * time.Second)
			c.wantLevel(level)
		}
		upgraded["n1"], upgraded["n2"] = true, true
		c.restart(0)
		c.restart(1)
		c.stop(2) // An upgraded node is the leader from now on.
		wantLevel(fsm.BaseLevel)
		c.restart(2)
		wantLevel(fsm.BaseLevel)

		upgraded["n3"] = true
		c.restart(2)
		wantLevel(fsm.Version)
		c.wantRefusal(c.addNode("n4", 0), "node n4 supports only levels up to 2")

		c.stopAll()
		c.start(0)
		c.start(1)
		wantLevel(fsm.Version)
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
