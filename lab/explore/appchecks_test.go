package explore

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// charge has the provider carry out a call.
func (a *app) charge(e effect) {
	t := &a.truth[e.record]
	if t.charged && !a.rules.step(e.record).Retry {
		a.fail("The provider carries out %s twice.", recordNames[e.record])
	}
	if t.charged = true; e.attempt != 0 {
		t.attempts |= 1 << e.attempt
		if e.record > 0 && e.operation != 0 {
			a.truth[0].attempts |= 1 << e.operation
		}
	}
}

// checkStart verifies that the reserve of a step was allowed to succeed.
func (a *app) checkStart(m message) {
	a.truth[0].started = true
	if op := a.row(0); !op.IsOpen() || op.Token != uint64(m.operation) || op.ReportedUnknownAt != 0 {
		a.fail("A step starts for an attempt that was taken over or has ended.")
	}
	for r := uint8(1); r < a.count(); r++ {
		isOnTheWay := a.rules.step(m.record).Retry && r > m.record && a.rules.step(r).LookUp // to the lookup of r
		if a.state(r) == onced.StateUnknown && !isOnTheWay {
			a.fail("A step starts while %s is unknown.", recordNames[r])
		}
	}
}

// checkChanges verifies the records that a command has completed. before has the rows before it.
func (a *app) checkChanges(before [records]uint32) {
	for r := range a.count() {
		old, row := a.pool.rows[before[r]], a.row(r)
		switch {
		case old == row:
		case old.StateAt(int64(a.clock())) != onced.StateCompleted:
			if a.state(r) == onced.StateCompleted {
				a.checkCompletion(r)
			}
		case row == nil || string(row.Response) != string(old.Response):
			a.fail("The result of %s has changed before the end of its retention.", recordNames[r])
		}
	}
}

func (a *app) checkCompletion(record uint8) {
	a.truth[record].stored = true
	response, err := fsm.DecodeResponse(a.row(record).Response)
	if err != nil || result(response.Body[0]) == wrongResult {
		a.fail("The stored response belongs to another account.")
		return
	}
	for r := range a.count() {
		if a.rules.hasEffect(r) && (record == 0 || record == r) && result(response.Body[0]) == success && !a.truth[r].charged {
			a.fail("A success is stored, but %s has had no effect.", recordNames[r])
		}
		if record == 0 && r > 0 && a.row(r).IsOpen() && a.state(r) != onced.StateAbsent && !a.rules.step(r).Retry {
			a.fail("The operation is completed while %s is not settled.", recordNames[r])
		}
	}
}

// checkRecords verifies what must hold in each state.
func (a *app) checkRecords() {
	var keys, open int8
	unused := a.state(0) == onced.StateAbsent
	if unused && a.truth[0].started {
		a.fail("The key is unused, although its operation has started a step and is not completed.")
	}
	for r := range a.count() {
		row, state := a.row(r), a.state(r)
		switch {
		case a.truth[r].stored && state != onced.StateCompleted:
			a.fail("The result of %s is gone before the retention of the operation has ended.", recordNames[r])
		case unused && row != nil && (state != onced.StateAbsent || row.Due() == 0):
			a.fail("The record of %s outlives the operation.", recordNames[r])
		}
		if row != nil && row.Phase != fsm.PhaseFree {
			keys, open = keys+1, open+int8(boolByte(row.IsOpen()))
		}
		a.checkAttempts(r)
	}
	if keys != a.keys || open != a.open {
		a.fail("The table counts %d keys and %d open ones, but it has %d and %d.", a.keys, a.open, keys, open)
	}
}

// checkAttempts verifies that the history of a record has each attempt that had an effect.
func (a *app) checkAttempts(record uint8) {
	missing, row := a.truth[record].attempts, a.row(record)
	if missing == 0 {
		return
	}
	attempts := row.AttemptsAt(int64(a.clock()))
	if attempts == nil && a.state(record) != onced.StateAbsent {
		missing &^= 1 << row.Attempt
	}
	for i, attempt := range attempts {
		if attempt.Outcome != onced.AttemptNotExecuted {
			missing &^= 1 << attempt.Number
		}
		if attempt.Number != 0 && slices.ContainsFunc(attempts[:i], func(b onced.Attempt) bool { return b.Number >= attempt.Number }) {
			a.fail("The attempts of %s are not in the order of their numbers.", recordNames[record])
		}
	}
	if missing != 0 {
		a.fail("The history of %s omits an attempt that had an effect, or says that it was not executed.", recordNames[record])
	}
}

// checkRecovery verifies that two patient retries complete the operation, unless the scenario leaves it to an operator.
func (a *app) checkRecovery() {
	for range 2 { // During a gap, the first one can be too early.
		a.pass(a.now + 2*(appLease+appTimeout))
		for a.start(0); a.handlers[0].runs[0].active; {
			for p, r := range a.runs() {
				if r.working {
					a.succeed(p)
				}
			}
		}
		if a.state(0) == onced.StateCompleted {
			return
		}
	}
	for r := range a.count() {
		rec := fsm.RecordOf(key, a.row(r), int64(a.clock()))
		canSettle := a.rules.step(r).LookUp && (rec.Lookup != nil || a.truth[r].charged) && !(a.rules.Shared && a.restored)
		if a.rules.hasEffect(r) && rec.State == onced.StateUnknown && !canSettle {
			return
		}
	}
	a.fail("Retries do not complete the operation, although lookups could settle it.")
}
