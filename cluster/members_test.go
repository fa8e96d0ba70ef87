package cluster_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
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

// replaceOwnName sets --replace on every node from its first start, as on Kubernetes.
func replaceOwnName(c *cluster.Config) {
	c.Replace, c.ElectionTimeout, c.CommitTimeout = c.NodeID, 2*time.Second, 400*time.Millisecond
}

// loseDisk stops a node and gives it an empty data directory. It returns the old one.
func (c *testCluster) loseDisk(i int) string {
	c.stop(i)
	old := c.dirs[i]
	c.dirs[i] += "-new"
	return old
}

// wantRefusal starts a node, and expects it to stop with a refusal that contains text.
func (c *testCluster) wantRefusal(i int, text string) {
	c.t.Helper()
	c.start(i)
	if err := c.waitStopped(i); !cluster.Refused(err) || !strings.Contains(err.Error(), text) {
		c.t.Errorf("%s has stopped with the error %v, want a refusal with %q", c.peers[i].ID, err, text)
	}
	c.stop(i)
}

// wantWaiting starts a node, and expects it to keep running without a cluster, and to log text.
func (c *virtualCluster) wantWaiting(i int, text string) {
	c.t.Helper()
	log := c.captureLog(i)
	c.start(i)
	time.Sleep(2 * time.Minute)
	node := c.nodes[i]
	if node.Err() != nil || node.ClusterID() != "" || !strings.Contains(log.String(), text) {
		c.t.Errorf("got the error %v and the cluster %q, want a node that waits and logs %q:\n%.2000s", node.Err(), node.ClusterID(), text, log)
	}
	c.stop(i)
}

// wantMemberships compares the end of the membership's history with want.
func (c *testCluster) wantMemberships(want ...string) {
	c.t.Helper()
	if got := c.nodes[c.leader()].Memberships(); !slices.Equal(got[max(0, len(got)-len(want)):], want) {
		c.t.Fatalf("the log contains the memberships %q, want %q at the end", got, want)
	}
}

// TestReplace replaces n1, which has created the cluster. Then its old disk comes back.
func TestReplace(t *testing.T) {
	inVirtualTime(t, replaceOwnName, func(c *virtualCluster) {
		write(c.t, c.nodes[0], "k")
		old, log := c.loseDisk(0), c.captureLog(0)
		c.start(0)
		time.Sleep(30 * time.Second)
		c.stop(0)
		c.start(0)
		time.Sleep(25 * time.Second)
		c.wantMemberships("n1 n2 n3")
		if !strings.Contains(log.String(), "of the required 60 seconds") {
			c.t.Errorf("the log does not say why the node waits:\n%s", log)
		}
		c.waitReady()
		c.wantMemberships("n1 n2 n3", "n2 n3", "n2 n3 (n1)", "n2 n3 n1")
		c.waitEqualTables()

		c.stop(0)
		c.dirs[0] = old
		c.wantRefusal(0, "was removed from cluster")
	})
}

func TestReplaceUnderAnotherName(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		n4, replace := c.addNode("n4", 0), "n33"
		c.alsoAdjust(func(_ int, cfg *cluster.Config) { cfg.Replace = replace })
		c.wantRefusal(n4, "has no member n33")
		for _, replace = range []string{"n1", "n2", "n3"} { // One of them is the leader.
			c.wantRefusal(n4, "member "+replace+" is running")
		}
		// An earlier silence does not count after the member has responded again.
		c.stop(2)
		time.Sleep(80 * time.Second)
		c.restart(2)
		time.Sleep(10 * time.Second)
		c.stop(2)
		c.start(n4)
		time.Sleep(55 * time.Second)
		c.wantMemberships("n1 n2 n3")
		c.waitReady()
		c.wantMemberships("n1 n2 n3", "n1 n2", "n1 n2 (n4)", "n1 n2 n4")
		c.wantRefusal(2, "was removed from cluster")
	})
}

// TestReplaceOneAtATime loses two of five disks at once.
func TestReplaceOneAtATime(t *testing.T) {
	inVirtualTime(t, replaceOwnName, func(c *virtualCluster) {
		for _, name := range []string{"n4", "n5"} {
			c.start(c.addNode(name, 0))
			c.waitReady()
		}
		c.loseDisk(3)
		c.loseDisk(4)
		time.Sleep(70 * time.Second)
		c.start(3)
		c.start(4)
		c.waitReady()
		memberships := c.nodes[0].Memberships()
		var voters []int
		for _, m := range memberships {
			voters = append(voters, strings.Count(m, "n")-strings.Count(m, "("))
		}
		if !strings.HasSuffix(fmt.Sprint(voters), "5 4 4 5 4 4 5]") {
			c.t.Errorf("the second replacement did not wait for the first one: %q", memberships)
		}
	})
}

// TestReplaceWithoutMajority loses one of the two disks that have a record, while the other one is down. The empty node
// must not help to elect the node that lacks the record.
func TestReplaceWithoutMajority(t *testing.T) {
	inVirtualTime(t, replaceOwnName, func(c *virtualCluster) {
		c.stop(2)
		write(c.t, c.nodes[c.leader()], "charged")
		c.stop(1)
		c.loseDisk(0)
		c.start(0)
		c.start(2)
		time.Sleep(90 * time.Second)
		if c.nodes[0].Ready() == nil || c.nodes[2].Ready() == nil {
			c.t.Fatal("the nodes without the record are serving")
		}
		status := c.nodes[2].Status(c.t.Context())
		if status.Assess(time.Now()); status.Health != admin.NoMajority {
			c.t.Errorf("the status counts the empty node as a voter: %+v", status)
		}
		c.start(1)
		time.Sleep(70 * time.Second)
		c.waitReady()
		if _, err := c.nodes[0].Get(c.t.Context(), onced.GetRequest{ID: id("charged")}); err != nil {
			c.t.Error(err)
		}
	})
}

func TestClusterID(t *testing.T) {
	inVirtualTime(t, replaceOwnName, func(c *virtualCluster) {
		own, clusterID := c.nodes[0].LocalStatus().ClusterID, "another"
		c.alsoAdjust(func(_ int, cfg *cluster.Config) { cfg.ClusterID = clusterID })
		c.stop(0)
		c.wantRefusal(0, "the data directory belongs to cluster "+own)
		c.loseDisk(0)
		c.wantRefusal(0, "no peer belongs to cluster another")
		c.wantRefusal(c.addNode("n4", 1), "but --cluster-id is another")
		c.peers, c.nodes = c.peers[:3], c.nodes[:3]

		clusterID = own
		c.start(0)
		time.Sleep(time.Minute)
		c.waitReady()

		for i := range c.nodes { // as after a wrong mount path on all nodes
			c.loseDisk(i)
		}
		c.start(1)
		c.start(2)
		c.wantWaiting(0, "no peer belongs to cluster "+own)
		c.alsoAdjust(func(_ int, cfg *cluster.Config) { cfg.Replace = "" })
		c.wantRefusal(0, "no peer belongs to cluster "+own)
		c.peers = c.peers[:1]
		c.wantRefusal(0, "no peer belongs to cluster "+own)
	})
}
