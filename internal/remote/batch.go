package remote

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"time"

	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/internal/wire"
)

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
