package gateway

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/admission"
	"github.com/onced/onced/gateway/internal/breaker"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
)

// routeLimits is what a route knows of its requests to the upstream. It outlives a reload.
type routeLimits struct {
	limiter           // its slots
	listeners limiter // for late responses
	breaker   breaker.Breaker
}

// enter takes one of the route's slots. It returns false if no slot is free.
func (g *Gateway) enter(cfg *activeConfig, p *routes.Policy, account string) bool {
	if !cfg.limiters[p.Match].acquire(account) {
		return false
	}
	g.Meter.InFlight(p.Match, 1)
	return true
}

// leave frees a slot that enter has taken.
func (g *Gateway) leave(cfg *activeConfig, p *routes.Policy, account string) {
	cfg.limiters[p.Match].release(account)
	g.Meter.InFlight(p.Match, -1)
}

// leave gives up what a round has taken.
func (o *operation) leave() {
	o.circuit.End(breaker.Neutral)
	o.freeSlot()
}

// takeSlot takes a slot for the operation. It returns false if no slot is free.
func (o *operation) takeSlot() bool {
	o.admitted = o.g.enter(o.cfg, o.policy, o.id.Tenant)
	return o.admitted
}

// freeSlot frees the operation's slot, if it has one.
func (o *operation) freeSlot() {
	if o.admitted {
		o.admitted = false
		o.g.leave(o.cfg, o.policy, o.id.Tenant)
	}
}

// admission returns the admission of the operation's current reserve.
func (o *operation) admission() *admission.Admission {
	return &admission.Admission{
		Keeper: o.g.Keeper, Internal: o.g.Internal, RequestTimeout: o.g.RequestTimeout,
		Request: &o.reservation.Request, Wait: o.wait, Client: o.req.Context(), Closing: o.g.closing,
		Round: o.round, ReplayOnly: o.replayWithoutSlot, Settle: o.settleBlockers,
	}
}

// round waits for the breaker, takes a slot, and then reserves the key. The order matters, because a reservation that cannot run
// would block the key.
func (o *operation) round(left time.Duration) admission.Result {
	end := time.Now().Add(left)
	if err := o.passBreaker(left); err != nil {
		o.leave()
		return admission.Result{Err: err}
	}
	if !o.admitted {
		o.g.gated.gate.Overflowed()
		o.leave()
		return admission.Result{NoSlot: true}
	}
	if o.delayed {
		left = max(time.Until(end), 0)
	}
	r := o.reserve(left)
	if r.Err == nil && !r.Replayed && o.checkStillWanted() != nil {
		o.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
		r.Err = errNotWanted
	}
	if r.Err != nil || r.Replayed {
		o.leave()
	}
	if denial := r.Order.Denied(r.Err); r.Err != nil && denial != nil {
		o.noteDenial(denial)
		r.Err = denial
	}
	return r
}

// reserve reserves the key. If the outcome of an earlier attempt is unknown and the route has a lookup, it
// looks up the operation. During a gap, it does so before it returns a reservation.
func (o *operation) reserve(left time.Duration) admission.Result {
	o.reservation.State = protect.State{
		CanLookUp: o.policy.CanProbe(), AsksInGap: o.policy.AsksInGap(), SharedLookup: o.cfg.SharesLookup(o.policy),
	}
	// A wait inside the reserve saves calls. But it holds the slot, and does not look up a blocker that becomes unknown.
	wait := left
	if o.policy.IsGuarded() || o.cfg.limiters[o.policy.Match].busy() {
		wait = 0
	}
	r := admission.Reserve(o.req.Context(), o.reservation, o.order, wait)
	if o.reservation.State.Step == protect.LookUp {
		order := r.Order
		r = o.lookUp(r.Err, left)
		r.Order = cmp.Or(r.Order, order)
	} else if onced.CodeOf(r.Err) == onced.CodeOutcomeUnknown && !o.policy.HasPays() { // The node knows what the lookup of an order can settle.
		r.Err = o.adviseWithoutLookup(r.Err)
	}
	o.hadLabels = o.hadLabels || r.Record.Attempt > 1
	switch o.reservation.State.Step {
	case protect.Ask:
		r.ReserveResult, r.Err = o.askInGap(r.ReserveResult)
	case protect.Release: // the reservation could not be confirmed
		o.settle(protect.Ending{Outcome: protect.NotExecuted}, nil)
	}
	return r
}

// replayWithoutSlot handles a request when the route has no free slot. It can still respond with a replay or a
// conflict if the node's own table has the completed record. All other requests fail, and the client has to retry
// them.
func (o *operation) replayWithoutSlot() (onced.ReserveResult, error) {
	defer o.g.gated.reads.Add(-1)
	if o.g.gated.reads.Add(1) > maxReads && !o.g.gated.hasSeen(o.id.Key) {
		return onced.ReserveResult{}, o.g.overloaded(o.policy)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.req.Context()), o.g.RequestTimeout)
	defer cancel()
	rec, err := o.g.Keeper.Get(ctx, onced.GetRequest{ID: o.id, Stale: true})
	// An imported record has no fingerprint until a reserve sets it.
	if err == nil && rec.State == onced.StateCompleted && rec.Fingerprint != "" && rec.ExpiresAt.Time().After(time.Now()) {
		if o.reservation.Matches(rec) {
			return onced.ReserveResult{Replayed: true, Record: rec}, nil
		}
		if !protect.MayBeEarlier(rec) { // Otherwise, only a reserve can tell whether this is a conflict.
			return o.reservation.ReplayRedirect(ctx, onced.ConflictWith(rec))
		}
	}
	return onced.ReserveResult{}, o.g.overloaded(o.policy)
}

// overloaded counts a request that was rejected because the route has no free slot, and returns its error.
func (g *Gateway) overloaded(p *routes.Policy) error {
	g.Meter.Overloaded(p.Match, "max_concurrent")
	return &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: time.Second, Detail: fmt.Sprintf(
		"the route has reached its limit of %d concurrent requests (max_concurrent); nothing was started", p.MaxConcurrent)}
}
