package remote

import (
	"context"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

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
	if m.ended() {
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
