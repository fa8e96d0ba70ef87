package admin

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// This file predicts a retry. A node does not know the options of a route, such as wait, so a sentence must hold for all of them.

// retry returns what a retry does now, in the order of spec §2.4.
func (h *KeyHistory) retry() Sentence {
	r := h.Record
	switch {
	case h.Observing: // Another service can have a route with the same name.
		return say("A route with this name only observes. There, a retry can run the operation again, and guards refuse nothing.")
	case r.Scope == stored.KeylessScope && r.Subject.HasOrder():
		return say("The request had no key, so a later one gets no replay. The lookup and the other keys of its order decide whether that runs.")
	case r.Scope == onced.StepScope:
		return h.stepRetry()
	case r.State == onced.StateAbsent && len(h.Remembered) > 0:
		return say("A retry now receives key_expired, unless it sets a tombstone that has ended. A different request can use the key.")
	case r.State == onced.StateExpired:
		return refused(onced.CodeKeyExpired)
	case r.OrderStatus == onced.OrderPaid:
		return refused(onced.CodeGuardDone)
	case r.State == onced.StateCompleted && h.LacksBody:
		return refused(onced.CodeResponseNotKept)
	case r.State == onced.StateCompleted:
		return say("A retry now receives the same response. The operation does not run again.")
	case r.State == onced.StateAbsent, hasLapsed(r, h.Now):
		return h.nextAttempt()
	case r.State == onced.StateInProgress:
		code := onced.CodeRequestInProgress
		if r.Operation != nil && r.ErasedAt == 0 {
			code = onced.CodePending
		}
		return say("A retry now waits for the result if it is set to wait, and otherwise receives %s.", code)
	case r.Unfinished:
		return h.resumption()
	case r.ErasedAt != 0, h.NoLookup:
		return refused(onced.CodeOutcomeUnknown)
	case followsOrder(r) && h.Refusal == onced.CodeGuardDone && h.ByOrder:
		return h.nextAttempt()
	case followsOrder(r):
		return say("A retry now receives outcome_unknown, unless a lookup of the order settles the key.")
	}
	return say("A retry now receives outcome_unknown, unless it has a lookup that finds out what happened.")
}

func refused(code onced.Code) Sentence {
	return say("A retry now receives %s. The operation does not run again.", code)
}

// followsOrder reports whether the lookup of its order can settle an unknown record (spec §3.19).
func followsOrder(r onced.Record) bool {
	return r.Subject.HasOrder() && !r.Imported && r.ErasedAt == 0 && len(r.Steps) == 0
}

// nextAttempt is retry for a key that only other keys, or a lookup, can keep from running.
func (h *KeyHistory) nextAttempt() Sentence {
	r := h.Record
	switch {
	case h.Refusal == onced.CodeGuardDone && h.ByOrder:
		return say("A retry now receives guard_already_done, because another key has paid the order. " +
			"That changes only if the lookup of the order says failed, or has no answer yet.")
	case h.Refusal == onced.CodeGuardDone:
		return say("A retry now receives guard_already_done, because another key has completed the operation.")
	case h.Refusal == onced.CodeGuardInProgress:
		return say("A retry now waits for another key if it is set to wait, and otherwise receives guard_in_progress.")
	case h.Refusal == onced.CodeGuardUnknown:
		return say("A retry now receives guard_outcome_unknown, unless a lookup settles the key that blocks it.")
	case r.State == onced.StateAbsent && h.GapSince != 0:
		return say("A retry now can run the operation, unless a lookup or a guard prevents that.")
	case r.Subject.HasOrder():
		return say("A retry now runs the operation only if the lookup of the order says unpaid or failed.")
	case r.State == onced.StateAbsent && r.Route == "" && r.Subject == nil:
		return say("A retry now runs the operation, unless a guard or the lookup of an order refuses it.")
	}
	return say("A retry now runs the operation.")
}

// resumption is retry for an unfinished operation.
func (h *KeyHistory) resumption() Sentence {
	r := h.Record
	step, isBlocked := BlockingStep(h.Steps)
	text := "A retry now receives outcome_unknown until the step {value} is settled."
	switch {
	case r.Operation != nil && r.Operation.Stopped != "" && r.Operation.Stopped != onced.StoppedUnclaimed:
		return say("A retry now receives operation_pending, and runs nothing.")
	case r.Operation != nil:
		return say("A retry now resumes the operation, or receives operation_pending.")
	case !isBlocked && r.Subject.IsGuarded():
		return say("A retry now resumes the operation, unless a guard or the lookup of an order refuses it.")
	case !isBlocked:
		return say("A retry now resumes the operation. The steps that are done return their stored results.")
	case step.Record.State == onced.StateInProgress:
		text = "A retry now cannot continue until the step {value} ends."
	case step.Record.Lookup != nil:
		text = "A retry now looks up the step {value}, and resumes the operation if that settles it."
	}
	return Sentence{Text: text, Value: step.Name}
}

// stepRetry is retry for a step, which only an attempt of its operation reaches.
func (h *KeyHistory) stepRetry() Sentence {
	r := h.Record
	isRepeatable := h.LacksBody && r.ErasedAt == 0 && r.OnLapse == onced.Retry
	switch {
	case r.State == onced.StateAbsent, hasLapsed(r, h.Now), isRepeatable:
		return say("A retry of its operation can run the step, unless the operation is completed.")
	case r.State == onced.StateInProgress, r.State == onced.StateUnknown:
		return say("A retry of its operation does not run the step again until it is settled.")
	}
	return say("A retry of its operation does not run the step again.")
}

// BlockingStep returns a step that must be settled, or must end, before its operation can be completed.
func BlockingStep(steps []StepHistory) (StepHistory, bool) {
	for _, state := range []onced.State{onced.StateUnknown, onced.StateInProgress} {
		blocks := func(s StepHistory) bool { return s.Record.State == state && s.Record.OnLapse == onced.Hold }
		if i := slices.IndexFunc(steps, blocks); i >= 0 {
			return steps[i], true
		}
	}
	return StepHistory{}, false
}
