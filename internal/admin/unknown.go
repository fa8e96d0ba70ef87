package admin

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
)

// This file describes a record that stays unknown, so that the status, the commands, and notifications agree.

// UnknownSince returns when the incident of a record began. Retries and resumes that fail again do not postpone it.
func UnknownSince(r onced.Record) onced.Instant {
	first := slices.IndexFunc(r.Attempts, func(a onced.Attempt) bool { return a.Outcome == onced.AttemptUnknown })
	switch {
	case r.Operation != nil && r.Attempt > 1 && (first < 0 || first == len(r.Attempts)-1): // Attempts without a step are not kept.
		return r.CreatedAt
	case (r.Unfinished || r.Operation != nil) && first >= 0:
		return r.Attempts[first].UnknownAt
	}
	return r.UnknownSince()
}

// UnknownAdvice says how an interrupted named operation goes on, and what to do. It has nothing that an erasure must remove.
func UnknownAdvice(stopped onced.StopReason) string {
	if stopped == "" {
		return "the operation is being resumed; if it keeps failing, the log of its service says why"
	}
	return "the operation waits for a person, because " + stopped.Explanation() + ": " + cmp.Or(Remedies[stopped], "remove the cause, and resume it")
}

// Remedies says what an operator should do about each stop, as a clause.
var Remedies = map[onced.StopReason]string{
	onced.StoppedByStep:    "find out whether the step happened, and settle it",
	onced.StoppedByCode:    "deploy a function that can continue, and resume it; if the result of a step was not kept, supply it with onced keys resolve --step",
	onced.StoppedUnclaimed: "start a process that registers its name, with the same scope and a token of the same tenant",
	onced.StoppedByCrashes: "fix what ends the process, and resume it",
	onced.StoppedByAge:     "fix the error in the log of its service, and resume it",
	onced.StoppedByGap:     "check that its remaining steps should still run, and resume it; if it was canceled or undone, settle it as completed instead",
	onced.StoppedByErasure: "finish or undo it by hand, and settle it as completed",
}

// Disagreement returns the likeliest cause and its cure if a stored success blocks an order although its lookup has given this
// answer. It returns "" for an answer that does not contradict a success. The console shows only 200 characters of it.
func Disagreement(answer onced.OrderStatus) string {
	switch answer {
	case onced.OrderUnpaid:
		return "a decline was probably sent as a success: send a 4xx or Onced-Outcome: declined, or use the declined option of once; " +
			"if the service cannot be changed, use a lookup with proof that says failed"
	case onced.OrderFailed:
		return "failed overrides a success only if both requests have proof"
	}
	return ""
}

// UnconfirmedAdvice says what to do about one of admin.UnconfirmedOrders.
const UnconfirmedAdvice = "the order is paid, but the rest of its handler may not have run: check the order in your service, " +
	"and complete or refund it there; do not delete the key or allow another payment"
