package fsm

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file implements spec §3.14. A step is an ordinary record, and the row of its operation has its name.

// hasSteps reports whether the row is an operation that has started a step.
func (r *Row) hasSteps() bool { return len(r.extra().Steps) > 0 }

// Unfinished reports whether the row is an operation that has a name or has started a step, has no holder, and can be
// resumed. r can be nil.
func (r *Row) Unfinished(now int64) bool {
	return r.mustEnd() && !r.IsErased() && r.StateAt(now) == onced.StateUnknown
}

// stepName returns the name of a row that is a step.
func (r *Row) stepName() string { return cmp.Or(r.extra().Step, &onced.Step{}).Name }

// operationID returns the ID of the operation of the step with this ID.
func operationID(id onced.ID, s *onced.Step) onced.ID {
	return onced.ID{Tenant: id.Tenant, Scope: s.Scope, Key: s.Key}
}

// stepID returns the ID of a step of the operation with this ID and row.
func (r *Row) stepID(operation onced.ID, name string) onced.ID {
	return onced.ID{Tenant: operation.Tenant, Scope: onced.StepScope, Key: stored.StepKey(r.stepSeed(operation), name)}
}

func (r *Row) stepSeed(operation onced.ID) string {
	if seed := r.extra().StepSeed; seed != "" {
		return seed
	}
	return stored.StepSeed(operation, r.Fingerprint)
}

// stepIndex returns the position of a step in its operation's row, or -1. r can be nil.
func (r *Row) stepIndex(name string) int {
	return slices.IndexFunc(r.extra().Steps, func(s StepName) bool { return s.Name == name })
}

// noteRelease tells the operation that the holder of a step releases it. If the handler then takes another path, such as a
// second card, a retry must not charge the first one after all. It does nothing for a row that is no step.
func (x executor) noteRelease(id onced.ID, row *Row) error {
	step := row.extra().Step
	if step == nil || row.EarlierMayHaveRun {
		return nil
	}
	opID := operationID(id, step)
	op, err := x.find(opID)
	at := op.stepIndex(step.Name)
	if at < 0 || !op.IsOpen() {
		return err
	}
	next := *op
	e := next.edit()
	e.Steps = slices.Clone(e.Steps)
	e.Steps[at].ReleasedIn = row.Extra.OperationAttempt
	return x.put(opID, op, &next)
}

// unsettledStep returns the first running or unknown step that stops its operation, or nil. stops gets a step's position and
// row. It marks the completed ones in steps.
func (x reader) unsettledStep(id onced.ID, op *Row, steps []StepName, stops func(int, *Row) bool) (*Row, Outcome, error) {
	for i, s := range steps {
		if s.Done {
			continue
		}
		row, err := x.Row(op.stepID(id, s.Name))
		switch state := row.StateAt(x.now); {
		case err != nil:
			return nil, 0, err
		case state == onced.StateUnknown && stops(i, row):
			return x.Meta().InGap(row), OutcomeStepUnknown, nil
		case state == onced.StateInProgress && stops(i, row):
			return row, OutcomeStepRunning, nil
		case state == onced.StateCompleted:
			steps[i].Done = true
		}
	}
	return nil, proceed, nil
}

// never is the time at which the steps of an open operation end.
const never = 1<<63 - 1

// endSteps makes the steps of an operation end at a time. If that is now, it deletes them. From NamedLevel, that includes the
// imported records that no reserve has made steps yet.
func (x executor) endSteps(id onced.ID, op *Row, at int64) error {
	for _, s := range op.extra().Steps {
		stepID := op.stepID(id, s.Name)
		row, err := x.Row(stepID)
		if err != nil {
			return err
		}
		step := row.extra().Step
		if step == nil && row.StateAt(x.now) != onced.StateAbsent && row.Imported && x.Meta().FeatureLevel() >= NamedLevel {
			step = &onced.Step{Name: s.Name, Scope: id.Scope, Key: id.Key}
		}
		if step == nil || at == never && row.StateAt(x.now) == onced.StateAbsent {
			continue
		}
		var next *Row
		if at > x.now {
			next = new(*row)
			e := next.edit()
			if e.Step, e.EndsAt = step, at; at == never {
				e.EndsAt = 0
			}
		}
		if err := x.put(stepID, row, next); err != nil {
			return err
		}
	}
	return nil
}

// stepNames returns onced.Record.Steps.
func (r *Row) stepNames(now int64) (names []string) {
	if state := r.StateAt(now); state != onced.StateAbsent && state != onced.StateExpired {
		for _, s := range r.extra().Steps {
			names = append(names, s.Name)
		}
	}
	return names
}

// HistoryOf returns the attempts and the steps of a key. read returns nil for a key without a row.
func HistoryOf(id onced.ID, m Meta, read func(onced.ID) (*Row, error)) (admin.KeyHistory, error) {
	op, err := read(id)
	if err != nil {
		return admin.KeyHistory{}, err
	}
	h := admin.KeyHistory{Attempts: op.AttemptsAt(m.Clock), Step: op.extra().Step}
	for _, name := range op.stepNames(m.Clock) {
		stepID := op.stepID(id, name)
		row, err := read(stepID)
		if err != nil {
			return admin.KeyHistory{}, err
		}
		s := admin.StepHistory{Name: name, Record: RecordOf(stepID, m.InGap(row), m.Clock), Attempts: row.AttemptsAt(m.Clock)}
		if s.Attempts == nil && s.Record.State != onced.StateAbsent {
			s.Attempts = []onced.Attempt{row.currentAttempt(m.Clock)}
		}
		h.Steps = append(h.Steps, s)
	}
	return h, nil
}
