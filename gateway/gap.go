package gateway

import (
	"cmp"
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// This file handles reservations that the cluster grants during a gap, in which it may lack the records of operations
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
		switch response, failure = o.query().Send(context.WithoutCancel(o.req.Context()), earlier, o.hadLabels); {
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
