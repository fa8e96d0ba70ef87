package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/memnet"
)

// withFakeDisks runs f with a virtual cluster whose disks have room at first.
func withFakeDisks(t *testing.T, nodes int, f func(c *virtualCluster, disks []fakeDisk)) {
	t.Helper()
	disks := make([]fakeDisk, nodes)
	for i := range disks {
		disks[i].free.Store(enoughSpace)
	}
	adjust := func(cfg *cluster.Config) {
		cfg.CommitTimeout = time.Second // for fewer messages
		cfg.FS = disks[cfg.NodeID[1]-'1'].fs()
	}
	withVirtualNodes(t, nodes, adjust, func(c *virtualCluster) { f(c, disks) })
}

// TestFullCluster names each case after its nodes, which have room, are low on space, or are down.
func TestFullCluster(t *testing.T) {
	for name, full := range map[string]bool{
		"low":                     true,
		"low room room":           false,
		"low low room":            true,
		"low low low":             true,
		"low room down":           true,
		"room room down":          false,
		"low room room room down": false,
	} {
		t.Run(name, func(t *testing.T) {
			states := strings.Fields(name)
			withFakeDisks(t, len(states), func(c *virtualCluster, disks []fakeDisk) {
				held := c.checkReserve(0, "held", "")
				for i, state := range states {
					switch state {
					case "low":
						disks[i].free.Store(lowSpace)
					case "down":
						c.stop(i)
					}
				}
				for _, wait := range []time.Duration{3 * time.Second, 8 * time.Second} {
					time.Sleep(wait)
					for i, state := range states {
						if state != "down" {
							c.checkFull(i, full, full || state == "room")
						}
					}
				}
				done := onced.CompleteRequest{ID: id("held"), Token: held.Token, Response: response("done")}
				if _, err := c.nodes[0].Complete(c.t.Context(), done); err != nil {
					c.t.Errorf("Complete() = %v", err)
				}
				c.checkReserve(0, "held", "replayed")
				for i := range disks {
					disks[i].free.Store(enoughSpace)
				}
				time.Sleep(7 * time.Second)
				c.checkFull(0, false, true)
			})
		})
	}
}

// checkFull checks what a node does with a new key, and what it tells operators and load balancers.
func (c *virtualCluster) checkFull(i int, full, ready bool) {
	c.t.Helper()
	n, name := c.nodes[i], c.peers[i].ID
	_, err := n.Reserve(c.t.Context(), onced.ReserveRequest{ID: id(name + time.Now().Format("0405")), Fingerprint: "f"})
	refused := err != nil && onced.AsProblem(err).Refused == onced.RefusedDisk
	if refused != full || (err != nil) != full {
		c.t.Errorf("%s: Reserve() = %v, want a refusal: %t", name, err, full)
	}
	if err := n.Ready(); (err == nil) != ready {
		c.t.Errorf("%s: Ready() = %v, want ready: %t", name, err, ready)
	}
	status := n.Status(c.t.Context())
	status.Assess(time.Now())
	if problems := strings.Join(status.Problems, "\n"); strings.Contains(problems, "refuses new keys") != full {
		c.t.Errorf("%s has the problems %q, want full: %t", name, problems, full)
	}
}

func TestFullClusterWaitsForItsLastNode(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		c.complete(c.reserve(onced.ReserveRequest{ID: id("expiring"), Retention: 10 * time.Second}), 200)
		disks[1].free.Store(lowSpace)
		disks[2].free.Store(lowSpace)
		time.Sleep(5 * time.Second)
		disks[1].free.Store(enoughSpace)
		time.Sleep(15 * time.Second)
		c.checkFull(0, true, true)
		time.Sleep(15 * time.Second)
		c.checkFull(0, false, true)
	})
}

// leaderAndFollowers returns the indexes of three nodes.
func (c *virtualCluster) leaderAndFollowers() (leader, first, second int) {
	leader = c.leader()
	return leader, (leader + 1) % 3, (leader + 2) % 3
}

// checkStaysFull checks ten times per second that the nodes refuse new keys.
func (c *virtualCluster) checkStaysFull(duration time.Duration, nodes ...int) {
	c.t.Helper()
	for start := time.Now(); time.Since(start) < duration; time.Sleep(100 * time.Millisecond) {
		for _, i := range nodes {
			_, err := c.nodes[i].Reserve(c.t.Context(), onced.ReserveRequest{ID: id("refused"), Fingerprint: "f"})
			if err == nil || onced.AsProblem(err).Refused != onced.RefusedDisk {
				c.t.Fatalf("%s after %s: Reserve() = %v, want a refusal", c.peers[i].ID, time.Since(start), err)
			}
		}
	}
}

// TestLowFollowerLosesOtherFollower expects new keys to be served, although the low follower sees no majority with room.
func TestLowFollowerLosesOtherFollower(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		leader, low, other := c.leaderAndFollowers()
		disks[low].free.Store(lowSpace)
		c.net.Cut(c.peers[low].ID, c.peers[other].ID)
		for key := range 40 {
			time.Sleep(250 * time.Millisecond)
			c.checkReserve(key, fmt.Sprint("key-", key), "")
		}
		c.checkFull(leader, false, true)
		c.checkFull(low, false, false)
	})
}

// TestLeaderReachesOnlyLowFollower expects a full cluster, although the low follower sees a majority with room.
func TestLeaderReachesOnlyLowFollower(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		leader, low, other := c.leaderAndFollowers()
		disks[low].free.Store(lowSpace)
		c.net.Cut(c.peers[leader].ID, c.peers[other].ID)
		time.Sleep(3 * time.Second)
		c.checkStaysFull(10*time.Second, leader, low)
	})
}

// TestSecondLowDiskIsNoticedAtOnce fills a second disk at several moments between two surveys.
func TestSecondLowDiskIsNoticedAtOnce(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		for _, phase := range []time.Duration{250 * time.Millisecond, 550 * time.Millisecond, 850 * time.Millisecond} {
			t.Run(fmt.Sprint(role, " ", phase), func(t *testing.T) {
				withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
					leader, first, second := c.leaderAndFollowers()
					if role == "leader" {
						second = leader
					}
					disks[first].free.Store(lowSpace)
					time.Sleep(2*time.Second + phase)
					c.checkFull(leader, false, true)
					disks[second].free.Store(lowSpace)
					time.Sleep(350 * time.Millisecond)
					c.checkStaysFull(time.Second, 0, 1, 2)
				})
			})
		}
	}
}

func TestClusterWithRoomSendsNothingAboutSpace(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		_, first, second := c.leaderAndFollowers()
		for _, free := range []uint64{lowSpace, enoughSpace} {
			disks[first].free.Store(free)
			disks[second].free.Store(free)
			time.Sleep(8 * time.Second)
		}
		var calls, surveys atomic.Int64
		c.net.SetHook(func(m memnet.Message) memnet.Fault {
			switch m.Path {
			case "/cluster/full", "/cluster/low":
				calls.Add(1)
			case "/cluster/state":
				surveys.Add(1)
			}
			return memnet.Fault{}
		})
		time.Sleep(10 * time.Second)
		const forMemory = 2 // The leader asks each follower once for its room for remembered keys.
		if calls.Load() > 0 || surveys.Load() > forMemory {
			c.t.Errorf("got %d calls about space, and %d for the state of a member", calls.Load(), surveys.Load())
		}
	})
}

// TestFullClusterStaysFullWithoutLeader delays the election for longer than the leader's announcement lasts.
func TestFullClusterStaysFullWithoutLeader(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		leader, first, second := c.leaderAndFollowers()
		disks[first].free.Store(lowSpace)
		disks[second].free.Store(lowSpace)
		time.Sleep(3 * time.Second)
		disks[first].free.Store(enoughSpace)
		c.cutOff(leader)
		c.net.SetHook(func(m memnet.Message) memnet.Fault { return memnet.Fault{Refuse: m.Path == memnet.Raft} })
		c.checkStaysFull(7*time.Second, first, second)
		c.net.SetHook(nil)
		c.checkStaysFull(10*time.Second, first, second)
		c.checkFull(first, true, true)
	})
}

// TestFullClusterWaitsForItsFormerLeader expects the grace to continue when the straggler hands over its leadership.
func TestFullClusterWaitsForItsFormerLeader(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		c.complete(c.reserve(onced.ReserveRequest{ID: id("expiring"), Retention: 10 * time.Second}), 200)
		straggler, first, second := c.leaderAndFollowers()
		for i := range disks {
			disks[i].free.Store(lowSpace)
		}
		time.Sleep(5 * time.Second)
		disks[first].free.Store(enoughSpace)
		disks[second].free.Store(enoughSpace)
		c.checkStaysFull(15*time.Second, straggler, first, second)
		if c.leader() == straggler {
			c.t.Error("the straggler is still the leader")
		}
		disks[straggler].free.Store(enoughSpace)
		time.Sleep(6 * time.Second)
		c.checkFull(first, false, true)
	})
}

// TestFullClusterIsFullAtItsStart sends keys while the nodes restart. Those that wait for the election must not all get in.
func TestFullClusterIsFullAtItsStart(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		disks[0].free.Store(lowSpace)
		disks[1].free.Store(lowSpace)
		c.stopAll()
		for i := range 3 {
			c.start(i)
		}
		time.Sleep(300 * time.Millisecond)
		for i := range 2 {
			_, err := c.nodes[i].Reserve(context.Background(), onced.ReserveRequest{ID: id("new"), Fingerprint: "f"})
			if err == nil || onced.AsProblem(err).Refused != onced.RefusedDisk {
				t.Errorf("%s: got the error %v, want a refusal", c.peers[i].ID, err)
			}
		}
	})
}

// TestLowFollowerLosesLeader leaves a low follower without a leader, while the other two nodes have room.
func TestLowFollowerLosesLeader(t *testing.T) {
	withFakeDisks(t, 3, func(c *virtualCluster, disks []fakeDisk) {
		leader, low, _ := c.leaderAndFollowers()
		disks[low].free.Store(lowSpace)
		time.Sleep(3 * time.Second)
		c.net.Cut(c.peers[leader].ID, c.peers[low].ID)
		time.Sleep(8 * time.Second)
		if findings := c.nodes[low].Findings(); len(findings) > 0 {
			t.Errorf("the follower reports %v", findings)
		}
	})
}
