//go:build exhaustive

package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/linear"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/seeds"
)

// TestLongLeases checks leases of an hour across a change of the leader and a restart.
func TestLongLeases(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		held := c.reserve(onced.ReserveRequest{ID: id("hold"), Lease: hour})
		first := c.reserve(onced.ReserveRequest{ID: id("retry"), Lease: hour, OnLapse: onced.Retry})

		c.changeLeader()
		time.Sleep(55 * hour / 60)
		c.restart(c.leader())
		c.checkReserve(0, "hold", onced.CodeRequestInProgress)
		c.checkReserve(1, "retry", onced.CodeRequestInProgress)

		time.Sleep(7 * hour / 60)
		c.checkReserve(2, "hold", onced.CodeOutcomeUnknown)
		second := c.checkReserve(0, "retry", "")
		if second.Attempt != 2 || second.Token <= first.Token {
			t.Errorf("got the takeover %+v after %+v", second, first)
		}
		c.checkComplete("retry", first.Token, onced.CodeStaleToken)
		c.checkComplete("retry", second.Token, "")
		c.checkComplete("hold", held.Token, "")
	})
}

// TestRenewals renews a lease across several leaders. After it has ended, the holder revives it.
func TestRenewals(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		held := c.reserve(onced.ReserveRequest{ID: id("k"), Lease: hour / 3})
		for i := range 6 {
			time.Sleep(15 * hour / 60)
			if i%2 == 0 {
				c.changeLeader()
			} else {
				c.restart(c.leader())
			}
			c.checkReserve(i, "k", onced.CodeRequestInProgress)
			c.renew(i+1, "k", held.Token)
		}
		time.Sleep(21 * hour / 60)
		c.checkReserve(0, "k", onced.CodeOutcomeUnknown)
		c.renew(1, "k", held.Token)
		c.checkReserve(2, "k", onced.CodeRequestInProgress)
	})
}

// TestLongRetention checks a retention and a tombstone of an hour each.
func TestLongRetention(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		plain := c.reserve(onced.ReserveRequest{ID: id("plain"), Retention: hour})
		withTombstone := c.reserve(onced.ReserveRequest{ID: id("tombstone"), Retention: hour, Tombstone: hour})
		c.checkComplete("plain", plain.Token, "")
		c.checkComplete("tombstone", withTombstone.Token, "")

		time.Sleep(55 * hour / 60)
		c.changeLeader()
		for i := range 3 {
			c.checkReserve(i, "plain", "replayed")
		}
		time.Sleep(7 * hour / 60)
		if next := c.checkReserve(0, "plain", ""); next.Attempt != 1 || next.Token <= plain.Token {
			t.Errorf("after the retention: got %+v, want a new record with a larger token than %d", next, plain.Token)
		}
		c.checkReserve(1, "tombstone", onced.CodeKeyExpired)
		c.restart(c.leader())
		time.Sleep(50 * hour / 60)
		c.checkReserve(2, "tombstone", onced.CodeKeyExpired)
		time.Sleep(10 * hour / 60)
		c.checkReserve(0, "tombstone", "")
	})
}

// TestTimeAfterRestart restarts all nodes after a dozen elections, each of which has delayed the
// cluster's time. If the time jumped forward, a lease from before the restart would end early.
func TestTimeAfterRestart(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		for range 12 {
			c.changeLeader()
		}
		start, before := time.Now(), c.clusterTime("before")
		c.stopAll()
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		after, passed := c.clusterTime("after"), time.Since(start)
		if gained := after - before - passed; gained > passed/100+100*time.Millisecond {
			t.Errorf("the cluster's time has gained %v in %v", gained, passed)
		}
	})
}

// TestTimeOfIdleCluster checks that all tables know the time to about a second while nothing else
// is written.
func TestTimeOfIdleCluster(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		now := c.clusterTime("first")
		for range 30 {
			const pause = 700 * time.Millisecond
			time.Sleep(pause)
			now += pause
			for i, n := range c.nodes {
				_, meta := n.TableMeta()
				// With slowHeartbeats, a follower applies an entry up to a second after the leader.
				if behind := now - time.Duration(meta.Clock)*time.Millisecond; behind > 2500*time.Millisecond {
					t.Errorf("the table of n%d is %v behind", i+1, behind)
				}
			}
		}
	})
}

// TestRandom sends random calls for a few keys to three nodes in virtual time, while messages are
// lost and nodes are disconnected or restarted. It then checks that the responses are linearizable.
// ONCED_SEEDS sets the number of runs, and ONCED_SEED the first seed. A seed determines the calls,
// faults, and pauses, but not the order in which goroutines run.
func TestRandom(t *testing.T) {
	for seed := range seeds.All(t, defaultSeeds) {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			inVirtualTime(t, func(c *cluster.Config) { c.ElectionTimeout = 400 * time.Millisecond }, func(c *virtualCluster) {
				runRandom(c, uint64(seed))
			})
		})
	}
}

func runRandom(c *virtualCluster, seed uint64) {
	const callers, duration = 6, 20 * time.Second // callers for records, and as many for values
	h := &history{start: time.Now(), tokens: map[string]uint64{}, values: map[string]string{}}
	rng := rand.New(rand.NewPCG(seed, 0))
	c.net.SetHook(randomFaults(rand.NewPCG(seed, 1)))
	running := &runningNodes{nodes: append([]*cluster.Node(nil), c.nodes...)}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for i := range 2 * callers {
		call, send := h.randomCall, send
		if i >= callers {
			call, send = h.randomValueCall, sendValue
		}
		wg.Go(func() { h.runCaller(ctx, i, running, rand.New(rand.NewPCG(seed, uint64(i)+2)), call, send) })
	}
	for time.Since(h.start) < duration {
		c.disturb(rng, running)
	}
	cancel()
	wg.Wait()
	c.net.SetHook(nil)
	c.net.Heal()
	c.waitReady()
	h.check(c.t)
	c.waitEqualTables()
}

// randomFaults returns a hook that loses or delays some messages.
func randomFaults(source rand.Source) func(memnet.Message) memnet.Fault {
	var mu sync.Mutex
	rng := rand.New(source)
	return func(m memnet.Message) (f memnet.Fault) {
		mu.Lock()
		defer mu.Unlock()
		roll := rng.IntN(1000)
		switch {
		case roll < 5:
			f.LoseRequests = true
		case m.Path == memnet.Raft: // fewer faults, because a lost message blocks the connection for two seconds
			if roll < 100 {
				f.Delay = time.Duration(rng.IntN(30)) * time.Millisecond
			}
		case roll < 30:
			f.LoseReplies = true
		case roll < 60:
			f.Refuse = true
		case roll < 200:
			f.Delay = time.Duration(rng.IntN(400)) * time.Millisecond
		case roll < 300:
			f.DelayReplies = time.Duration(rng.IntN(400)) * time.Millisecond
		}
		return f
	}
}

// disturb disconnects or restarts a node for a while.
func (c *virtualCluster) disturb(rng *rand.Rand, running *runningNodes) {
	i := rng.IntN(3)
	node, next, last := c.peers[i].ID, c.peers[(i+1)%3].ID, c.peers[(i+2)%3].ID
	switch rng.IntN(4) {
	case 0: // from both other nodes
		c.net.Cut(node, next)
		c.net.Cut(node, last)
	case 1: // from one of them
		c.net.Cut(node, next)
	case 2: // in one direction
		c.net.SetFault(node, next, memnet.Fault{LoseRequests: true})
		c.net.SetFault(node, last, memnet.Fault{LoseRequests: true})
	case 3:
		running.set(i, nil)
		c.stop(i)
		time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
		c.start(i)
		running.set(i, c.nodes[i])
	}
	time.Sleep(time.Duration(500+rng.IntN(3000)) * time.Millisecond)
	c.net.Heal()
	time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
}

// runCaller sends random calls until ctx ends.
func (h *history) runCaller(ctx context.Context, caller int, running *runningNodes, rng *rand.Rand,
	randomCall func(*rand.Rand) linear.Call, send func(context.Context, *cluster.Node, linear.Call) linear.Response,
) {
	for ctx.Err() == nil {
		time.Sleep(time.Duration(1+rng.IntN(200)) * time.Millisecond)
		node := running.get(rng.IntN(3))
		if node == nil {
			continue
		}
		call := randomCall(rng)
		callCtx, cancel := context.WithTimeout(context.Background(), time.Duration(20+rng.IntN(3000))*time.Millisecond)
		call.Begin = h.now()
		r := send(callCtx, node, call)
		call.End = h.now()
		cancel()
		h.add(caller, call, r)
	}
}

// randomCall returns a call for one of four keys, which are replaced every two seconds. Each of the
// four has its own policies.
func (h *history) randomCall(rng *rand.Rand) linear.Call {
	h.mu.Lock()
	defer h.mu.Unlock()
	period, kind := int(time.Since(h.start)/(2*time.Second)), rng.IntN(4)
	c := linear.Call{Key: fmt.Sprintf("k%d-%d", period, kind), Retry: kind == 1}
	if kind == 1 || kind == 2 {
		c.Lease = 700 * time.Millisecond
	}
	if kind == 3 {
		c.Retention = time.Second
	}
	token := h.tokens[c.Key]
	switch roll := rng.IntN(100); {
	case token == 0 || roll < 40:
		h.owners++
		c.Verb, c.Owner = linear.Reserve, fmt.Sprintf("o%d", h.owners-rng.IntN(3)) // sometimes an earlier owner
		if roll%8 == 0 {
			c.Verb = linear.Cancel
		}
		return c
	case roll < 60:
		c.Verb = linear.Get
		return c
	case roll < 68:
		c.Verb, c.Body = linear.Complete, fmt.Sprintf("body %d", rng.IntN(2))
	case roll < 72:
		c.Verb = linear.Unknown
	case roll < 86:
		c.Verb = linear.Release
	default:
		c.Verb = linear.Renew
	}
	c.Token = token
	return c
}

// TestLongIdlePurge verifies the two hours of docs/erasure.md, although the nodes restart more often than they purge.
func TestLongIdlePurge(t *testing.T) {
	const expired, forgotten, kept = "4242424242420001", "4242424242420002", "4242424242420003"
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.pay("expired", expired, time.Minute)
		c.pay("forgotten", forgotten, 0)
		c.pay("kept", kept, 0)
		c.restart(0)
		if err := c.nodes[0].Forget(context.Background(), onced.ForgetRequest{ID: id("forgotten"), Reason: "test"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(40 * time.Minute)
		c.wantNodesWith(expired, "n1", "n2", "n3")
		for range 2 {
			c.restart(0)
			time.Sleep(40 * time.Minute)
		}
		c.wantNodesWith(expired)
		c.wantNodesWith(forgotten)
		c.wantNodesWith(kept, "n1", "n2", "n3")
	})
}

func TestLastCopyIsKept(t *testing.T) {
	for name, in := range map[string]incident{
		"shorter log":             {lost: 5},
		"longer log":              {lost: 1, later: 10},
		"own log compacted":       {lost: 50, ownSnapshot: true},
		"snapshot beyond":         {lost: 2, later: 50, leaderSnapshot: true},
		"snapshot below":          {lost: 60, later: 40, leaderSnapshot: true},
		"same term":               {elections: 1, lost: 2, later: 20},
		"same term and snapshots": {elections: 1, lost: 40, later: 90, ownSnapshot: true, leaderSnapshot: true},
		"leader in earlier term":  {elections: 3, lost: 2, later: 2},
		"old leader":              {oldLeader: true, lost: 2, later: 10},
		"old leader, compacted":   {oldLeader: true, lost: 50, ownSnapshot: true},
		"old leader, same term":   {oldLeader: true, elections: 1, lost: 2, later: 20},
		"old leader, snapshot":    {oldLeader: true, lost: 60, later: 40, leaderSnapshot: true},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, likeOldRelease(in.oldLeader), func(c *virtualCluster) {
				last := c.loseKeys(in)
				leader := c.leader()
				term := c.nodes[leader].LocalStatus().Term
				c.start(last)
				c.waitLoss(leader, last)
				c.waitLoss(last, last)
				c.writeKeys("after-", 1)
				if now := c.nodes[leader].LocalStatus().Term; now != term {
					c.t.Errorf("the cluster went from term %d to %d", term, now)
				}
				c.stop(last)
				wantStoredKeys(c.t, c.dirs[last], "lost-", in.lost)
				wantStoredKeys(c.t, c.dirs[last], "later-", 0)
			})
		})
	}
}
