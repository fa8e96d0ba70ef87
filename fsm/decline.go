package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file decides whether an operation has had no effect, so that it blocks no other key (spec §3.16, "Declines").

// noteDecline marks a record as declined if its response is a decline, and no earlier attempt or step can have had an
// effect. old and next are its rows before and after the completion.
func (x reader) noteDecline(id onced.ID, old, next *Row, response *command.Response) error {
	if !x.notesDeclines(id, old) {
		return nil
	}
	if old.isCanceled() {
		next.edit().Standing.OrderFailed = true
	}
	if !declines(response) {
		return nil
	}
	ran, err := x.mayHaveHadEffect(id, old)
	next.edit().Standing.Declined = !ran
	next.Extra.Standing.OrderFailed = ran && (old.isCanceled() || old.undidSteps(response))
	return err
}

// notesDeclines reports whether a guard or the memory needs to know that a record is declined.
func (x reader) notesDeclines(id onced.ID, row *Row) bool {
	switch {
	case row.subject() != nil:
		return true
	case row.extra().Step != nil:
		return x.Meta().FeatureLevel() >= GuardLevel
	}
	return x.Meta().Memory != nil && !isOwnScope(id.Scope)
}

// declines is onced.Response.Declines for a command.
func declines(response *command.Response) bool { return statusAndMark(response).Declines() }

// statusAndMark returns the parts of a response that guards read.
func statusAndMark(response *command.Response) *onced.Response {
	r := &onced.Response{Status: int(response.Status)}
	for _, h := range response.Headers {
		if len(h.Name) == len(onced.OutcomeHeader) {
			r.Headers = append(r.Headers, onced.Header{Name: string(h.Name), Value: string(h.Value)})
		}
	}
	return r
}

// mayHaveHadEffect reports whether an earlier attempt or a step of an operation may have had an effect.
func (x reader) mayHaveHadEffect(id onced.ID, op *Row) (bool, error) {
	if op.Imported || op.extra().Standing.RanOutsideSteps { // An export does not have the attempts.
		return true, nil
	}
	if op.extra().Resumable {
		if ran, err := x.ranBeforeGap(id, op); ran || err != nil {
			return true, err
		}
	}
	ran, err := x.hasStepWithEffect(id, op)
	return ran || op.EarlierMayHaveRun && !op.hasSteps(), err
}

// hasStepWithEffect reports whether an operation has a step that is neither released nor declined.
func (x reader) hasStepWithEffect(id onced.ID, op *Row) (bool, error) {
	for _, s := range op.extra().Steps {
		step, err := x.find(op.stepID(id, s.Name))
		if err != nil || step != nil && !step.Extra.declined() {
			return true, err
		}
	}
	return false, nil
}

// declined reports whether the row of e is declined. e can be nil.
func (e *Extra) declined() bool { return e != nil && e.Standing.Declined }

// isIdle reports whether a row is an operation with steps that has stopped before it had any effect. It blocks nothing,
// and is deleted when another key takes its guard. The row must have no name, because a named operation is resumed instead.
func (x reader) isIdle(id onced.ID, row *Row) (bool, error) {
	if !row.extra().Resumable || !row.LeaseExpired(x.now) {
		return false, nil
	}
	ran, err := x.mayHaveHadEffect(id, row)
	return !ran, err
}

// undidSteps reports whether a decline frees the order of an operation, although its steps had an effect.
func (r *Row) undidSteps(decline *command.Response) bool {
	if !r.subject().HasOrder() || !r.Extra.Resumable || r.EarlierMayHaveRun && !r.hasSteps() || r.Extra.Standing.RanOutsideSteps {
		return false
	}
	_, isExplicit := statusAndMark(decline).Mark()
	return isExplicit || r.subject().Pays.Proof
}

// expectLateResponse handles a reserve for an unknown row. One that ignores guards can come from the holder of an earlier
// attempt, who then stores its own response. If that is a decline, it says nothing about the unknown attempt, so
// the row must stay unknown.
func (x executor) expectLateResponse(r *request) *Row {
	row := r.row
	if !r.ObserveGuards || row.subject() == nil || row.Extra.Standing.LateResponse {
		return row
	}
	next := *row
	next.edit().Standing.LateResponse = true
	x.PutRow(r.id, row, &next)
	return &next
}
