package remote

import (
	"context"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/internal/wire"
)

// This file decides which calls are combined into batches, and when a batch leaves. batch.go sends it, and member.go
// turns its response into the result of each call.

const (
	// Calls gather while a lane has this many requests and calls in flight. With fewer calls, batches would be too small
	// to be worth the wait.
	busyRequests = 2
	BusyCalls    = 8
	// MaxGatherTime limits how long calls gather, because the requests in flight can be slow or stuck.
	MaxGatherTime = 5 * time.Millisecond

	// A batch with this many calls or bytes leaves immediately. Proxies often refuse bodies above 1 MiB.
	maxBatchCalls = 256
	maxBatchBytes = 256 << 10
	// maxCombinedBody limits the body of a call in a batch, so that its transfer does not delay the others.
	maxCombinedBody = 16 << 10
	// maxCombinedFields limits a body without a response. A node applies max_request_bytes only to individual calls.
	maxCombinedFields = 1 << 10
	// minCombinedTimeout is the time limit below which a try cannot afford to gather.
	minCombinedTimeout = 20 * MaxGatherTime

	// These are the times for which a lane sends all calls alone.
	largePause   = time.Second // after the response to a batch was too large
	refusedPause = time.Minute // after a call was refused only because it was in a batch
)

// nodeLanes are the lanes of a node. Reserves have their own, so that they never delay a holder's call (spec §3.8), and so
// that replays do not wait for the writes of holders.
type nodeLanes struct {
	url               string
	reserves, holders lane
	writes            atomic.Uint64 // counts the batches in which the node has confirmed a write
}

// lane combines concurrent calls to a node. A call is sent alone and immediately while little is in flight.
// Otherwise, it joins the next batch, which leaves when enough of that has ended.
type lane struct {
	client  *Client
	node    *nodeLanes
	stalled atomic.Int64 // the batches in flight that are stalled

	mu         sync.Mutex // also protects the fields of batches and members that say so
	requests   int        // in flight
	calls      int        // in these requests
	next       *batch     // nil = no calls have gathered
	keys       map[laneKey]bool
	aloneUntil time.Time
}

// laneKey identifies a key of the next batch. It has no tenant, because calls can leave that to the credentials.
type laneKey struct {
	scope string
	key   onced.Key
}

func newLanes(c *Client) map[string]*nodeLanes {
	all := map[string]*nodeLanes{}
	for _, url := range c.nodes {
		n := &nodeLanes{url: url}
		n.reserves = lane{client: c, node: n, keys: map[laneKey]bool{}}
		n.holders = lane{client: c, node: n, keys: map[laneKey]bool{}}
		all[url] = n
	}
	return all
}

// laneFor returns the lane for a try, or nil if it must be sent alone.
func (c *Client) laneFor(ctx context.Context, node string, r *request, timeout time.Duration) *lane {
	// A custom transport and the hooks of a trace can depend on the context, the path, and the headers of each call.
	if r.op == "" || !c.traceable || httptrace.ContextClientTrace(ctx) != nil {
		return nil
	}
	if trace := tracehook.From(ctx); trace != nil && trace.TraceID() != "" {
		return nil
	}
	if timeout < minCombinedTimeout || len(r.body) > maxCombinedBody || r.op != "complete" && len(r.body) > maxCombinedFields {
		return nil
	}
	if r.op == "reserve" {
		return &c.lanes[node].reserves
	}
	return &c.lanes[node].holders
}

// exchange is like Client.exchange, but can send r in a batch.
func (l *lane) exchange(ctx context.Context, r *request, timeout time.Duration, check *nodeCheck) (role string, f *failure) {
	cluster := l.client.binding.header()
	m := &member{r: r, timeout: timeout, began: time.Now(), try: try{check: check}}
	m.call = wire.Call{Op: r.op, ID: r.id, RouteDigest: r.route, Body: r.body}
	m.try.ctx, m.try.cancel = context.WithCancelCause(ctx)
	defer m.try.cancel(context.Canceled)
	if b := l.join(m, cluster); b != nil {
		return b.await(ctx, m)
	}
	defer l.ended(1)
	return l.client.exchange(ctx, l.node.url, r, timeout, 0, check)
}

// join adds m to the next batch, and returns that. If it returns nil, the caller must send m alone and then call ended.
func (l *lane) join(m *member, cluster string) *batch {
	l.mu.Lock()
	defer l.mu.Unlock()
	b, key := l.next, laneKey{m.r.id.Scope, m.r.id.Key}
	switch {
	case b == nil && !l.busy(), l.stalled.Load() > 0, m.began.Before(l.aloneUntil),
		b != nil && b.cluster != cluster,
		l.keys[key]: // A node runs the operations on a key one after the other, and the whole batch would wait for that.
		l.requests++
		l.calls++
		return nil
	case b == nil:
		b = newBatch(l, cluster)
		b.timer = time.AfterFunc(MaxGatherTime, func() { l.overdue(b) })
		l.next = b
	}
	l.keys[key] = true
	b.add(m)
	if len(b.members) == maxBatchCalls || b.bytes >= maxBatchBytes {
		l.launch()
	}
	return b
}

// busy reports whether calls gather. The caller must hold mu.
func (l *lane) busy() bool { return l.requests >= busyRequests && l.calls >= BusyCalls }

// ended records the end of a request with a number of calls.
func (l *lane) ended(calls int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests--
	l.calls -= calls
	if l.next != nil && !l.busy() {
		l.launch()
	}
}

// overdue launches b if it is still gathering.
func (l *lane) overdue(b *batch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.next == b {
		l.launch()
	}
}

// launch sends the next batch. The caller must hold mu.
func (l *lane) launch() {
	b := l.next
	b.timer.Stop()
	l.next = nil
	clear(l.keys)
	l.requests++
	l.calls += len(b.members)
	go b.run()
}

// pause makes the lane send all calls alone for d.
func (l *lane) pause(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until := time.Now().Add(d); until.After(l.aloneUntil) {
		l.aloneUntil = until
	}
}
