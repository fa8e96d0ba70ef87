package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file handles completed steps whose result was omitted, because it was too large or could not be encoded (spec §3.14).

// lacksResult reports whether the row is completed, and its body was omitted, but not erased.
func (r *Row) lacksResult() (bool, error) {
	if r.Phase != PhaseCompleted || r.IsErased() {
		return false, nil
	}
	response, err := DecodeResponse(r.Response)
	return err == nil && response.BodyOmitted, err
}

// hasErasedResult reports whether a settled row is a step that had a result until an erasure. Any result seems to equal that
// one, so an operator would be told that it is stored.
func (x reader) hasErasedResult(r *Row) bool {
	return r.extra().Step != nil && r.CompletedAt <= r.Extra.ErasedAt && x.Meta().FeatureLevel() >= passLevel
}

// reopenWithoutResult lets a later attempt repeat a step whose result was omitted, if it has the policy Retry.
func (x executor) reopenWithoutResult(r *request) error {
	row := r.row
	if r.isUnused() || !r.Retry || row.extra().OperationAttempt == r.parent.row.attemptNumber() || x.Meta().FeatureLevel() < NamedLevel {
		return nil
	}
	if lacks, err := row.lacksResult(); !lacks {
		return err
	}
	next := *row
	next.Phase, next.Retry, next.Imported, next.Response, next.CompletedAt = PhaseRunning, true, false, nil, 0
	next.LeaseUntil, next.ReportedUnknownAt, next.UnknownReason = row.CompletedAt, row.CompletedAt, "its result was not kept"
	return x.replace(r, &next)
}

// supplyResult stores an operator's result for a step whose own result was omitted, while its operation is open. It refuses any
// other settled record. Whether the step was declined does not change, because guards and later steps have relied on that.
func (x executor) supplyResult(d *command.Decision, id onced.ID, row *Row, result *command.Response) (*Row, Outcome, error) {
	step := row.extra().Step
	if step == nil || row.Extra.EndsAt != 0 || result == nil || result.BodyOmitted || x.Meta().FeatureLevel() < passLevel {
		return row, OutcomeAlreadyCompleted, nil
	}
	if lacks, err := row.lacksResult(); !lacks {
		return row, OutcomeAlreadyCompleted, err
	}
	next := *row
	next.Response = appendResponse(nil, result)
	if err := x.decide(d, id, row, &next); err != nil {
		return nil, 0, err
	}
	return &next, OutcomeDone, x.wakeAfterResult(operationID(id, step))
}

// wakeAfterResult lets a named operation go on that may have waited for a result.
func (x executor) wakeAfterResult(id onced.ID) error {
	op, err := x.find(id)
	if op.named() == nil {
		return err
	}
	next := *op
	n := next.editNamed()
	n.DueAt, n.Errors, n.PassedAt = x.now, 0, 0
	if n.Stopped == onced.StoppedByCode {
		n.Stopped = ""
	}
	x.PutRow(id, op, &next)
	return nil
}
