package keys

import (
	"context"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// This file tells an operator whose decision stands (spec §3.9). The outcome of a command does not say that, because a
// repeated command finds what its first copy has left. The key's history does.

// decide submits an operator's command about the attempt with a token, and returns the record.
func (k *Calls) decide(ctx context.Context, id onced.ID, token onced.Token, c *command.Command) (onced.Record, error) {
	result, err := k.submit(ctx, c, propose.CallerOwner)
	if err != nil {
		return onced.Record{}, err
	}
	d, isOwn, err := k.findDecision(id, token, c.Decision)
	if err != nil {
		return onced.Record{}, err
	}
	record, action := fsm.RecordOf(id, result.Row, result.Now), c.Decision.Action
	isDone := result.Outcome == fsm.OutcomeDone
	switch {
	case isOwn && action != admin.DecisionCompleted: // A repeated completion must also have the same response.
		return record, nil
	case isDone && (isOwn || d == nil || d.Action != action):
		return record, nil
	case d == nil && result.Outcome == fsm.OutcomeKeyNotFound && action == admin.DecisionReleased:
		return record, nil // A lookup or the holder has freed the key.
	case result.Outcome == fsm.OutcomeAlreadyCompleted && result.Row.IsErased():
		p := fsm.ProblemOf(id, result)
		p.Detail += "; its result was erased"
		return onced.Record{}, p
	case d != nil && slices.Contains(overtaken, result.Outcome):
		code := onced.CodeStaleToken
		hasSameResponse := isDone && action == admin.DecisionCompleted
		if hasSameResponse || result.Outcome == fsm.OutcomeAlreadyCompleted {
			code = onced.CodeAlreadyCompleted
		}
		return onced.Record{}, decidedProblem(code, d, record)
	case result.Outcome == fsm.OutcomeStaleToken:
		p := fsm.ProblemOf(id, result)
		p.Detail = "the record has another token, so it is about another attempt; this call has changed nothing"
		return onced.Record{}, p
	}
	return onced.Record{}, fsm.ProblemOf(id, result)
}

// overtaken are the outcomes that another operator's decision can explain.
var overtaken = []fsm.Outcome{
	fsm.OutcomeDone, fsm.OutcomeKeyNotFound, fsm.OutcomeStaleToken, fsm.OutcomeAlreadyCompleted, fsm.OutcomeNotUnconfirmed,
}

// findDecision returns a decision about a key since the attempt with a token began, or nil. It prefers one that equals own,
// then one with the same action, and then the latest.
func (k *Calls) findDecision(id onced.ID, token onced.Token, own *command.Decision) (_ *admin.Decision, isOwn bool, _ error) {
	page, err := k.table.Decisions(store.DecisionQuery{ID: &id, After: token, Limit: onced.DefaultListLimit})
	if err != nil {
		return nil, false, Unavailable(err)
	}
	var found *admin.Decision
	for _, d := range page.Decisions {
		if d.Action == own.Action && d.Who == own.Who && d.Reason == own.Reason {
			return &d, true, nil
		}
		if found == nil || d.Action == own.Action {
			found = &d
		}
	}
	return found, false, nil
}

// decidedProblem returns the problem for a call that an earlier decision has overtaken.
func decidedProblem(code onced.Code, d *admin.Decision, record onced.Record) error {
	p := onced.Problemf(code, "%s; this call has changed nothing", d.Sentence())
	if record.State != onced.StateAbsent {
		p.Record = &record
	}
	return p
}
