package lookup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// This file looks up the unknown operations for which a guard has refused a request. They have other keys, and can belong
// to other routes and accounts. A lookup in the wrong account or service would not find them, and the order would be paid
// again.

// The limits for those lookups.
const (
	MaxBlockerLookups = 4  // for one request without a pause
	maxRecentBlockers = 64 // lookups of a gateway that are in flight or in their pause
)

// Blocked is a request that a guard has refused.
type Blocked struct {
	Settings    *routes.Settings // with which the request started
	Policy      *routes.Policy
	Tenant      string
	Fingerprint string
	Request     *http.Request // Its context ends the wait for the lookup of another request.
}

// SettleBlockers looks up the unknown operations that have caused refusal, a guard_outcome_unknown problem. It reports
// whether all have changed, and returns the problem with the advice that applies if they have not. last is the result of the
// last lookup that it has sent, or "". ctx must outlive the request, because others can wait for the same lookups.
func (r *Resolver) SettleBlockers(ctx context.Context, b Blocked, blockers []onced.Record, refusal error) (changed bool, last Result, _ error) {
	p, age, left := *onced.AsProblem(refusal), time.Duration(0), MaxAge
	changed = true
	for i, rec := range blockers {
		q := r.blockerQuery(b, rec)
		if q != nil && i < MaxBlockerLookups {
			settled, result := r.lookUpBlocker(ctx, b, q, rec)
			if last = cmp.Or(result, last); settled {
				continue
			}
		}
		changed, age = false, max(age, time.Since(rec.UnknownSince().Time()))
		left = min(left, TimeToSettle(b.Settings, rec, q != nil, refusal))
	}
	p.AdviseGuard(age, left)
	return changed, last, &p
}

// TimeToSettle returns how much longer a client should wait for an unknown record. ours reports whether this gateway can
// look it up.
func TimeToSettle(s *routes.Settings, rec onced.Record, ours bool, refusal error) time.Duration {
	policy := s.PolicyOf(rec)
	switch {
	case ours:
		return MaxAge - time.Since(rec.UnknownSince().Time())
	case policy == nil: // The node knows more about the operations of other callers.
		return onced.AsProblem(refusal).RetryAfter
	case rec.UnknownReason == stored.AmbiguousAtGateway:
		return 0
	case policy.CanProbe(): // The gateway that ran it has the credentials for a lookup.
		return time.Until(policy.AttemptWindow(rec).RetryUntil(rec).Time())
	case rec.ReportedUnknownAt == 0: // That gateway may still have the response.
		return time.Until(protect.AttemptWindow{Timeout: policy.AttemptWindow(rec).Timeout}.Ends(rec).Time())
	}
	return 0
}

// blockerQuery returns the query for an unknown record, or nil. The headers of the record's own request
// are the best choice until its credentials may have expired.
func (r *Resolver) blockerQuery(b Blocked, rec onced.Record) *Query {
	age := time.Since(rec.UnknownSince().Time())
	if age > MaxAge {
		return nil
	}
	var original *Query
	if request := r.requestOf(rec); request != nil {
		original = r.QueryFor(rec, request)
	}
	borrowed, configured := r.borrowedQuery(b, rec), r.QueryFor(rec, nil)
	switch {
	case age <= senderFirst:
		return cmp.Or(original, borrowed, configured)
	case len(b.Settings.ProbeHeaders) > 0:
		return cmp.Or(borrowed, configured, original)
	}
	return cmp.Or(borrowed, original, configured)
}

// borrowedQuery returns a query for rec with the headers of the blocked request, or nil. Both must belong to the
// same account and the same service, and agree in the headers that distinguish operations.
func (r *Resolver) borrowedQuery(b Blocked, rec onced.Record) *Query {
	policy, own := b.Settings.PolicyOf(rec), outbound.TargetOf(b.Request)
	t, ok := outbound.ParseTarget(rec.Request)
	switch {
	case policy == nil, rec.Tenant != b.Tenant, !ok, t.String() != rec.Request, !r.deps.Owns(rec):
		return nil
	case b.Settings.PolicyForLookup(rec) != policy && (t.URL.Host != own.URL.Host || !reflect.DeepEqual(t.Forwarded, own.Forwarded)):
		return nil
	case policy.ComparesHeaders() && rec.Fingerprint != b.Fingerprint:
		return nil
	}
	request := &http.Request{
		Method: t.Method, URL: &url.URL{Path: t.URL.Path, RawPath: t.URL.RawPath}, Header: maps.Clone(b.Request.Header),
		RemoteAddr: b.Request.RemoteAddr, TLS: b.Request.TLS,
	}
	b.Policy.DeleteKey(request.Header)
	policy.DeleteKey(request.Header)
	q := r.QueryFor(rec, t.Addressed(request.WithContext(b.Request.Context())))
	if q == nil || q.Match.Policy.Match != rec.Route {
		return nil
	}
	return q
}

// lookUpBlocker looks up rec, or waits for the request that is doing so. It reports whether that attempt is no longer unknown.
// The result is "" unless this call has sent a lookup.
func (r *Resolver) lookUpBlocker(ctx context.Context, b Blocked, q *Query, rec onced.Record) (settled bool, result Result) {
	flight, first := r.blockers.join(rec)
	switch {
	case flight == nil:
		return false, ""
	case first:
		defer r.blockers.end(rec, flight)
		wait := q.timeout() // for a lookup in the background, or of another gateway
		ctx, cancel := context.WithTimeout(ctx, 3*r.deps.RequestTimeout+wait+q.MaxDuration())
		defer cancel()
		err := r.deps.Settle(ctx, q, rec, Options{Wait: wait, Reread: true}, func(f Finding) {
			settled, result = r.deps.record(ctx, rec, f), f.Result
		})
		flight.settled = settled || errors.Is(err, errSettled)
		return flight.settled, result
	}
	select {
	case <-flight.done:
		return flight.settled, ""
	case <-b.Request.Context().Done():
		return false, ""
	}
}

// blockerLookups limits the lookups that refused requests cause. An attempt has one at a time, and a pause after it. The
// zero value is ready to use.
type blockerLookups struct {
	mu     sync.Mutex
	recent map[blockerAttempt]*blockerFlight
}

type blockerAttempt struct {
	id    onced.ID
	token onced.Token
}

// blockerFlight is one of those lookups.
type blockerFlight struct {
	done    chan struct{}
	settled bool // immutable once done is closed
}

// join returns the recent lookup for rec, or nil if there are too many others. If first is true, the caller must perform it
// and then call end.
func (b *blockerLookups) join(rec onced.Record) (f *blockerFlight, first bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	attempt := blockerAttempt{rec.ID, rec.Token}
	if f = b.recent[attempt]; f != nil || len(b.recent) >= maxRecentBlockers {
		return f, false
	}
	if b.recent == nil {
		b.recent = map[blockerAttempt]*blockerFlight{}
	}
	f = &blockerFlight{done: make(chan struct{})}
	b.recent[attempt] = f
	return f, true
}

func (b *blockerLookups) end(rec onced.Record, f *blockerFlight) {
	close(f.done)
	forget := func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.recent, blockerAttempt{rec.ID, rec.Token})
	}
	if f.settled {
		forget()
	} else {
		time.AfterFunc(MinPause, forget)
	}
}

// requestOf returns the client's request for the unknown attempt of rec, or nil if it is not in memory.
func (r *Resolver) requestOf(rec onced.Record) *http.Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	if u := r.unknown[rec.ID]; u != nil && u.token == rec.Token {
		return u.request
	}
	return nil
}
