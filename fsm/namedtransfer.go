package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file exports and imports open named operations. Their steps are items of their own.

// missingStep is the reason of a step that an imported operation has begun. It is stored, so it must not change.
const missingStep = "the step began before its operation was imported, and no import has had its result"

// exportNamed returns onced.Item.Operation.
func (r *Row) exportNamed() *onced.OpenOperation {
	n := r.named()
	if n == nil || r.IsErased() {
		return nil
	}
	o := &onced.OpenOperation{Name: n.Name, Account: n.Account, Caller: n.Caller, Input: n.Input, Payment: n.Payment, Replaced: n.Replaced}
	if n.Canceled != 0 {
		o.Canceled = n.Canceled.String()
	}
	for _, s := range r.Extra.Steps {
		o.Steps = append(o.Steps, s.Name)
		switch {
		case s.Skipped:
			o.Skipped = append(o.Skipped, s.Name)
		case s.Done || s.ReleasedIn == 0 && (n.Canceled == 0 || s.Name != n.Payment): // A canceled payment has no record.
			o.Required = append(o.Required, s.Name)
		}
	}
	return o
}

func openOperationMessage(o *onced.OpenOperation) *command.OpenOperation {
	if o == nil {
		return nil
	}
	m := &command.OpenOperation{
		Call:  &command.Call{Name: o.Name, Account: o.Account, Caller: o.Caller, Input: o.Input},
		Steps: o.Steps, Skipped: o.Skipped, Required: o.Required, Payment: o.Payment, Replaced: o.Replaced,
	}
	for outcome := range cancelReasons {
		if outcome.String() == o.Canceled {
			m.Canceled = uint32(outcome)
		}
	}
	return m
}

// importNamed makes a new unknown row a named operation that waits for an operator. o can be nil.
func (r *Row) importNamed(o *command.OpenOperation, now int64) {
	if o == nil {
		return
	}
	e := r.edit()
	r.Phase, r.Retry, r.EarlierMayHaveRun, e.Resumable = PhaseRunning, true, len(o.Steps) > 0, true
	e.Named = &Named{
		Name: o.Call.GetName(), Account: o.Call.GetAccount(), Caller: o.Call.GetCaller(), Input: o.Call.GetInput(),
		Since: now, Stopped: onced.StoppedByGap, Payment: o.Payment, Replaced: o.Replaced, Canceled: Outcome(o.Canceled),
	}
	for _, name := range o.Steps {
		e.Steps = append(e.Steps, StepName{Name: name, Skipped: slices.Contains(o.Skipped, name)})
	}
}

// requireSteps makes steps of an imported operation unknown until their own items arrive. Otherwise, a resume after an
// incomplete import would repeat them.
func (x executor) requireSteps(id onced.ID, names []string) error {
	if len(names) == 0 {
		return nil
	}
	op, err := x.Row(id)
	if err != nil || op.named() == nil {
		return err
	}
	for _, name := range names {
		item := &command.Item{Unknown: true, UnknownReason: missingStep, Route: op.Route, CreatedAtMs: op.CreatedAt, RetentionMs: op.Retention}
		if _, err := x.importRow(op.stepID(id, name), item, 0); err != nil { // It does not replace a record.
			return err
		}
	}
	return nil
}

// followsImports reports whether a later import can change the row. That ends when an operator resumes it.
func (r *Row) followsImports() bool {
	return r.Imported && (r.named() == nil || r.named().Stopped == onced.StoppedByGap)
}

// isAheadOf reports whether the row is a named operation that has gone further than old, which is open.
func (r *Row) isAheadOf(old *Row) bool {
	n, was := r.named(), old.named()
	if n == nil || was == nil {
		return n != nil
	}
	return n.Canceled != 0 && was.Canceled == 0 || n.Replaced && !was.Replaced || n.Payment != "" && was.Payment == "" ||
		slices.ContainsFunc(r.Extra.Steps, func(s StepName) bool {
			at := old.stepIndex(s.Name)
			return at < 0 || s.Skipped && !old.Extra.Steps[at].Skipped
		})
}
