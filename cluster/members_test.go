package cluster_test

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/onced/onced/cluster"
)

// addNode prepares another node, which joins through the node with the index through, and returns
// its index. It does not start it.
func (c *testCluster) addNode(name string, through int) int {
	i, join := len(c.nodes), c.peers[through].Address
	c.peers = append(c.peers, cluster.Peer{ID: name, Address: freeAddr(c.t)})
	c.dirs = append(c.dirs, filepath.Join(c.t.TempDir(), name))
	c.nodes = append(c.nodes, nil)
	c.alsoAdjust(func(j int, cfg *cluster.Config) {
		if j == i {
			cfg.Peers, cfg.Join = nil, join
		}
	})
	return i
}

// voters returns the names of the voters, as node i knows them.
func (c *testCluster) voters(i int) string {
	var names []string
	for _, m := range c.nodes[i].LocalStatus().Members {
		if m.Voter {
			names = append(names, m.ID)
		}
	}
	return strings.Join(names, ",")
}

func (c *testCluster) waitVoters(i int, want string) {
	c.t.Helper()
	waitFor(c.t, "the voters "+want, func() error {
		if got := c.voters(i); got != want {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
}

// waitRemoved waits until node i has stopped because it was removed.
func (c *testCluster) waitRemoved(i int) {
	c.t.Helper()
	if err := c.waitStopped(i); !cluster.Refused(err) || !strings.Contains(err.Error(), "was removed from cluster") {
		c.t.Errorf("%s has stopped with the error %v, want a refusal because it was removed", c.peers[i].ID, err)
	}
	c.stop(i)
}

func without(nodes []*cluster.Node, i int) []*cluster.Node {
	rest := append([]*cluster.Node(nil), nodes...)
	rest[i] = nil
	return rest
}
