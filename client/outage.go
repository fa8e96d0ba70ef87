package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/choice"
	"github.com/onced/onced/internal/intake"
)

// This file decides when a call gives up after a node has turned its key away (spec §3.8).
//
// A node without a leader may be cut off while the others work, so the call ends only when each node has refused it or
// is down. Probes in the background find out which nodes are down, because a try would wait long for a silent one.

// nodeWatch probes a node until it responds.
type nodeWatch struct {
	known chan struct{} // closed after the first probe
	down  atomic.Bool
}

// outlasts reports whether the call goes on although node i has turned its key away.
func (k *call) outlasts(ctx context.Context, i int, reason string) bool {
	if reason != "" && isNested(ctx) { // Its failure would leave the outer outcome unknown.
		return true
	}
	if reason != intake.NoLeader {
		return false
	}
	k.nodes[i].refusals++
	if len(k.nodes) == 1 { // A load balancer can pick another node.
		return k.nodes[i].refusals < choice.Samples
	}
	others := map[int]*nodeWatch{}
	for j, n := range k.nodes {
		if n.refusals == 0 {
			others[j] = k.client.watch(j)
		}
	}
	for j, w := range others {
		select {
		case <-w.known:
		case <-ctx.Done():
		}
		if w.down.Load() {
			k.nodes[j].notBefore = time.Now().Add(2 * maxRetryDelay) // after the next try of node i
			// Another call may have switched to a node before it was known to be down.
			k.client.current.CompareAndSwap(int64(j), int64(i))
			delete(others, j)
		}
	}
	return len(others) > 0
}

// watch probes node i in the background until it responds. Concurrent calls share the probes.
func (c *Client) watch(i int) *nodeWatch {
	w := &nodeWatch{known: make(chan struct{})}
	if running, ok := c.watches.LoadOrStore(i, w); ok {
		return running.(*nodeWatch)
	}
	probe := func() {
		p, _ := c.probe(c.background.ctx, c.nodes[i], checkTimeout, nil)
		w.down.Store(!p.named && !p.mute)
	}
	go func() { // It ends with the Client.
		probe()
		close(w.known)
		for sleep(c.background.ctx, checkDelay) && w.down.Load() {
			probe()
		}
		c.watches.Delete(i)
	}()
	return w
}

func (c *Client) isDown(i int) bool {
	w, ok := c.watches.Load(i)
	return ok && w.(*nodeWatch).down.Load()
}

var refusalLoggedAt atomic.Int64 // in Unix seconds

// shouldLog reports whether to log a failed reserve. Keys that are turned away get one line per second.
func shouldLog(err error) bool {
	now := time.Now().Unix()
	return onced.AsProblem(err).Refused == "" || refusalLoggedAt.Swap(now) != now
}
