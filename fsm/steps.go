package fsm

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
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

// This part implements spec §3.14, "Starting a step". A step passes the same phases as any key, after its operation has allowed it.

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
	if op.EarlierMayHaveRun && !op.hasSteps() && x.notesDeclines(r.parent.id, op) {
		e.Standing.RanOutsideSteps = true
	}
	e.Steps, e.Worked, next.EarlierMayHaveRun = steps, e.Worked || worked, true
	if e.Named != nil {
		next.editNamed().noteStep(r.Reserve, outcome, at < 0)
	}
	return x.put(r.parent.id, op, &next)
}

// This part handles completed steps whose result was omitted, because it was too large or could not be encoded (spec §3.14).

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

// This part protects the steps without a lookup during a gap (spec §3.14).

// holdLostStep marks an unused step as unknown if its operation is known to have run before a gap. It skips a step with a
// lookup or the policy Retry.
func (x executor) holdLostStep(r *request) (held bool, _ error) {
	if r.Lookup != nil || r.Retry {
		return false, nil
	}
	ran, err := x.ranBeforeGap(r.parent.id, r.parent.row)
	if !ran || r.row.remembers(x.now) && r.row.Extra.ClearedAt >= cmp.Or(x.Meta().missedUntil(r.parent.row), x.Meta().gapSince()) {
		return false, err
	}
	next := newRow(r, x.now)
	r.parent.adopt(&next, r.Step)
	next.Phase, next.Attempt, next.UnknownReason = PhaseUnknown, next.Attempt+1, stored.LostStep
	next.LeaseUntil, next.ReportedUnknownAt = x.now, x.now
	if next.Token, err = x.nextToken(); err != nil {
		return false, err
	}
	return true, x.replace(r, &next)
}

// gapSince returns when the cluster's latest gap began, or 0. From NamedLevel, that includes one that has ended.
func (m Meta) gapSince() int64 {
	if m.Routes == nil {
		return 0
	}
	return int64(m.Routes.Gap.Since)
}

// missedUntil returns the time until which a named operation may have run steps that have no record, or 0. For its steps,
// that gap never ends.
func (m Meta) missedUntil(op *Row) int64 {
	switch n := op.named(); {
	case n != nil && op.Imported:
		return n.Since
	case n != nil && op.CreatedAt < m.gapSince():
		return m.gapSince()
	}
	return 0
}

// ranBeforeGap reports whether an operation began before the cluster's gap, or a lookup has found one of its steps from
// that time.
func (x reader) ranBeforeGap(id onced.ID, op *Row) (bool, error) {
	routes := x.Meta().seenBy(id.Tenant).Routes
	switch {
	case x.Meta().missedUntil(op) != 0:
		return true, nil
	case routes == nil || routes.Gap.Cause == "":
		return false, nil
	case op.CreatedAt < int64(routes.Gap.Since):
		return true, nil
	case op.CreatedAt >= int64(routes.Gap.Since+attemptTime(op.Timeout, op.ProbeAfter))+op.Retention:
		return false, nil
	}
	for _, s := range op.Extra.Steps {
		if row, err := x.Row(op.stepID(id, s.Name)); err != nil || row != nil && row.Settled() && row.GapQuietAt != 0 {
			return err == nil, err
		}
	}
	return false, nil
}
