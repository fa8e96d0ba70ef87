package remote

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

const (
	// searchTimeout limits a search. It leaves enough time to connect to a remote node.
	searchTimeout = time.Second
	// An election takes about a second, so the first searches follow each other quickly.
	minSearchDelay = 100 * time.Millisecond
	maxSearchDelay = 30 * time.Second
)

// leaderSearch limits the searches for the leader to one at a time, with a growing delay between them. The
// delay also grows after a successful search. Otherwise, a leader that responds to searches but fails calls
// would get every second call.
type leaderSearch struct {
	mu      sync.Mutex
	running bool
	next    time.Time     // the earliest start of the next search
	delay   time.Duration // between the last search and the next one
}

// begin reports whether a search can start now. The caller must then call end.
func (s *leaderSearch) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if s.running || now.Before(s.next) {
		return false
	}
	if now.Sub(s.next) > maxSearchDelay { // The last searches say nothing about the cluster anymore.
		s.delay = 0
	}
	s.delay = min(max(2*s.delay, minSearchDelay), maxSearchDelay)
	s.running = true
	return true
}

func (s *leaderSearch) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running, s.next = false, time.Now().Add(s.delay)
}

// findLeader is called when a follower has responded to a call. It searches for the leader in the background,
// and later calls start with the leader. Until then, they continue to use the follower.
func (c *Client) findLeader(follower int) {
	if len(c.nodes) > 1 && c.current.Load() == int64(follower) && c.search.begin() {
		c.background.Run(func() {
			defer c.search.end()
			c.probeOthers(follower)
		})
	}
}

// probeOthers calls all nodes except the follower. If one is the leader, it replaces the follower as the
// current node, unless a call has switched nodes in the meantime.
func (c *Client) probeOthers(follower int) {
	ctx, cancel := context.WithTimeout(c.background.ctx, searchTimeout)
	defer cancel()
	var probes sync.WaitGroup
	for i, node := range c.nodes {
		if i == follower {
			continue
		}
		probes.Go(func() {
			role, _ := c.send(ctx, node, &request{method: http.MethodGet, path: "/readyz"}, searchTimeout, 0, nil)
			if role == wire.RoleLeader {
				c.current.CompareAndSwap(int64(follower), int64(i))
				cancel()
			}
		})
	}
	probes.Wait()
}

const (
	// checkDelay is how long a try waits for a response before the Client checks the node. It is also the
	// time between two checks.
	checkDelay = 300 * time.Millisecond
	// checkTimeout limits a check. It exceeds the second after which TCP repeats the first packet of a new
	// connection, so that the loss of this packet does not look like a failure of the node.
	checkTimeout = 1200 * time.Millisecond
)

var (
	errTryTimeout   = errors.New("timeout")
	errCheckTimeout = errors.New("a health check timed out")
)

// try is a request that was sent to a node. It ends after its time limit, or when the node fails a check.
type try struct {
	ctx       context.Context
	cancel    context.CancelCauseFunc
	connected atomic.Bool
	check     *nodeCheck // nil = the node is not checked

	mu    sync.Mutex
	timer *time.Timer
	rest  time.Duration // the time limit that remains when the timer fires
}

// limit ends the try after timeout, plus the time for transferring a body. It replaces the previous limit. The
// node is not checked during the transfer, which can delay the check.
func (t *try) limit(timeout time.Duration, bodyBytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rest = 0
	if t.check != nil {
		t.rest = max(timeout-checkDelay, 0)
	}
	d := transferTime(bodyBytes) + timeout - t.rest
	if t.timer == nil {
		t.timer = time.AfterFunc(d, t.expire)
	} else {
		t.timer.Reset(d)
	}
}

// expire is called when the timer fires.
func (t *try) expire() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rest == 0 {
		t.cancel(errTryTimeout)
		return
	}
	t.timer.Reset(t.rest)
	t.rest = 0
	t.check.add(t)
}

// nodeCheck checks whether a node still responds while tries wait for it. If a machine loses power or its
// network, its connections stay open, so the tries would otherwise wait until their time limit.
type nodeCheck struct {
	client *Client
	node   string

	mu      sync.Mutex
	running bool
	tries   []*try // those that wait for the node, and some that have ended
}

// add checks the node repeatedly until t ends.
func (n *nodeCheck) add(t *try) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.running {
		n.running = n.client.background.Run(n.run)
	}
	if n.running {
		n.tries = append(n.tries, t)
	}
}

func (n *nodeCheck) run() {
	for n.needed() {
		if !n.responds() {
			n.endTries()
		}
		Sleep(n.client.background.ctx, checkDelay)
	}
}

// needed reports whether any try still waits for the node.
func (n *nodeCheck) needed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.tries = slices.DeleteFunc(n.tries, func(t *try) bool { return t.ctx.Err() != nil })
	n.running = len(n.tries) > 0 && n.client.background.ctx.Err() == nil
	return n.running
}

// responds returns false if a check of the node times out. All other errors count as a response. For example, a
// node that is shutting down refuses new connections, but still responds to the calls that it has received.
func (n *nodeCheck) responds() bool {
	_, f := n.client.exchange(n.client.background.ctx, n.node, &request{method: http.MethodGet, path: "/readyz"}, checkTimeout, 0, nil)
	return f == nil || !f.timeout
}

func (n *nodeCheck) endTries() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, t := range n.tries {
		t.cancel(errCheckTimeout)
	}
}

// This part decides when a call gives up before its deadline (spec §3.8). Probes in the background find out which nodes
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
