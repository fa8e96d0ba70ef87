package gateway

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/admission"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// This file connects requests to package lookup. It contains what needs the reservation or the client.

// newResolver returns the gateway's resolver. Deps must be final.
func (g *Gateway) newResolver() *lookup.Resolver {
	return lookup.NewResolver(lookup.Deps{
		Settler: g.settler(), Upstream: g.upstream, Logger: g.Logger, Start: g.running.start, Done: g.running.done, Owns: g.owns,
		Lookups:  g.Lookups,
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
		o.probe = ProbeResult(f.Result)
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

// This part checks a 401 or a 429 with the route's lookup. A service can pass on either status from its provider after the
// operation has had its effect (docs/gateway.md#outcomes).

// doubt reports whether the response needs that check. Its outcome is then unknown until confirm has the evidence.
func (o *operation) doubt(r *response, h http.Header) bool {
	_, reported := protect.ReportedOutcome(h)
	switch {
	case reported, r.outcome != protect.NotExecuted, !o.policy.CanProbe():
		return false
	case r.meaning == http.StatusUnauthorized && o.policy.Contract.Acknowledges: // A forged delivery must not block the real event.
		return false
	case r.meaning != http.StatusUnauthorized && r.meaning != http.StatusTooManyRequests:
		return false
	}
	r.outcome, r.reason = protect.Unknown, stored.UnconfirmedRejection
	return true
}

// confirm looks up the operation of a doubted response. If it has happened, confirm stores and sends what the lookup has found,
// and returns true. Otherwise, it updates r. The handler has responded, so "not found" counts at once.
func (o *operation) confirm(r *response) (responded bool) {
	attempt := onced.Record{Token: o.token, Attempt: o.attempt}
	ctx, q := context.WithoutCancel(o.req.Context()), o.query()
	found, err := q.Send(ctx, attempt)
	rejectedAlike := lookup.StatusOf(err) == r.meaning
	loginExpired := rejectedAlike && r.meaning == http.StatusUnauthorized
	switch {
	case found != nil && o.g.settler().MayFindOther(ctx, q):
		o.probe = ProbeAmbiguous
	case found != nil:
		o.probe = ProbeFound
		o.log.Info("gateway: the lookup found that the operation happened despite its status", "status", r.meaning)
		o.sendFound(o.settle(lookup.FoundEnding(o.policy, found), nil))
		return true
	case err == nil || loginExpired:
		o.probe = ProbeNotFound
		r.outcome, r.reason = protect.NotExecuted, ""
	default:
		o.probe = ProbeFailed
		r.throttled = rejectedAlike
		o.logUnknown(r.reason + ": " + err.Error())
	}
	return false
}

// spreadRetries delays the retry of an unconfirmed rejection for a moment. Throttled clients return together, and their lookups
// would use up the rate limit before any of them can run.
func (o *operation) spreadRetries(rec onced.Record) {
	if rec.UnknownReason == stored.UnconfirmedRejection {
		ctx, cancel := o.admission().WaitContext(rand.N(time.Second))
		defer cancel()
		<-ctx.Done()
	}
}

var errNotStored = errors.New("the response is not stored")

// sendFound responds with what a lookup has found, once that is stored.
func (o *operation) sendFound(result protect.Result) {
	if found, err := o.replayFound(result, errNotStored); err == nil {
		o.replay(found.Record)
	} else {
		o.sendUnknown(true)
	}
}

// This part handles reservations that the cluster grants during a gap, in which it may lack the records of operations
// that ran (spec §3.12).

// onlyAsks reports whether the holder that caused a refusal is still asking the service. Its operation may never start,
// so a duplicate must not receive 202.
func (o *operation) onlyAsks(refusal error) bool {
	rec := onced.AsProblem(refusal).Record
	if rec == nil { // The lookup of an order has no record.
		return o.policy.HasPays()
	}
	return rec.GapQuietAt != 0 && o.policy.AsksInGap()
}

// askInGap asks the service whether the operation has run before the gap. Like a reserve, it returns a replay, the
// reservation, or an error.
func (o *operation) askInGap(granted onced.ReserveResult) (onced.ReserveResult, error) {
	rec := granted.Record
	var response *onced.Response
	var failure error
	unconfirmed := o.reservation.Ask(o.background(), rec, func() protect.Outcome {
		// The lookup is about earlier attempts. A service that rejects the token of a lookup from then on must accept ours.
		earlier := onced.Record{Token: max(rec.Token, 2) - 1, Attempt: max(rec.Attempt, 2) - 1}
		switch response, failure = o.query().Send(context.WithoutCancel(o.req.Context()), earlier); {
		case failure != nil:
			return protect.Unknown
		case response != nil:
			return protect.Executed
		}
		return protect.NotExecuted
	})
	o.probe = ProbeNotFound
	switch o.reservation.State.Step {
	case protect.Run:
		return granted, nil
	case protect.Complete:
		o.probe = ProbeFound
		o.recordLog(rec).Info("gateway: the lookup found that the operation happened before the gap", "status", response.Status)
		o.reservation.StartRenewing(o.background())
		return o.replayFound(o.settle(lookup.FoundEnding(o.policy, response), nil), gapProblem("its result could not be stored yet", 0))
	case protect.Report:
		o.probe = ProbeAmbiguous
		o.recordLog(rec).Warn("gateway: the outcome of the operation is unknown", "reason", stored.AmbiguousAtGateway, o.consoleLink())
		if result := o.settle(protect.Ending{Outcome: protect.Unknown, Reason: stored.AmbiguousAtGateway}, nil); result.Other != nil {
			return onced.ReserveResult{Replayed: true, Record: *result.Other}, nil
		}
		rec.State, rec.UnknownReason = onced.StateUnknown, stored.AmbiguousAtGateway
		return onced.ReserveResult{}, adviseUnknown(&onced.Problem{Code: onced.CodeOutcomeUnknown, Record: &rec}, 0, 0)
	}
	o.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
	return onced.ReserveResult{}, cmp.Or(unconfirmed, o.undecided(rec, failure))
}

// undecided returns the error for a request whose lookup failed or came too early, and otherwise nil.
func (o *operation) undecided(rec onced.Record, failure error) error {
	left := protect.UntilQuiet(rec, o.policy.Lease)
	switch {
	case failure != nil:
		o.probe = ProbeFailed
		if o.g.logLimit.due(o.policy.Match, string(o.probe)) {
			o.recordLog(rec).Error("gateway: the lookup did not settle the outcome, so requests get 503 during the gap; "+
				"fix the lookup, or see onced status for how to end the gap",
				"route", o.policy.Match, "reason", failure)
		}
		return gapProblem("the service could not tell whether it has", 0)
	case left > 0:
		o.probe = ProbeTooEarly
		if o.g.logLimit.due(o.policy.Match, string(o.probe)) {
			o.log.Warn("gateway: new keys get 503 until no attempt from before the gap can be running", "route", o.policy.Match, "left", left)
		}
		return gapProblem("an earlier attempt may still be running", left)
	}
	return nil
}

// gapProblem returns the error for a request that can neither run nor be replayed yet.
func gapProblem(reason string, left time.Duration) error {
	return &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: max(left, time.Second),
		Detail: "records are missing, so this operation may have run before, and " + reason + "; nothing was started; retry with the same key"}
}

// owns reports whether the attempt of an unknown record went to this gateway's service. A lookup in another service would
// not find it, and it would run again. If the last round of claims cannot tell yet, the result is false.
func (g *Gateway) owns(rec onced.Record) bool {
	cfg, list := g.config.Load(), g.claims.list.Load()
	switch {
	case g.Routes == nil, cfg.used[rec.RouteDigest]:
		return true
	case rec.RouteDigest == "" && cfg.PolicyForLookup(rec) != nil:
		return true
	case list == nil:
		return false
	}
	if writer := list.Find(rec.RouteDigest); writer != nil {
		renamed := !list.Running(writer) && cfg.sentFromHere(rec)
		return renamed || cfg.sameService(list, writer)
	}
	// The record has no digest, or the route is very new or forgotten. Any route with the record's match can
	// have written it, including one that is newer than the list.
	return rec.CreatedAt < list.Now && !slices.ContainsFunc(list.Routes, func(s routelist.RouteState) bool {
		return s.Match == rec.Route && !cfg.sameService(list, &s)
	})
}

// sameService reports whether a route of the list belongs to the service of cfg.
func (cfg *activeConfig) sameService(l *routelist.RouteList, route *routelist.RouteState) bool {
	return slices.ContainsFunc(cfg.claimed, func(r claimedRoute) bool {
		own := l.Find(r.digest)
		return own != nil && !routelist.ServicesDiffer(own, route)
	})
}

// sentFromHere reports whether a record is known to have the secret, the upstream, and the machine of cfg.
func (cfg *activeConfig) sentFromHere(rec onced.Record) bool {
	return cfg.ProbeHeaders == nil && cfg.PolicyForLookup(rec) != nil
}
