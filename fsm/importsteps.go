package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file exports and imports operations that have steps or a name. Their steps are items of their own.

// missingStep is the reason of a step that an imported operation has begun. It is stored, so it must not change.
const missingStep = "the step began before its operation was imported, and no import has had its result"

// isMissingStep reports whether a row only stands in for the item of a step.
func (r *Row) isMissingStep() bool { return r.Imported && r.UnknownReason == missingStep }

// exportOperation returns admin.Item.Operation.
func (r *Row) exportOperation(now int64) *admin.ItemOperation {
	e, o := r.extra(), &admin.ItemOperation{}
	if n := e.Named; n != nil && !r.IsErased() {
		o = &admin.ItemOperation{Name: n.Name, Account: n.Account, Caller: n.Caller, Input: n.Input, Payment: n.Payment, Replaced: n.Replaced}
		if n.Canceled != 0 {
			o.Canceled = n.Canceled.String()
		}
	} else if len(r.stepNames(now)) == 0 {
		return nil
	}
	o.StepSeed, o.RanOutsideSteps = e.StepSeed, e.Standing.RanOutsideSteps
	if r.IsOpen() && !r.IsErased() {
		o.Tag = stored.TagOf(r.Owner)
	}
	for _, s := range e.Steps {
		o.Steps = append(o.Steps, s.Name)
		switch {
		case s.Skipped:
			o.Skipped = append(o.Skipped, s.Name)
		case s.Done || s.ReleasedIn == 0 && (!r.isCanceled() || s.Name != e.Named.Payment): // A canceled payment has no record.
			o.Required = append(o.Required, s.Name)
		}
	}
	return o
}

func openOperationMessage(o *admin.ItemOperation) *command.OpenOperation {
	if o == nil {
		return nil
	}
	m := &command.OpenOperation{
		Steps: o.Steps, Skipped: o.Skipped, Required: o.Required, Payment: o.Payment, Replaced: o.Replaced,
		StepSeed: o.StepSeed, RanOutsideSteps: o.RanOutsideSteps, Tag: o.Tag,
	}
	if o.Name != "" {
		m.Call = &command.Call{Name: o.Name, Account: o.Account, Caller: o.Caller, Input: o.Input}
	}
	for outcome := range cancelReasons {
		if outcome.String() == o.Canceled {
			m.Canceled = uint32(outcome)
		}
	}
	return m
}

// importOperation gives a new row its steps. An unknown row becomes unfinished, and waits for an operator if it has a name. o can
// be nil.
func (r *Row) importOperation(o *command.OpenOperation, now int64) {
	if o == nil {
		return
	}
	e := r.edit()
	e.StepSeed = o.StepSeed
	for _, name := range o.Steps {
		s := StepName{Name: name, Skipped: slices.Contains(o.Skipped, name)}
		if !s.Skipped && !slices.Contains(o.Required, name) {
			s.ReleasedIn = releasedElsewhere
		}
		e.Steps = append(e.Steps, s)
	}
	if !r.IsOpen() {
		return
	}
	r.Phase, r.Retry, r.EarlierMayHaveRun, r.Owner = PhaseRunning, true, len(o.Steps) > 0, o.Tag
	e.Resumable, e.Standing.RanOutsideSteps = true, o.RanOutsideSteps
	if c := o.Call; c != nil {
		e.Named = &Named{
			Name: c.Name, Account: c.Account, Caller: c.Caller, Input: c.Input,
			Since: now, Stopped: onced.StoppedByGap, Payment: o.Payment, Replaced: o.Replaced, Canceled: Outcome(o.Canceled),
		}
	}
}

// releasedElsewhere is the StepName.ReleasedIn of a step that was released before an import. No attempt has this number.
const releasedElsewhere = 1<<31 - 1

// importSteps ties the steps of an imported operation to it, whether their own items come earlier or later.
func (x executor) importSteps(id onced.ID, item *command.Item, changed bool) error {
	if item.Operation == nil { // The ID of a value need not be valid for a row.
		return nil
	}
	op, err := x.Row(id)
	if err != nil || !op.hasSteps() {
		return err
	}
	// A step is unknown until its item arrives, or a resume after an incomplete import would repeat it. If only this cluster
	// has erased the operation, such a record also keeps the content of the item out.
	if op.IsOpen() && changed || op.IsErased() && !item.Erased {
		for _, name := range item.Operation.Required {
			missing := &command.Item{
				Unknown: true, UnknownReason: missingStep, Erased: op.IsErased(), Route: op.Route, CreatedAtMs: op.CreatedAt, RetentionMs: op.Retention,
			}
			step, err := x.find(op.stepID(id, name))
			if err == nil && step == nil && op.stepIndex(name) >= 0 {
				_, err = x.importRow(op.stepID(id, name), missing, 0)
			} else if err == nil && op.IsErased() {
				err = x.eraseImported(op.stepID(id, name), step)
			}
			if err != nil {
				return err
			}
		}
	}
	if op.Settled() {
		return x.endSteps(id, op, op.ExpiresAt())
	}
	return x.endSteps(id, op, never)
}

// followsImports reports whether a later import can change the row. That ends when it is resumed.
func (r *Row) followsImports() bool {
	return r.Imported && (r.named() == nil || r.named().Stopped == onced.StoppedByGap)
}

// isAheadOf reports whether the row is an operation with steps or a name that has gone further than old in some respect.
func (r *Row) isAheadOf(old *Row) bool {
	if n, was := r.named(), old.named(); n != nil && !r.IsErased() &&
		(was == nil || n.Canceled != 0 && was.Canceled == 0 || n.Replaced && !was.Replaced || n.Payment != "" && was.Payment == "") {
		return true
	}
	return slices.ContainsFunc(r.extra().Steps, func(s StepName) bool {
		at := old.stepIndex(s.Name)
		return at < 0 || s.Skipped && !old.Extra.Steps[at].Skipped
	})
}

// keepSteps copies from old, which r replaces, what the item lacks: the operation of a step, or the steps of an operation.
func (r *Row) keepSteps(old *Row) {
	was := old.extra()
	if was.Step != nil {
		e := r.edit()
		e.Step, e.EndsAt = was.Step, was.EndsAt
	}
	if old.hasSteps() && !r.hasSteps() && r.Settled() && r.CreatedAt == old.CreatedAt {
		e := r.edit()
		e.Steps, e.StepSeed = was.Steps, was.StepSeed
	}
}
