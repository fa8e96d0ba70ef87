package cluster_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// virtualCluster has nodes in virtual time, which are connected in memory. Time advances only
// while all nodes are waiting, so leases of hours end within a moment.
type virtualCluster struct {
	*testCluster
	net *memnet.Network
}

// inVirtualTime runs f with a new virtualCluster of three nodes. adjust can change their configuration.
func inVirtualTime(t *testing.T, adjust func(*cluster.Config), f func(c *virtualCluster)) {
	t.Helper()
	withVirtualNodes(t, 3, adjust, f)
}

// withVirtualNodes is like inVirtualTime, for any number of nodes.
func withVirtualNodes(t *testing.T, nodes int, adjust func(*cluster.Config), f func(c *virtualCluster)) {
	t.Helper()
	root := memoryDir(t)
	testenv.InVirtualTime(t, func(t *testing.T) {
		c := &virtualCluster{&testCluster{t: t, nodes: make([]*cluster.Node, nodes)}, memnet.New()}
		c.adjust = func(_ int, cfg *cluster.Config) {
			cfg.Listen = func(serverID string) (peer.Link, error) { return c.net.Join(serverID, cfg.ClusterAddr, nil) }
			cfg.FS = struct{ vfs.FS }{vfs.Default} // without a ballast, which would take memory
			adjust(cfg)
		}
		for i := range nodes {
			name := fmt.Sprintf("n%d", i+1)
			c.peers = append(c.peers, cluster.Peer{ID: name, Address: name + ".test:8481"})
			c.dirs = append(c.dirs, filepath.Join(root, name))
		}
		defer func() {
			c.net.Heal()
			c.stopAll()
			c.net.Close()
			time.Sleep(time.Hour) // until Raft's last messages have timed out
		}()
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		f(c)
	})
}

// slowHeartbeats reduces the number of messages during a long test.
func slowHeartbeats(c *cluster.Config) {
	c.ElectionTimeout, c.CommitTimeout = 4*time.Second, time.Second
}

// memoryDir returns a directory in memory, if the machine has one. Virtual time does not advance
// during a sync, but the test waits for it.
func memoryDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "onced-virtual-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

func (c *virtualCluster) restart(i int) {
	c.t.Helper()
	c.stop(i)
	c.start(i)
	c.waitReady()
}

// cutOff disconnects node i from the others until the network heals.
func (c *virtualCluster) cutOff(i int) {
	for j := range c.peers {
		if i != j {
			c.net.Cut(c.peers[i].ID, c.peers[j].ID)
		}
	}
}

// changeLeader disconnects the leader until the other nodes have elected a new one. It returns how
// long that took.
func (c *virtualCluster) changeLeader() time.Duration {
	c.t.Helper()
	old, start := c.leader(), time.Now()
	c.cutOff(old)
	waitFor(c.t, "a new leader", func() error {
		for i, n := range c.nodes {
			if i != old && n.LocalStatus().Role == "leader" && n.Ready() == nil {
				return nil
			}
		}
		return fmt.Errorf("no other node is the leader")
	})
	took := time.Since(start)
	c.net.Heal()
	c.waitReady()
	return took
}

// reserve reserves a new key.
func (c *virtualCluster) reserve(r onced.ReserveRequest) onced.Record {
	c.t.Helper()
	r.Fingerprint = "f"
	got, err := c.nodes[0].Reserve(context.Background(), r)
	if err != nil || got.Replayed {
		c.t.Fatalf("reserving %s: got %+v, %v", r.Key, got, err)
	}
	return got.Record
}

// checkReserve reserves a key through node i and checks the problem code. "" means that the reserve
// is granted, and "replayed" that it returns the stored response.
func (c *virtualCluster) checkReserve(i int, key string, want onced.Code) onced.Record {
	c.t.Helper()
	result, err := c.nodes[i%3].Reserve(context.Background(), onced.ReserveRequest{ID: id(key), Fingerprint: "f"})
	got := codeOf(err)
	if result.Replayed {
		got = "replayed"
	}
	if got != want {
		c.t.Fatalf("%s: reserving %s: got %q, want %q", time.Now().Format(time.TimeOnly), key, got, want)
	}
	return result.Record
}

func (c *virtualCluster) checkComplete(key string, token onced.Token, want onced.Code) {
	c.t.Helper()
	_, err := c.nodes[1].Complete(context.Background(), onced.CompleteRequest{ID: id(key), Token: token, Response: response("done")})
	if got := codeOf(err); got != want {
		c.t.Errorf("completing %s: got the error %v, want %q", key, err, want)
	}
}

func (c *virtualCluster) renew(i int, key string, token onced.Token) {
	c.t.Helper()
	if _, err := c.nodes[i%3].Renew(context.Background(), onced.RenewRequest{ID: id(key), Token: token}); err != nil {
		c.t.Fatalf("renewing %s: %v", key, err)
	}
}

// TestStatusOfDownMember checks the status while a member is stopped, and while it hangs.
func TestStatusOfDownMember(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		down := c.follower()
		check := func(want string) {
			t.Helper()
			for i, n := range c.nodes {
				if i == down {
					continue
				}
				start := time.Now()
				m := n.Status(context.Background()).Members[down]
				if took := time.Since(start); m.Role != want || (m.AppliedIndex == 0) != (want == "down") || took > time.Second {
					t.Errorf("%s returned %+v after %v, want the role %s", c.peers[i].ID, m, took, want)
				}
			}
		}
		check("follower")
		for i := range c.nodes {
			c.net.SetFault(c.peers[i].ID, c.peers[down].ID, memnet.Fault{LoseRequests: i != down})
		}
		check("down")
		c.net.Heal()
		check("follower")
		c.stop(down)
		check("down")
	})
}

// TestRole checks the role of each node while there is a leader, and after the connections were lost.
func TestRole(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		roles := func() map[string]int {
			count := map[string]int{}
			for _, n := range c.nodes {
				count[n.Role()]++
			}
			return count
		}
		if got := c.nodes[c.leader()].Role(); got != "leader" {
			t.Errorf("the leader has the role %q", got)
		}
		if got := roles(); got["leader"] != 1 || got["follower"] != 2 {
			t.Errorf("got the roles %v", got)
		}
		c.net.Cut("n1", "n2")
		c.net.Cut("n1", "n3")
		c.net.Cut("n2", "n3")
		waitFor(t, "all nodes to notice that there is no leader", func() error {
			if got := roles(); got[""] != 3 {
				return fmt.Errorf("got the roles %v", got)
			}
			return nil
		})
	})
}

// clusterTime reserves a key and returns the cluster's time at that moment, since the Unix epoch.
func (c *virtualCluster) clusterTime(key string) time.Duration {
	c.t.Helper()
	return time.Duration(c.reserve(onced.ReserveRequest{ID: id(key)}).CreatedAt) * time.Millisecond
}
