package gateway

import (
	"cmp"
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/admission"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
)

// This file connects requests to package lookup. It contains what needs the reservation or the client.

// newResolver returns the gateway's resolver. Deps must be final.
func (g *Gateway) newResolver() *lookup.Resolver {
	return lookup.NewResolver(lookup.Deps{
		Settler: g.settler(), Upstream: g.upstream, Logger: g.Logger, Start: g.running.start, Done: g.running.done, Owns: g.owns,
		Settings: func() *routes.Settings { return g.config.Load().Settings },
		Observe:  func(route string, result lookup.Result) { g.Observe(Event{Route: route, Probe: ProbeResult(result)}) },
	})
}

func (g *Gateway) settler() lookup.Settler {
	return lookup.Settler{Keeper: g.Keeper, Internal: g.Internal, RequestTimeout: g.RequestTimeout, Console: g.Console}
}

// query returns the lookup for the operation's own key.
func (o *operation) query() *lookup.Query {
	return &lookup.Query{
		Upstream: o.g.upstream, Settings: o.cfg.Settings, Match: o.match, ID: o.id, Request: o.req, RequestTimeout: o.g.RequestTimeout, Log: o.log,
	}
}

// lookUp queries the upstream about an operation whose outcome is unknown, on behalf of a duplicate
// (docs/lookups.md). refusal has the operation's record, and is the client's error if the lookup does not settle the
// outcome. wait limits the wait for another lookup.
func (o *operation) lookUp(refusal error, wait time.Duration) (r admission.Result) {
	rec := *onced.AsProblem(refusal).Record
	q := o.query()
	if q.AwaitsOperator(rec) || rec.ErasedAt != 0 { // The cluster would refuse to take an erased record over.
		return admission.Result{Err: adviseUnknown(refusal, 0, 0)}
	}
	if rec.RouteDigest != "" && !o.g.owns(rec) { // Without a digest, the equal fingerprint shows that the secret is the same.
		if o.g.logLimit.due(o.policy.Match, "other service") {
			o.recordLog(rec).Warn("gateway: not looking up a key that may belong to another service; see docs/cluster.md#several-services")
		}
		return admission.Result{Err: adviseWithLookup(refusal, o.policy, rec, onced.InstantOf(time.Now()))}
	}
	o.spreadRetries(rec)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.req.Context()), 2*o.g.RequestTimeout+wait+q.MaxDuration())
	defer cancel()
	lockErr := o.g.settler().Settle(ctx, q, rec, lookup.Options{Wait: wait}, func(f lookup.Finding) {
		o.probe, o.hadLabels = ProbeResult(f.Result), rec.Subject != nil
		switch f.Result {
		case lookup.Found: // If another response has been stored in the meantime, that one counts.
			o.reservation.End(f.Ending)
			result, _ := o.reservation.Record(ctx)
			r.ReserveResult, r.Err = o.replayFound(result, refusal)
		case lookup.NotFound: // the duplicate takes over
			o.reservation.State = o.reservation.State.Next(protect.Event{Outcome: protect.NotExecuted})
			r = admission.Reserve(ctx, o.reservation, o.order, 0)
		case lookup.Ambiguous:
			r.Err = adviseUnknown(refusal, 0, 0)
		default:
			r.Err = adviseWithLookup(refusal, o.policy, rec, f.Now)
			r.CanLookUp, r.ProofIn = true, o.policy.AttemptWindow(rec).Ends(rec).Sub(f.Now)
		}
	})
	if lockErr != nil { // someone else is looking up the operation
		left := time.Second
		if other := onced.AsProblem(lockErr).Record; other != nil && other.LeaseExpiresAt.Add(-other.Lease) > o.policy.AttemptWindow(rec).RetryUntil(rec) {
			left = 0 // that lookup started after the advice had ended
		}
		return admission.Result{Err: adviseUnknown(refusal, 0, left)}
	}
	return r
}

// replayFound returns the replay after a lookup.FoundEnding was recorded with result, or refusal if it was not.
func (o *operation) replayFound(result protect.Result, refusal error) (onced.ReserveResult, error) {
	switch {
	case result.Other != nil:
		return onced.ReserveResult{Replayed: true, Record: *result.Other}, nil
	case result.Refusal != nil:
		return onced.ReserveResult{}, result.Refusal
	case !result.Recorded:
		return onced.ReserveResult{}, refusal
	}
	rec := onced.Record{ID: o.id, State: onced.StateCompleted, ExpiresAt: result.Expires, Response: o.reservation.Response()}
	return onced.ReserveResult{Replayed: true, Record: rec}, nil
}

// settleBlockers implements [admission.Admission.Settle].
func (o *operation) settleBlockers(blockers []onced.Record, refusal error) (bool, error) {
	changed, last, advised := o.g.resolver.SettleBlockers(o.background(), lookup.Blocked{
		Settings: o.cfg.Settings, Policy: o.policy, Tenant: o.id.Tenant, Fingerprint: o.fingerprint, Request: o.req,
	}, blockers, refusal)
	o.probe = cmp.Or(ProbeResult(last), o.probe)
	if o.policy.HasPays() && onced.AsProblem(refusal).Advice() == onced.RetrySameKey { // The lookup of the order can settle them, too.
		return changed, refusal
	}
	return changed, advised
}

// adviseUnknown returns an outcome_unknown problem with the advice for the client, see [onced.Problem.AdviseUnknown].
func adviseUnknown(refusal error, age, left time.Duration) error {
	p := *onced.AsProblem(refusal)
	p.AdviseUnknown(age, left)
	return &p
}

// adviseWithLookup is adviseUnknown for a route with a lookup. now is the cluster's time.
func adviseWithLookup(refusal error, p *routes.Policy, rec onced.Record, now onced.Instant) error {
	return adviseUnknown(refusal, now.Sub(rec.UnknownSince()), p.AttemptWindow(rec).RetryUntil(rec).Sub(now))
}

// adviseWithoutLookup is adviseUnknown for a route without a lookup. Once the gateway that ran the operation has given
// up on it, only an operator can settle the outcome. The advice never lasts longer than that of the node, because this
// machine's clock can be wrong.
func (o *operation) adviseWithoutLookup(refusal error) error {
	p := onced.AsProblem(refusal)
	rec := p.Record
	if rec == nil {
		return refusal
	}
	window := o.policy.AttemptWindow(*rec)
	window.After = 0
	now, left := onced.InstantOf(time.Now()), time.Duration(0)
	if rec.ReportedUnknownAt == 0 && p.Advice() != onced.RetryStop {
		left = window.Ends(*rec).Sub(now)
	}
	return adviseUnknown(refusal, now.Sub(rec.UnknownSince()), left)
}
