package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file implements spec §3.14, "Starting a step". A step passes the same phases as any key, after its operation has allowed it.

// parent is the operation of a step that is being reserved.
type parent struct {
	id  onced.ID
	row *Row // nil if the operation has no record
}

// reserveStep reserves a step for the current attempt of its operation.
func (x executor) reserveStep(r *request) (*Row, Outcome, error) {
	hasRecord := !r.isUnused()              // Reopening an expired imported record can make the key look unused, so this comes first.
	if hasRecord && r.row.HeldBy(r.Owner) { // The step has started, and a refusal would leave it without a holder.
		return x.runPhases(r)
	}
	if outcome := checkParent(r); outcome != proceed {
		return nil, outcome, nil
	}
	if err := x.reopenWithoutResult(r); err != nil {
		return nil, 0, err
	}
	steps := slices.Clone(r.parent.row.Extra.Steps)
	if other, outcome, err := x.checkOtherSteps(r, steps); outcome != proceed || err != nil {
		return other, outcome, err
	}
	var err error
	if hasRecord {
		err = x.adoptImportedStep(r)
	} else {
		hasRecord, err = x.holdLostStep(r)
	}
	if err != nil {
		return nil, 0, err
	}
	row, outcome, err := x.runPhases(r)
	if err != nil {
		return nil, 0, err
	}
	return row, outcome, x.listStep(r, steps, outcome, hasRecord)
}

func (x reader) findParent(r *request) (*parent, error) {
	id := operationID(r.id, stepOf(r.Step))
	row, err := x.find(id)
	return &parent{id, row}, err
}

func stepOf(s *command.Step) *onced.Step {
	return &onced.Step{Name: s.Name, Scope: s.Scope, Key: onced.Key(s.Key)}
}

// checkParent refuses a step that the current attempt of its operation cannot have.
func checkParent(r *request) Outcome {
	op, name := r.parent.row, r.Step.Name
	switch at := op.stepIndex(name); {
	case op == nil || op.Token != r.Step.Token || op.Phase != PhaseRunning || op.ReportedUnknownAt != 0:
		return OutcomeStaleToken
	case !op.extra().Resumable || r.id != op.stepID(r.parent.id, name):
		return OutcomeNoSuchStep
	case at < 0 && len(op.Extra.Steps) >= onced.MaxSteps:
		return OutcomeTooManySteps
	case at >= 0 && op.Extra.Steps[at].Skipped:
		return OutcomeStepSkipped
	case at >= 0 && r.isUnused() && op.isCanceled() && (r.Pays != nil || name == op.named().Payment):
		return op.named().Canceled // The function must get to the steps that undo its work.
	}
	return proceed
}

// checkOtherSteps keeps a step from starting while another one is unknown. steps is as for unsettledStep.
func (x reader) checkOtherSteps(r *request, steps []StepName) (*Row, Outcome, error) {
	if wouldStart := r.isUnused() || r.row.Retry && r.row.LeaseExpired(x.now); !wouldStart {
		return nil, proceed, nil
	}
	op := r.parent.row
	at := op.stepIndex(r.Step.Name)
	return x.unsettledStep(r.parent.id, op, steps, func(i int, other *Row) bool {
		// If the handler has caught this step's error and continued, it must get to the lookup of the later step again.
		// A named operation must also get there if both steps began in parallel.
		isOnTheWay := at >= 0 && (r.Retry && i > at || op.named() != nil) && other.extra().Lookup != nil
		return other.StateAt(x.now) == onced.StateUnknown && !isOnTheWay
	})
}

// adoptImportedStep ties a record to its operation if its import did not name that.
func (x executor) adoptImportedStep(r *request) error {
	if r.row.extra().Step != nil || r.row.Fingerprint != "" {
		return nil
	}
	adopted := *r.row
	adopted.edit().Step = stepOf(r.Step)
	return x.replace(r, &adopted)
}

// adopt makes a new row a step of the operation's current attempt.
func (op *parent) adopt(row *Row, s *command.Step) {
	e := row.edit()
	e.Step, e.OperationAttempt, e.EndsAt, e.ErasedAt = stepOf(s), op.row.attemptNumber(), 0, op.row.Extra.ErasedAt
	row.Retention, row.Tombstone, row.Route, row.Request = op.row.Retention, 0, op.row.Route, op.row.Request
}

// listStep records a step in its operation. It also lists a refused step that has a record. It modifies steps, which
// is a copy of the operation's.
func (x executor) listStep(r *request, steps []StepName, outcome Outcome, hasRecord bool) error {
	op, name := r.parent.row, r.Step.Name
	at := op.stepIndex(name)
	began := outcome == OutcomeReserved || cancelReasons[outcome] != ""
	worked := began || outcome == OutcomeAsk
	switch {
	case at < 0 && (worked || hasRecord):
		steps = append(steps, StepName{Name: name})
	case worked:
		steps[at] = StepName{Name: name}
	default:
		return nil
	}
	for i, s := range steps {
		steps[i].Skipped = s.Skipped || began && s.ReleasedIn == op.attemptNumber()
	}
	next := *op
	e := next.edit()
	e.Standing.RanOutsideSteps = e.Standing.RanOutsideSteps || e.Subject != nil && op.EarlierMayHaveRun && !op.hasSteps()
	e.Steps, e.Worked, next.EarlierMayHaveRun = steps, e.Worked || worked, true
	if e.Named != nil {
		next.editNamed().noteStep(r.Reserve, outcome, at < 0)
	}
	return x.put(r.parent.id, op, &next)
}
