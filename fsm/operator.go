package fsm

import (
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

// findExpected returns the record for an operator's command. The outcome is OutcomeDone if the
// record still has the expected token (spec §3.9).
func (x reader) findExpected(id onced.ID, token uint64) (*Row, Outcome, error) {
	row, err := x.find(id)
	switch {
	case err != nil:
		return nil, 0, err
	case row == nil:
		return nil, OutcomeKeyNotFound, nil
	case row.Token != token:
		return row, OutcomeStaleToken, nil
	}
	return row, OutcomeDone, nil
}

func (x executor) resolve(c *command.Resolve, d *command.Decision) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, outcome, err := x.findExpected(id, c.ExpectedToken)
	switch {
	case err != nil || outcome != OutcomeDone:
		return row, outcome, err
	case c.Resume && !row.Settled():
		return x.resumeForOperator(d, id, row)
	case row.Settled() && row.hasResponse(c.Response) && !x.hasErasedResult(row):
		return row, OutcomeDone, nil
	case row.awaitsResponse(x.now) && c.Response != nil && x.Meta().FeatureLevel() >= UnconfirmedLevel:
		next := row.settle(c.Response, x.now) // A lookup in the background has only been faster than the operator.
		return next, OutcomeDone, x.decide(d, id, row, next)
	case row.Settled():
		return x.supplyResult(d, id, row, c.Response)
	case row.StateAt(x.now) == onced.StateInProgress && !c.Force:
		return row, OutcomeInProgress, nil
	case c.Response == nil && row.hasSteps():
		return row, OutcomeHasSteps, nil
	case c.Response == nil:
		if err := x.exemptFromGap(id, row); err != nil {
			return nil, 0, err
		}
		return nil, OutcomeDone, x.decide(d, id, row, x.freed(id, row, onced.ByOperator))
	}
	next, outcome, err := x.finish(id, row, c.Response, 0, onced.ByOperator)
	if err != nil || outcome != OutcomeDone {
		return next, outcome, err
	}
	return next, OutcomeDone, x.addDecision(d, row)
}

func (x executor) forget(c *command.Forget, d *command.Decision) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, outcome, err := x.findExpected(id, c.ExpectedToken)
	switch {
	case outcome == OutcomeKeyNotFound:
		return x.forgetRemembered(id, d)
	case err != nil || outcome != OutcomeDone:
		return row, outcome, err
	case row.Settled() || c.Force:
		if err := x.endSteps(id, row, x.now); err != nil {
			return nil, 0, err
		}
		if _, err := x.forgetMemos(id); err != nil {
			return nil, 0, err
		}
		return nil, OutcomeDone, x.decide(d, id, row, nil)
	case row.StateAt(x.now) == onced.StateInProgress:
		return row, OutcomeInProgress, nil
	}
	return row, OutcomeUnknown, nil
}

func (x executor) allow(c *command.Allow, d *command.Decision) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, outcome, err := x.findExpected(id, c.ExpectedToken)
	switch {
	case outcome == OutcomeKeyNotFound && c.ExpectedToken == 0: // With a token, the operator has seen a record.
		return x.forgetRemembered(id, d)
	case err != nil || outcome != OutcomeDone:
		return row, outcome, err
	case row.extra().Standing.Allowed:
		return row, OutcomeDone, nil
	case !row.isCounted():
		return row, OutcomeBlocksNothing, nil
	case row.StateAt(x.now) == onced.StateInProgress:
		return row, OutcomeInProgress, nil
	case !row.Settled():
		return row, OutcomeUnknown, nil
	}
	next := *row
	next.edit().Standing.Allowed = true
	return &next, OutcomeDone, x.decide(d, id, row, &next)
}

// decide replaces old with row for an operator.
func (x executor) decide(d *command.Decision, id onced.ID, old, row *Row) error {
	if err := x.put(id, old, row); err != nil {
		return err
	}
	return x.addDecision(d, old)
}

// decisionLifetime is how long a decision is kept, in milliseconds. No response is kept longer.
var decisionLifetime = onced.MaxRetention.Milliseconds()

// addDecision stores the operator's decision about a record. row is the record before the command. Commands in older
// logs have no decision, and add none.
func (x executor) addDecision(c *command.Decision, row *Row) error {
	if c == nil {
		return nil
	}
	number, err := x.nextToken()
	if err != nil {
		return fmt.Errorf("storing a decision: %w", err)
	}
	d := &admin.Decision{
		ID: recordID(c.Id), At: onced.Instant(x.now), Who: c.Who, Action: c.Action, Reason: c.Reason,
		Route: row.Route, Request: row.Request, Attempt: row.Attempt,
	}
	x.PutDecision(DueItem{At: x.now + decisionLifetime, Decision: number, ID: d.ID}, d)
	return nil
}

// expire deletes expired records, canceled owners, values, sessions, and decisions, up to the command's limit. It only
// frees space, and changes the outcome of another command only by reaching the limit of the memory.
func (x executor) expire(c *command.Expire) error {
	items, err := x.Due(x.now, int(c.Limit))
	if err != nil {
		return err
	}
	for _, item := range items { // First the owners, because deleting a record can cancel its owner again.
		if item.Owner != "" {
			x.PutCancel(item.ID, item.Owner, item.At, 0)
		}
	}
	for _, item := range items {
		var err error
		switch {
		case item.Owner != "":
		case item.Value:
			err = x.expireValue(item)
		case item.Session != "":
			err = x.expireSession(item)
		case item.Decision != 0:
			x.PutDecision(item, nil)
		default:
			err = x.expireRow(item)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (x executor) expireRow(item DueItem) error {
	row, err := x.Row(item.ID)
	if err != nil {
		return err
	}
	if row == nil || row.Due() != item.At {
		return errWrongDue
	}
	var next *Row
	if row.Phase == PhaseCompleted && x.now < row.ExpiresAt()+row.Tombstone {
		next = row.Detach()
		next.Phase, next.Detached = PhaseTombstone, false
	}
	return x.put(item.ID, row, next)
}

// errWrongDue means that the index of due items does not match the item.
var errWrongDue = fmt.Errorf("expiring: the index of due items is wrong: %w", ErrCorrupt)

func (x executor) initCluster(c *command.InitCluster) error {
	meta := x.Meta()
	if meta.ClusterID != "" && meta.ClusterID != c.ClusterId {
		return fmt.Errorf("initializing cluster %s: the table belongs to cluster %s: %w", c.ClusterId, meta.ClusterID, ErrCorrupt)
	}
	if meta.ClusterID == "" {
		meta.ClusterID, meta.LastToken = c.ClusterId, max(meta.LastToken, c.FirstToken)
		x.PutMeta(meta)
	}
	return nil
}
