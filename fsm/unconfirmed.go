package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

// This file keeps an unconfirmed order until an operator has checked it (spec §3.19).

// UnconfirmedLevel is the feature level from which the table keeps unconfirmed orders. Below it, they expire.
const UnconfirmedLevel = admin.ServiceLevel

// IsUnconfirmed reports whether the answer paid has completed a row, and nothing has dealt with that since. Allowing another
// payment does not count, so that operators have no reason to free a paid order. r can be nil.
func (r *Row) IsUnconfirmed() bool {
	s := r.extra().Standing
	return s.OrderPaid && !s.Declined && !s.Checked && r.Phase == PhaseCompleted && !r.IsErased()
}

// IsKept reports whether a row is unconfirmed, and does not expire. r can be nil.
func (r *Row) IsKept() bool { return r.extra().Standing.Kept && !r.IsErased() }

// keepUnconfirmed stops the retention of a new row that is unconfirmed, and starts it again once the row no longer is. row
// replaces old, and either can be nil.
func (x reader) keepUnconfirmed(old, row *Row) {
	switch {
	case !row.extra().Standing.OrderPaid || x.Meta().FeatureLevel() < UnconfirmedLevel:
	case row.IsUnconfirmed():
		row.edit().Standing.Kept = true
	case old.IsUnconfirmed() && row.Token == old.Token && row.Phase == PhaseCompleted:
		row.edit().Standing.Kept = false
		row.Retention = x.now - row.CompletedAt + old.Retention
	}
}

func (x executor) check(c *command.Check, d *command.Decision) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, outcome, err := x.findExpected(id, c.ExpectedToken)
	switch {
	case err != nil || outcome != OutcomeDone:
		return row, outcome, err
	case row.extra().Standing.Checked:
		return row, OutcomeDone, nil
	case !row.IsUnconfirmed():
		return row, OutcomeNotUnconfirmed, nil
	}
	next := *row
	next.edit().Standing.Checked = !c.OnlyKeep
	return &next, OutcomeDone, x.decide(d, id, row, &next)
}

// CheckCommand returns the command for a check. It has no effect unless the record has the token of r.
func CheckCommand(r admin.CheckRequest) *command.Command {
	decision := &command.Decision{Id: idMessage(r.ID), Action: admin.DecisionChecked, Who: r.Who, Reason: r.Reason}
	check := &command.Check{Id: idMessage(r.ID), ExpectedToken: uint64(r.Token)}
	return &command.Command{Decision: decision, Kind: &command.Command_Check{Check: check}}
}

// KeepCommand returns the command that keeps an unconfirmed order from below UnconfirmedLevel.
func KeepCommand(id onced.ID, token onced.Token) *command.Command {
	check := &command.Check{Id: idMessage(id), ExpectedToken: uint64(token), OnlyKeep: true}
	return &command.Command{Kind: &command.Command_Check{Check: check}}
}
