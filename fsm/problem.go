package fsm

import (
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

// This file explains refusals to callers.

const (
	retryRunning = time.Second // a running operation can end at any moment
	retryQuota   = 60 * time.Second
	// settleTime is how long a late call by the holder may still settle an unknown outcome.
	settleTime = 60 * time.Second
)

// ProblemOf returns the problem for a command that was refused.
func ProblemOf(id onced.ID, r Result) *onced.Problem {
	record := RecordOf(id, r.Row, r.Now)
	var p *onced.Problem
	switch r.Outcome {
	case OutcomeInProgress:
		p = onced.Problemf(onced.CodeRequestInProgress, "attempt %d is still running; its lease ends at %s",
			record.Attempt, timestamp(record.LeaseExpiresAt))
		p.RetryAfter = retryRunning
		if left := record.LeaseExpiresAt.Sub(onced.Instant(r.Now)); left > 0 {
			p.RetryAfter = min(left, retryRunning)
		}
	case OutcomeConflict:
		p = onced.ConflictWith(record)
	case OutcomeOlderConflict:
		p = onced.Problemf(onced.CodeConflict, "the key has been used, but after a change or a loss of records, this request cannot be compared "+
			"with the first one, which may have taken effect; do not send it again, even with a new key, until that has been checked")
		p.Retry = onced.RetryStop
	case OutcomeRouteChanged:
		p = onced.Problemf(onced.CodeRouteChanged, "the cluster has not allowed these settings of the route, which could hide live keys; nothing was started")
		p.RetryAfter = retryRunning
	case OutcomeOldGateway:
		p = onced.Problemf(onced.CodeUnavailable, "an operator has accepted a change of this route, but this gateway is too old "+
			"to name its settings: upgrade it; nothing was started")
		p.Retry, p.RetryAfter = onced.RetryStop, retryRunning
	case OutcomeNoSuchRoute:
		p = onced.Problemf(onced.CodeInvalidRequest, "the cluster knows no route with this digest; nothing was changed")
	case OutcomeTooManyRoutes:
		p = onced.Problemf(onced.CodeInvalidRequest, "the cluster has reached its limit of %d routes; nothing was changed", routelist.MaxRoutes)
	case OutcomeUnknown:
		p = unknownProblem(record, r)
	case OutcomeLookingUp:
		p = onced.Problemf(onced.CodeRequestInProgress, "the service is being asked whether the operation has happened")
		p.RetryAfter = retryRunning
	case OutcomeGap:
		p = gapProblem(r)
	case OutcomeStepUnknown:
		p = unknownProblem(record, r)
		p.Detail = fmt.Sprintf("The outcome of the step %q is unknown. The operation cannot continue until that step is settled.", r.Row.stepName())
		return p // The record is not that of id.
	case OutcomeStepRunning:
		p = onced.Problemf(onced.CodeRequestInProgress, "the step %q is still running", r.Row.stepName())
		p.RetryAfter = retryRunning
		return p
	case OutcomeGuardRunning, OutcomeGuardUnknown, OutcomeGuardDone:
		return guardProblem(r) // The record is not that of id, and can belong to another caller.
	case OutcomeOrderPaid, OutcomeOrderDisagrees, OutcomeOrderPending, OutcomeOrderGap:
		return orderProblem(r)
	case OutcomeCanceledAsPaid, OutcomeCanceledForKey, OutcomeCanceledByAge:
		p = onced.Problemf(onced.CodePaymentCanceled, "%s This request has charged nothing.", cancelReasons[r.Outcome])
	case OutcomeNoPayment:
		p = onced.Problemf(onced.CodeInvalidRequest, `a step with "pays" requires a named operation that was called with "pays", `+
			`and whose earlier steps with "pays" were declined or not executed; it cannot have begun with the policy retry`)
		p.Retry = onced.RetryStop
	case OutcomeNotResumable:
		p = onced.Problemf(onced.CodeInvalidRequest, "only a named operation that still has its input can be resumed; nothing was changed")
	case OutcomeBlocksNothing:
		p = onced.Problemf(onced.CodeInvalidRequest, "the record blocks no other key, because it has no guard or was declined; nothing was changed")
	case OutcomeNotUnconfirmed:
		p = onced.Problemf(onced.CodeStaleToken, "the record is not an unconfirmed order, or no longer is; nothing was changed")
	case OutcomeStepSkipped:
		p = onced.Problemf(onced.CodeStepNotExecuted, "the step was not executed in an earlier attempt, which then continued without it")
	case OutcomeNoSuchStep:
		p = onced.Problemf(onced.CodeInvalidRequest, `the key is not that of this step, or its operation was reserved without "steps"`)
	case OutcomeTooManySteps:
		p = onced.Problemf(onced.CodeInvalidRequest, "the operation has reached the maximum of %d steps; give each item of a long list its own key", onced.MaxSteps)
		p.Retry = onced.RetryStop
	case OutcomeHasSteps:
		p = onced.Problemf(onced.CodeInvalidRequest, "the operation has started a step, so it cannot be released; a retry resumes it, "+
			"or settle it as completed")
	case OutcomeKeyExpired:
		p = onced.Problemf(onced.CodeKeyExpired, "the key was already used, and its response was kept until %s; use a new key only for a new operation",
			timestamp(record.ExpiresAt))
	case OutcomeRemembered:
		p = onced.Problemf(onced.CodeKeyExpired, "the same request was processed with this key on %s, and its response is no longer kept; "+
			"use a new key only for a new operation; a job that repeats needs the date in its key, or a short retention and a tombstone of 1s",
			dayOf(r.Row.CompletedAt))
	case OutcomeStaleToken:
		p = onced.Problemf(onced.CodeStaleToken, "the caller no longer holds the reservation, or it reused an owner; an earlier copy of this call may have taken effect")
	case OutcomeAlreadyCompleted:
		p = onced.Problemf(onced.CodeAlreadyCompleted, "the record was completed at %s and cannot be changed", timestamp(record.CompletedAt))
	case OutcomeKeyNotFound:
		p = onced.Problemf(onced.CodeKeyNotFound, "the key has no record")
	case OutcomeQuota:
		p = onced.Problemf(onced.CodeQuotaExceeded, "the tenant has reached its maximum number of keys; this key is still unused")
		p.RetryAfter = retryQuota
	case OutcomeLate:
		p = onced.Problemf(onced.CodeUnavailable, "the cluster could not process the request before its deadline, and changed nothing")
		p.RetryAfter = retryRunning
	default:
		p = onced.Problemf(onced.CodeUnavailable, "unexpected outcome %v", r.Outcome)
		p.RetryAfter = retryRunning
	}
	if record.State != onced.StateAbsent {
		p.Record = &record
	}
	return p
}

// pendingProblem returns the problem for the retry of a named operation that is running or has stopped.
func pendingProblem(record onced.Record) *onced.Problem {
	p := onced.PendingProblem(record.Operation.Stopped != "")
	p.Record = &record
	return p
}

// unknownProblem returns the problem for the unknown record of a result.
func unknownProblem(record onced.Record, r Result) *onced.Problem {
	p := &onced.Problem{Code: onced.CodeOutcomeUnknown}
	p.AdviseUnknown(onced.Instant(r.Now).Sub(record.UnknownSince()), duration(r.Row.adviceLeft(r.Now)))
	if left := duration(max(r.Row.mayRunUntil(), r.Row.GapQuietAt) - r.Now); left > 0 && record.Lookup != nil {
		p.RetryAfter = min(p.RetryAfter, left)
	}
	return p
}

// guardProblem returns the problem for the refusal of a guard.
func guardProblem(r Result) *onced.Problem {
	p := onced.GuardProblem(onced.Code(r.Outcome.String()), r.Row.subject().OncePer.Label)
	if r.Outcome == OutcomeGuardUnknown {
		left := r.Row.adviceLeft(r.Now)
		if l := r.Row.extra().Lookup; l != nil && l.Name == "" { // Only a retry of that key can look it up.
			left = min(left, r.Row.unknownSince()+settleTime.Milliseconds()-r.Now)
		} else if l != nil && r.Now >= r.Row.backgroundEnd() {
			left = 0
		}
		p.AdviseGuard(duration(r.Now-r.Row.unknownSince()), duration(left))
	}
	return p
}

// orderProblem returns the problem for the refusal of an order. Its detail is suitable for the caller's customers.
func orderProblem(r Result) *onced.Problem {
	p := onced.GuardProblem(onced.Code(r.Outcome.ofGuard().String()), "order")
	switch r.Outcome {
	case OutcomeOrderPaid:
		p.Detail = "The order is already paid. Do not send this request again, even with a new key."
	case OutcomeOrderGap:
		p.RetryAfter = max(duration(r.Row.GapQuietAt-r.Now), retryRunning)
		fallthrough
	case OutcomeOrderPending:
		p.Detail = "It is not known yet whether the order is paid. This request was not started. Send it again in a moment."
	}
	return p
}

// gapProblem returns the problem for OutcomeGap.
func gapProblem(r Result) *onced.Problem {
	reason, left := "an earlier attempt may still be running", duration(r.Row.GapQuietAt-r.Now)
	if r.Row.extra().Asked.Failed {
		reason, left = "the service could not tell whether it has", 0
	}
	p := onced.Problemf(onced.CodeRequestInProgress, "records are missing, so this operation may have run before, and %s; nothing was started", reason)
	p.RetryAfter = max(left, retryRunning)
	return p
}

func timestamp(i onced.Instant) string { return i.Time().Format("2006-01-02T15:04:05.000Z07:00") }
