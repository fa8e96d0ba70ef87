package gateway

import (
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/breaker"
	"github.com/onced/onced/internal/reportname"
	"github.com/onced/onced/protect"
)

// This file connects requests to package breaker.

// passBreaker returns an error if the route's breaker refuses the request. It refuses only keys without a record.
func (o *operation) passBreaker() error {
	if o.policy.HasBreaker {
		o.circuit = o.cfg.limiters[o.policy.Match].breaker.Attempt(o.id.Tenant, o.policy.Timeout)
	}
	cause := o.circuit.Stopped()
	if cause == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	_, err := o.g.Internal.Get(ctx, onced.GetRequest{ID: o.id, Stale: true}) // A replay needs no majority.
	switch code := onced.CodeOf(err); {
	case code == onced.CodeUnavailable:
		return err
	case code != onced.CodeKeyNotFound, o.circuit.TakeTrial():
		return nil
	}

	route := o.policy.Match
	o.g.Meter.Overloaded(route, "breaker")
	o.g.counts.add(onced.Report{Warnings: []onced.Warning{{Kind: "breaker", Subject: reportname.Shorten(route)}}})
	if o.g.logLimit.due(route, cause) {
		o.log.Warn("gateway: the circuit breaker refuses new keys, because the service "+cause, "route", route, "tenant", o.id.Tenant)
	}
	problem := onced.Problemf(onced.CodeUpstreamUnavailable, "the service behind the gateway %s; nothing was started", cause)
	return retryAfter(problem, breaker.TrialPause)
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
