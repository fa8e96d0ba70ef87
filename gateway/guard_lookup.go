package gateway

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/protect"
)

// This file looks up the unknown operations for which a guard has refused a request. They have other keys, and can belong
// to other routes and accounts. A lookup in the wrong account or service would not find them, and the order would be paid
// again.

const (
	maxBlockerLookups = 4  // for one request without a pause
	maxRecentBlockers = 64 // lookups of a gateway that are in flight or in their pause
)

// lookUpBlockers looks up the operations that have caused a guard_outcome_unknown problem. It reports whether they have
// changed, and returns the problem with the advice that applies if they have not. first is false if the request has just done
// the same.
func (o *operation) lookUpBlockers(refusal error, first bool) (changed bool, _ error) {
	ctx, cancel := o.waitContext(o.g.RequestTimeout)
	defer cancel()
	blockers, err := o.blockers(ctx, onced.StateUnknown)
	if err != nil {
		o.log.Debug("gateway: listing the operations that block a request failed", "error", err)
		return false, refusal
	}
	if len(blockers) == 0 { // They have just been settled, or only a retry of their key can do that.
		return first, refusal
	}
	p, age, left := *onced.AsProblem(refusal), time.Duration(0), lookupsEnd
	changed = true
	for i, rec := range blockers {
		lookup := o.blockerLookup(rec)
		if lookup != nil && i < maxBlockerLookups && o.lookUpBlocker(lookup, rec) {
			continue
		}
		changed, age = false, max(age, time.Since(rec.UnknownSince().Time()))
		left = min(left, o.timeToSettle(rec, lookup != nil, refusal))
	}
	p.AdviseGuard(age, left)
	return changed, &p
}

// timeToSettle returns how much longer a client should wait for an unknown record. ours reports whether this gateway can
// look it up.
func (o *operation) timeToSettle(rec onced.Record, ours bool, refusal error) time.Duration {
	policy := o.cfg.PolicyOf(rec)
	switch {
	case ours:
		return lookupsEnd - time.Since(rec.UnknownSince().Time())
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

// blockerLookup returns an operation that can look up an unknown record, or nil. The headers of the record's own request
// are the best choice until its credentials may have expired.
func (o *operation) blockerLookup(rec onced.Record) *operation {
	age := time.Since(rec.UnknownSince().Time())
	if age > lookupsEnd {
		return nil
	}
	var original *operation
	if request := o.g.resolver.requestOf(rec); request != nil {
		original = o.g.lookupOperation(rec, request)
	}
	borrowed, configured := o.borrowedLookup(rec), o.g.lookupOperation(rec, nil)
	switch {
	case age <= senderFirst:
		return cmp.Or(original, borrowed, configured)
	case len(o.cfg.ProbeHeaders) > 0:
		return cmp.Or(borrowed, configured, original)
	}
	return cmp.Or(borrowed, original, configured)
}

// borrowedLookup returns an operation that looks up rec with the headers of this request, or nil. Both must belong to the
// same account and the same service, and agree in the headers that distinguish operations.
func (o *operation) borrowedLookup(rec onced.Record) *operation {
	policy, own := o.cfg.PolicyOf(rec), outbound.TargetOf(o.req)
	t, ok := outbound.ParseTarget(rec.Request)
	switch {
	case policy == nil, rec.Tenant != o.id.Tenant, !ok, t.String() != rec.Request:
		return nil
	case o.cfg.PolicyForLookup(rec) != policy && (t.URL.Host != own.URL.Host || !reflect.DeepEqual(t.Forwarded, own.Forwarded)):
		return nil
	case policy.ComparesHeaders() && rec.Fingerprint != o.fingerprint:
		return nil
	}
	request := &http.Request{
		Method: t.Method, URL: &url.URL{Path: t.URL.Path, RawPath: t.URL.RawPath}, Header: maps.Clone(o.req.Header), RemoteAddr: o.req.RemoteAddr, TLS: o.req.TLS,
	}
	o.policy.DeleteKey(request.Header)
	policy.DeleteKey(request.Header)
	lookup := o.g.lookupOperation(rec, t.Addressed(request.WithContext(o.req.Context())))
	if lookup == nil || lookup.policy.Match != rec.Route {
		return nil
	}
	return lookup
}

// lookUpBlocker looks up rec, or waits for the request that is doing so. It reports whether that attempt is no longer unknown.
func (o *operation) lookUpBlocker(lookup *operation, rec onced.Record) bool {
	flight, first := o.g.blockerLookups.join(rec)
	switch {
	case flight == nil:
		return false
	case first:
		defer o.g.blockerLookups.end(rec, flight)
		flight.settled = lookup.settleBlocker(o.background(), rec.Token)
		o.probe = cmp.Or(lookup.probe, o.probe)
		return flight.settled
	}
	select {
	case <-flight.done:
		return flight.settled
	case <-o.req.Context().Done():
		return false
	}
}

// settleBlocker looks up the unknown attempt with a token, and records its outcome. It reports whether the attempt is no
// longer unknown.
func (o *operation) settleBlocker(ctx context.Context, attempt onced.Token) bool {
	o.wait = o.lookupTimeout() // for a lookup in the background, or of another gateway
	ctx, cancel := context.WithTimeout(ctx, 3*o.g.RequestTimeout+o.wait+maxLookupRequests*o.lookupTimeout())
	defer cancel()
	lock, err := o.lockLookup(ctx)
	if err != nil {
		return false
	}
	defer o.unlockLookup(ctx, lock)
	rec, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: o.id})
	switch {
	case err != nil:
		return onced.CodeOf(err) == onced.CodeKeyNotFound
	case rec.State != onced.StateUnknown || rec.Token != attempt:
		return true
	}
	var response *onced.Response
	ending := protect.Ending{Outcome: protect.NotExecuted}
	if response, o.probe = o.findOutcome(ctx, rec, lock.now); o.probe == ProbeFound {
		ending = o.foundEnding(response)
	} else if o.probe != ProbeNotFound {
		return false
	}
	err = protect.Settle(ctx, o.g.Keeper, rec.ID, rec.Token, ending)
	return err == nil || protect.Lost(onced.CodeOf(err))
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
		time.AfterFunc(minLookupPause, forget)
	}
}

// requestOf returns the client's request for the unknown attempt of rec, or nil if it is not in memory.
func (r *resolver) requestOf(rec onced.Record) *http.Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	if u := r.unknown[rec.ID]; u != nil && u.token == rec.Token {
		return u.request
	}
	return nil
}
