package gateway

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/breaker"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
)

// This file connects requests to package breaker.

// delayedOverhead is what a delayed request counts besides its body, for its connection and its goroutines.
const delayedOverhead = 16 << 10

var errNotWanted = onced.Problemf(onced.CodeUnavailable, "the client has left or the gateway is shutting down; nothing was started")

// passBreaker takes a slot if one is free, unless the route's breaker refuses the request. The breaker concerns only keys without
// a record, and first delays them. left is the rest of the request's wait.
func (o *operation) passBreaker(left time.Duration) error {
	if !o.policy.HasBreaker {
		o.takeSlot()
		return nil
	}
	route := o.policy.Match
	target := breaker.TargetOf(o.req, o.body)
	o.circuit = o.cfg.limiters[route].breaker.Attempt(o.id.Tenant, target, o.policy.Timeout, o.policy.BreakerWait)
	cause := o.circuit.Stopped()
	if cause == "" {
		if o.takeSlot() || !o.circuit.HasDelayed() {
			return nil
		}
	}

	isNew, err := o.isNewKey()
	if isNew {
		if cause != "" && o.g.logLimit.due(route, cause) {
			o.log.Warn("gateway: the circuit breaker delays or refuses new keys, because the service "+cause, "route", route, "tenant", o.id.Tenant)
		}
		if o.delay(left) {
			return o.checkStillWanted()
		}
		if o.delayed { // A duplicate may have run meanwhile.
			isNew, err = o.isNewKey()
			cause = cmp.Or(o.circuit.Stopped(), cause)
		}
	}
	switch {
	case err != nil:
		return err
	case !isNew:
		o.takeSlot()
	case cause != "":
		return o.refuseNewKey(cause)
	}
	return o.checkStillWanted()
}

// isNewKey reports whether the key has no record. It needs no majority, because a replay needs none.
func (o *operation) isNewKey() (bool, error) {
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	_, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: o.id, Stale: true})
	if onced.CodeOf(err) == onced.CodeUnavailable {
		return false, err
	}
	return onced.CodeOf(err) == onced.CodeKeyNotFound, nil
}

// delay waits until the breaker lets the request pass and it has a slot, and reports whether it has one. Delayed
// requests may use only a part of the memory for bodies, so that the rest remains for replays.
func (o *operation) delay(left time.Duration) bool {
	left = max(left, o.policy.BreakerWait-time.Since(o.started))
	size := o.bodyBytes + delayedOverhead
	if left > 0 && o.g.delayed.tryAdd(o.id.Tenant, size, 0, o.cfg.Account.Single()) {
		defer o.g.delayed.add(o.id.Tenant, -size)
		o.delayed = true
	} else {
		left = 0
	}
	ctx, cancel := o.admission().WaitContext(left)
	defer cancel()
	return o.circuit.Await(ctx, o.takeSlot)
}

// checkStillWanted returns an error if a delayed request must not start. Its caller may have given up and paid in another way.
func (o *operation) checkStillWanted() error {
	if o.delayed && !o.admission().StillWanted() {
		return errNotWanted
	}
	return nil
}

// refuseNewKey counts a refusal of the breaker, and returns its error.
func (o *operation) refuseNewKey(cause string) error {
	route := o.policy.Match
	o.g.Meter.Overloaded(route, "breaker")
	o.g.counts.add(reports.Report{Warnings: []reports.Warning{{Kind: "breaker", Subject: reports.ShortenName(route)}}})
	problem := onced.Problemf(onced.CodeUpstreamUnavailable, "the service behind the gateway %s; nothing was started", cause)
	return retryAfter(problem, 5*time.Second)
}

// breakerResult returns what a response says about the service. A 4xx says nothing, because any client can cause one, and
// a service that has lost its database can still send it.
func (r *response) breakerResult() breaker.Result {
	blamesClient := r.meaning/100 == 4 && r.meaning != http.StatusRequestTimeout
	switch {
	case r.outcome == protect.Unknown && !blamesClient:
		return breaker.Failed
	case r.outcome == protect.Executed && r.meaning < 400:
		return breaker.Succeeded
	}
	return breaker.Neutral
}
