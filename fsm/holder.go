package fsm

import (
	"fmt"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/stored"
)

func (x executor) complete(c *command.Complete) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, err := x.find(id)
	switch {
	case err != nil:
		return nil, 0, err
	case row == nil || row.Token != c.Token:
		return row, OutcomeStaleToken, nil
	}
	failed, err := x.isFailedPayment(id, row, c.Response)
	switch {
	case err != nil:
		return nil, 0, err
	case row.awaitsResponse(x.now) && c.Response != nil && !failed:
		return x.storeLateResponse(id, row, c.Response)
	case row.Settled() && row.hasResponse(c.Response):
		return row, OutcomeDone, nil
	case row.Settled():
		return row, OutcomeAlreadyCompleted, nil
	case c.Response == nil:
		return x.reportUnknown(id, row, c.Reason, c.Stop)
	case failed:
		return x.reportUnknown(id, row, fmt.Sprintf(stored.FailedPayment, c.Response.Status), false)
	case row.extra().Standing.LateResponse && !c.ByLookup && row.followsOrder():
		return row, OutcomeDone, nil // The answer failed could override this response while the other attempt still runs.
	case row.extra().Standing.LateResponse && !c.ByLookup && declines(c.Response):
		return x.reportUnknown(id, row, "an attempt was declined, but another one may have had an effect", false)
	}
	return x.finish(id, row, c.Response, c.RetentionMs, settler(c.ByLookup))
}

// finish completes an open record, unless one of its steps is not settled. A retention of 0 is the record's.
func (x executor) finish(id onced.ID, row *Row, response *command.Response, retention int64, by string) (*Row, Outcome, error) {
	stops := func(_ int, step *Row) bool { return !step.Retry || step.StateAt(x.now) == onced.StateUnknown }
	if step, outcome, err := x.unsettledStep(id, row, slices.Clone(row.extra().Steps), stops); step != nil || err != nil {
		return step, outcome, err
	}
	next := row.settle(response, x.now)
	if retention != 0 {
		next.Retention = retention
	}
	x.noteCompletion(id, row, next, by)
	if err := x.noteDecline(id, row, next, response); err != nil {
		return nil, 0, err
	}
	if err := x.endSteps(id, row, next.ExpiresAt()); err != nil {
		return nil, 0, err
	}
	return next, OutcomeDone, x.put(id, row, next)
}

// reportUnknown runs a complete call without a response. Under Hold, the record stays unknown until
// someone settles it. Under Retry, the lease ends immediately, and the next reserve takes over. For stop, see
// onced.CompleteRequest.
func (x executor) reportUnknown(id onced.ID, row *Row, reason string, stop bool) (*Row, Outcome, error) {
	if row.ReportedUnknownAt != 0 {
		return row, OutcomeDone, nil
	}
	next := *row
	next.ReportedUnknownAt, next.UnknownReason = x.now, reason
	if row.Retry {
		next.LeaseUntil = min(row.LeaseUntil, x.now)
	} else {
		next.Phase = PhaseUnknown
	}
	if row.named() != nil {
		if err := x.planResume(id, &next, stop); err != nil {
			return nil, 0, err
		}
	}
	return &next, OutcomeDone, x.put(id, row, &next)
}

func (x executor) release(c *command.Release) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, err := x.find(id)
	switch {
	case err != nil:
		return nil, 0, err
	case row == nil:
		return nil, OutcomeDone, nil
	case row.Token != c.Token:
		return row, OutcomeStaleToken, nil
	case row.Settled():
		return row, OutcomeAlreadyCompleted, nil
	}
	if row.named().outlivesRelease() {
		return x.reportUnknown(id, row, "its function failed before its first step", false)
	}
	if err := x.noteRelease(id, row); err != nil {
		return nil, 0, err
	}
	return x.undo(id, row, settler(c.ByLookup))
}

// cancel releases the record if the owner has the reservation. It does not affect an attempt whose
// outcome the owner has reported as unknown.
func (x executor) cancel(c *command.Cancel) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, err := x.find(id)
	if err != nil {
		return nil, 0, err
	}
	if err := x.cancelOwner(id, c.Owner, x.now+c.RememberMs); err != nil {
		return nil, 0, err
	}
	if row != nil && row.HeldBy(c.Owner) {
		if row.named().outlivesCancel() {
			return x.reportUnknown(id, row, "", false)
		}
		return x.undo(id, row, onced.ByHolder)
	}
	return row, OutcomeDone, nil
}

// undo ends an attempt that has not sent anything. The key becomes unused, unless an earlier attempt
// may have run. In that case, the outcome is still unknown.
func (x executor) undo(id onced.ID, row *Row, by string) (*Row, Outcome, error) {
	if row.EarlierMayHaveRun {
		return x.reportUnknown(id, row, "", false)
	}
	return nil, OutcomeDone, x.put(id, row, x.freed(id, row, by))
}

func (x executor) renew(c *command.Renew) (*Row, Outcome, error) {
	id := recordID(c.Id)
	row, err := x.find(id)
	switch {
	case err != nil:
		return nil, 0, err
	case row == nil || row.Token != c.Token:
		return row, OutcomeStaleToken, nil
	case row.Settled():
		return row, OutcomeAlreadyCompleted, nil
	case row.ReportedUnknownAt != 0:
		return row, OutcomeUnknown, nil
	case c.SetCheckpoint && x.isRetired(row):
		return nil, OutcomeRouteChanged, nil
	}
	next := *row
	if c.LeaseMs != 0 {
		next.Lease = c.LeaseMs
	}
	next.LeaseUntil = x.now + next.Lease
	if c.SetCheckpoint {
		next.Checkpoint = c.Checkpoint
		next.GapQuietAt = 0 // The holder has asked its service, and starts the operation (spec §3.12).
	}
	return &next, OutcomeDone, x.put(id, row, &next)
}
