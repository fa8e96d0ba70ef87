package remote

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/internal/wire"
)

// This file combines calls into batches. A lane decides when a batch leaves, and a member turns the response into the
// result of one call.

const (
	// Calls gather while a lane has this many requests and calls in flight. With fewer calls, batches would be too small
	// to be worth the wait.
	busyRequests = 2
	BusyCalls    = 8
	// MaxGatherTime limits how long calls gather, because the requests in flight can be slow or stuck.
	MaxGatherTime = 5 * time.Millisecond

	// A lane is crowded with this many requests in flight. Each one needs a connection, which is lost if it times
	// out. Handshakes would make a slow node even slower, so a crowded lane combines the calls that have timed out,
	// and lets them gather longer.
	crowdedRequests = 16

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
	// A first try can be a replay, which must not wait for stuck calls.
	prefersAlone := l.stalled.Load() > 0
	if m.r.repeated {
		prefersAlone = !l.crowded()
	}
	switch {
	case b == nil && !l.busy(), prefersAlone, m.began.Before(l.aloneUntil),
		b != nil && b.cluster != cluster,
		l.keys[key]: // A node runs the operations on a key one after the other, and the whole batch would wait for that.
		l.requests++
		l.calls++
		return nil
	case b == nil:
		b = newBatch(l, cluster)
		gatherTime := MaxGatherTime
		if m.r.repeated {
			gatherTime = m.timeout / 20
		}
		b.timer = time.AfterFunc(gatherTime, func() { l.overdue(b) })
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

// crowded reports whether the lane has crowdedRequests in flight. The caller must hold mu.
func (l *lane) crowded() bool { return l.requests >= crowdedRequests }

// startHedge reports whether the lane has room for a second copy of a call. The caller must then call ended.
func (l *lane) startHedge(r *request) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.repeated && l.crowded() {
		return false
	}
	l.requests++
	l.calls++
	return true
}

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

const (
	// stallTime is how long a batch of reserves waits for a node that confirms no writes before it counts as stalled.
	stallTime = 250 * time.Millisecond
	// maxBatchResponse limits the response to a batch. Beyond it, large replays would delay the other members, so all
	// are repeated alone.
	maxBatchResponse = maxBatchCalls * maxCombinedBody
)

var errMemberEnded = errors.New("a call of the batch has ended before it was sent")

// batch is a request that contains several calls. It has no deadline of its own, but ends when the last call has left.
type batch struct {
	lane    *lane
	cluster string // that all members are meant for
	ctx     context.Context
	cancel  context.CancelFunc

	// lane.mu protects these fields. After the launch, only run changes members.
	members []*member
	bytes   int
	waiting int         // the members that have not left
	timer   *time.Timer // limits the gathering
	aborted bool        // the body was withheld

	stalled chan struct{} // closed if the batch has reserves and takes too long
	done    chan struct{} // closed when the following fields are set
	role    string
	failure *failure // of the whole batch
	results []wire.Result
}

func newBatch(l *lane, cluster string) *batch {
	b := &batch{lane: l, cluster: cluster, stalled: make(chan struct{}), done: make(chan struct{})}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	return b
}

// add adds a member. The caller must hold lane.mu.
func (b *batch) add(m *member) {
	b.members = append(b.members, m)
	b.bytes += len(m.call.Body)
	b.waiting++
}

// leave removes a member whose try has ended, and reports whether it may have been sent. If not, it never will be.
func (b *batch) leave(m *member) (sent bool) {
	m.try.cancel(context.Canceled)
	l := b.lane
	l.mu.Lock()
	defer l.mu.Unlock()
	if b.waiting--; b.waiting == 0 {
		b.cancel() // The node drops the reserves that it has not proposed yet.
		if l.next == b {
			l.launch() // Later calls must not join it.
		}
	}
	return m.sent
}

// run sends the batch, and wakes up its members.
func (b *batch) run() {
	l := b.lane
	defer close(b.done)
	defer l.ended(len(b.members))
	if b.members = slices.DeleteFunc(b.members, (*member).ended); len(b.members) == 0 {
		return
	}
	ctx, shortest, longest := b.ctx, b.members[0].timeout, time.Duration(0)
	for _, m := range b.members {
		shortest, longest = min(shortest, m.timeout), max(longest, m.timeout)
		if tracehook.From(ctx) == nil { // These traces are not sampled. They keep the node from starting its own.
			ctx = tracehook.With(ctx, tracehook.From(m.try.ctx))
		}
	}
	reserves := l == &l.node.reserves
	if reserves {
		go b.watch(min(stallTime, shortest/4))
	}
	b.role, b.failure = l.client.exchange(ctx, l.node.url, b.request(), longest, 0, nil)
	if b.failure != nil && b.failure.tooLong {
		l.pause(largePause)
	}
	if slices.ContainsFunc(b.results, func(r wire.Result) bool {
		return r.Status == http.StatusCreated || r.Status == http.StatusAccepted || !reserves && r.Status == http.StatusOK
	}) {
		l.node.writes.Add(1)
	}
}

// request returns the request with the calls of all members.
func (b *batch) request() *request {
	// A common tenant is in the header, which the nodes of all releases accept.
	tenant := b.members[0].call.ID.Tenant
	if slices.ContainsFunc(b.members, func(m *member) bool { return m.call.ID.Tenant != tenant }) {
		tenant = ""
	}
	calls := make([]wire.Call, len(b.members))
	for i, m := range b.members {
		m.index, calls[i] = i, m.call
		if tenant != "" {
			calls[i].ID.Tenant = ""
		}
	}
	return &request{
		method: http.MethodPost, path: "/v1/batch", tenant: tenant, body: wire.EncodeBatch(calls), batch: b,
		decode: func(body []byte) (err error) {
			b.results, err = wire.DecodeResults(body, len(calls))
			return err
		},
	}
}

// watch marks the batch as stalled if the node confirms no writes for d. The lane then sends all calls alone until
// the batch has ended. A node that is only busy does not stall batches, because it needs them most.
func (b *batch) watch(d time.Duration) {
	l := b.lane
	writes := l.node.writes.Load()
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		select {
		case <-b.done:
			return
		case <-timer.C:
		}
		now := l.node.writes.Load()
		if now == writes {
			break
		}
		writes = now
		timer.Reset(d)
	}
	l.stalled.Add(1)
	defer l.stalled.Add(-1)
	close(b.stalled)
	<-b.done
}

// batchBody is the body of a batch. A connection can take seconds, so it checks only at the first Read that all members
// are still waiting.
type batchBody struct {
	io.Reader
	batch   *batch
	started bool
}

// Read implements io.Reader.
func (r *batchBody) Read(p []byte) (int, error) {
	if !r.started && !r.batch.start() {
		return 0, errMemberEnded
	}
	r.started = true
	return r.Reader.Read(p)
}

// start marks all members as sent, or returns false if one has ended.
func (b *batch) start() bool {
	b.lane.mu.Lock()
	defer b.lane.mu.Unlock()
	if b.aborted = slices.ContainsFunc(b.members, (*member).ended); b.aborted {
		return false
	}
	for _, m := range b.members {
		m.sent = true
	}
	return true
}

// wasAborted reports whether the batch has failed because start returned false.
func (b *batch) wasAborted() bool {
	b.lane.mu.Lock()
	defer b.lane.mu.Unlock()
	return b.aborted
}

// member is a try that is part of a batch. Only the goroutine of its call decodes its result.
type member struct {
	r       *request
	call    wire.Call
	try     try
	began   time.Time
	timeout time.Duration

	index int  // of its result; valid when the batch is done
	sent  bool // protected by lane.mu
}

func (m *member) ended() bool { return m.try.ctx.Err() != nil }

// await returns the result of m as if it had been sent alone.
func (b *batch) await(ctx context.Context, m *member) (role string, f *failure) {
	m.try.limit(m.timeout, int64(len(m.call.Body)))
	defer m.try.timer.Stop()
	select {
	case <-b.done:
	case <-m.try.ctx.Done():
	case <-b.stalled:
		return b.hedge(ctx, m)
	}
	return b.finish(ctx, m)
}

// hedge also sends a reserve alone. It could be a replay, which needs no majority and must not wait for the other
// members. Both copies have the same owner, like the tries of a call.
func (b *batch) hedge(ctx context.Context, m *member) (role string, f *failure) {
	for m.ended() || !b.lane.startHedge(m.r) {
		select {
		case <-time.After(stallTime):
			continue
		case <-b.done:
		case <-m.try.ctx.Done():
		}
		return b.finish(ctx, m)
	}
	hedging, stop := context.WithCancel(ctx) // ends early if the copy in the batch succeeds
	defer stop()
	go func() {
		select {
		case <-b.done:
			if !m.ended() && b.failure == nil && b.results[m.index].Status < 300 {
				stop()
			}
		case <-hedging.Done():
		}
	}()
	role, alone := b.sendAlone(hedging, m)
	b.lane.ended(1)
	if alone == nil {
		b.leave(m)
		return role, nil
	}
	select { // A refusal does not count while the other copy can still be granted.
	case <-b.done:
	case <-m.try.ctx.Done():
	}
	role, f = b.finish(ctx, m)
	if f != nil && !alone.unsent {
		if f.final && !alone.final {
			return role, alone
		}
		f.unsent = false
	}
	return role, f
}

// finish returns the result of m after the batch or the try has ended. It repeats m alone if the batch can be the reason
// for a failure.
func (b *batch) finish(ctx context.Context, m *member) (role string, f *failure) {
	ended := context.Cause(m.try.ctx)
	if sent := b.leave(m); ended != nil {
		return "", noResponse(b.lane.node.url, ended, !sent)
	}
	if b.failure != nil && b.wasAborted() {
		return b.sendAlone(ctx, m)
	}
	f = b.resultOf(m)
	if f == nil || !b.mayHaveCaused(f) {
		return b.role, f
	}
	role, alone := b.sendAlone(ctx, m)
	if f.status < 500 && !f.tooLong && (alone == nil || alone.final && alone.status != f.status) {
		b.lane.pause(refusedPause)
	}
	if alone != nil && !f.final {
		alone.unsent, alone.earlier = false, true
		if (f.tooLong || f.status >= 500) && alone.problem.Code == onced.CodeRateLimited {
			// The first copy may have been granted. The caller only cancels its owner after CodeUnavailable.
			alone.problem = &onced.Problem{Code: onced.CodeUnavailable, Detail: f.problem.Detail + "; " + alone.problem.Detail, RetryAfter: alone.problem.RetryAfter}
		}
	}
	return role, alone
}

// mayHaveCaused reports whether a member could have another result than f if it were sent alone.
func (b *batch) mayHaveCaused(f *failure) bool {
	if b.failure != nil { // For example, a proxy allows only some paths or sizes.
		return f.status != 0 || f.tooLong
	}
	return f.problem.Code == onced.CodeInvalidRequest // The nodes of earlier releases do not know all fields.
}

// resultOf decodes the result of m, which belongs to a batch that is done.
func (b *batch) resultOf(m *member) *failure {
	if b.failure != nil {
		f, p := *b.failure, *b.failure.problem // Callers can change their problem.
		f.problem = &p
		return &f
	}
	result := b.results[m.index]
	if limit := b.lane.client.MaxResponseBytes; int64(len(result.Body)) > limit {
		return tooLong(b.lane.node.url, limit)
	}
	return interpret(b.lane.node.url, m.r, result, problemHeader)
}

// problemHeader stands for the header of a result in a batch. Only that of a problem is read.
var problemHeader = http.Header{"Content-Type": {wire.ProblemType}}

// sendAlone sends m as an individual call, in the time that its try has left.
func (b *batch) sendAlone(ctx context.Context, m *member) (role string, f *failure) {
	left := max(m.timeout-time.Since(m.began), minTryTimeout)
	return b.lane.client.exchange(ctx, b.lane.node.url, m.r, left, 0, m.try.check)
}
