package remote

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
)

// This file decides when a call gives up before its deadline (spec §3.8). Probes in the background find out which nodes
// are down, because a try would wait long for a silent one.
//
// A node without a leader may be cut off while the others work, so its refusal ends a call only when each node has refused
// it or is down.
//
// If all nodes have been down for longer than a reserve would wait for them, it tries each one once, and skips the silent
// ones. These tries find a node that is back, even if a proxy does not pass the probes. Only the first probe of a node is
// short. The later ones have as much time as a try, so that slow connections cannot keep a working node down.

const (
	// outageSlack makes sure that the next call is refused at once, although a call can give up one pause before its deadline.
	outageSlack = 1500 * time.Millisecond
	// minOutage is the time for a restart. Without it, a job with a short timeout would lose all its calls in that time.
	minOutage = 8 * time.Second
)

// nodeWatch probes a node until it responds.
type nodeWatch struct {
	began  time.Time
	known  chan struct{} // closed after the first probe
	down   atomic.Bool
	silent atomic.Bool // the last probe has timed out
}

// hurries reports whether an outage leaves the call only one round of tries.
func (k *call) hurries(ctx context.Context) bool {
	if !k.r.begins {
		return false
	}
	deadline, _ := ctx.Deadline()
	wait := k.remainingWait()
	timeout := time.Until(deadline) - wait
	least := max(wait, timeout-outageSlack, minOutage)
	for i := range k.nodes {
		if w := k.client.downWatch(i); w == nil || time.Since(w.began) <= least {
			return false
		}
	}
	return !k.client.IsNested(ctx)
}

// outlasts reports whether the call goes on although node i has turned its key away.
func (k *call) outlasts(ctx context.Context, i int, reason string) bool {
	if reason != "" && k.client.IsNested(ctx) { // Its failure would leave the outer outcome unknown.
		return true
	}
	if reason != onced.RefusedNoLeader {
		return false
	}
	k.nodes[i].refusals++
	if len(k.nodes) == 1 { // A load balancer can pick another node.
		return k.nodes[i].refusals < Samples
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
	w := &nodeWatch{began: time.Now(), known: make(chan struct{})}
	if running, ok := c.watches.LoadOrStore(i, w); ok {
		return running.(*nodeWatch)
	}
	probe := func(timeout time.Duration) {
		p, f := c.probe(c.background.ctx, c.nodes[i], timeout, nil)
		w.silent.Store(f != nil && f.timeout)
		hasResponded := c.respondedAt[i].Load() > w.began.UnixNano() // A call overrules a running probe.
		w.down.Store(!p.named && !p.mute && !hasResponded)
	}
	go func() { // It ends with the Client.
		probe(checkTimeout)
		close(w.known)
		for Sleep(c.background.ctx, checkDelay) && w.down.Load() {
			probe(max(checkTimeout, c.TryTimeout))
		}
		c.watches.Delete(i)
	}()
	return w
}

// downWatch returns the watch of node i if that node is known to be down, and otherwise nil.
func (c *Client) downWatch(i int) *nodeWatch {
	if w, ok := c.watches.Load(i); ok && w.(*nodeWatch).down.Load() {
		return w.(*nodeWatch)
	}
	return nil
}

func (c *Client) isSilent(i int) bool {
	w := c.downWatch(i)
	return w != nil && w.silent.Load()
}

// responded records that node i has decided a call.
func (c *Client) responded(i int) {
	c.respondedAt[i].Store(time.Now().UnixNano())
	if w := c.downWatch(i); w != nil {
		w.down.Store(false)
	}
}
