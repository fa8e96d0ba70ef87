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

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/lab/linear"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/seeds"
)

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
