package fsm

import (
	"cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/stored"
)

// A phase answers one question about a reserve. If that decides the reserve, the phase makes the changes that follow, and
// returns the Row and the Outcome of the result. Otherwise, its outcome is proceed.
type phase func(executor, *request) (*Row, Outcome, error)

// proceed means that a check has no objection. It is never the outcome of a command.
const proceed Outcome = 0

// phases decide the reserve of a key in the order of spec §2.4. If all of them proceed, start follows.
var phases = [...]phase{
	executor.checkRoute,       // Could the gateway's settings hide the key's record?
	executor.checkMemory,      // Is the request remembered?
	executor.checkRequest,     // Is it the same request as before?
	executor.checkFinished,    // Is the operation finished?
	executor.checkHolder,      // Does someone hold the key?
	executor.checkRerun,       // May an interrupted operation run again?
	executor.checkGuards,      // Does another key block this one?
	executor.checkGap,         // Could the record of an unused key have been lost?
	executor.checkOrder,       // Does the order still have to be paid?
	executor.checkAfterAnswer, // Has the answer about the order left a record that blocks the key?
}

// request is a reserve, with what the table has for it.
type request struct {
	*command.Reserve
	id      onced.ID
	guards  guardSet
	payment *payment // nil unless it reserves an operation with an order
	parent  *parent  // nil unless it reserves a step

	// The row of the key, which can be nil or can have ended, and its state. Only load sets them, and no phase
	// changes anything else in a request.
	row   *Row
	state onced.State
}

func (r *request) isUnused() bool { return r.state == onced.StateAbsent }

func (x executor) reserve(c *command.Reserve) (*Row, Outcome, error) {
	id := recordID(c.Id)
	r := &request{Reserve: c, id: id, guards: newGuardSet(id.Tenant, subjectOf(c.Subject))}
	err := x.loadRetired(r)
	switch {
	case err != nil:
		return nil, 0, err
	case c.Step != nil:
		if r.parent, err = x.findParent(r); err != nil {
			return nil, 0, err
		}
		return x.reserveStep(r)
	case c.Operation.GetResume() != 0:
		return x.followOffer(r)
	case c.Pays != nil:
		if r.payment, err = x.takeAnswer(r); err != nil {
			return nil, 0, err
		}
	}
	return x.runPhases(r)
}

func (x executor) runPhases(r *request) (*Row, Outcome, error) {
	for _, check := range phases {
		if row, outcome, err := check(x, r); outcome != proceed || err != nil {
			return row, outcome, err
		}
	}
	return x.start(r)
}

// load reads the row of a request's key.
func (x reader) load(r *request) (err error) {
	r.row, err = x.Row(r.id)
	r.state = r.row.StateAt(x.now)
	return err
}

// replace stores row as the key's record, and reloads r for the later phases.
func (x executor) replace(r *request, row *Row) error {
	return cmp.Or(x.put(r.id, r.row, row), x.load(r))
}

// checkRequest refuses a request that differs from the one that has used the key (spec §3.6).
func (x executor) checkRequest(r *request) (*Row, Outcome, error) {
	switch {
	case r.isUnused():
		return nil, proceed, nil
	case r.state == onced.StateExpired:
		return r.row, OutcomeKeyExpired, nil
	case r.row.AnyFingerprint && r.state != onced.StateInProgress: // An imported record gets the fingerprint of its first retry.
		if requestsDiffer(r.row.Request, r.Request) {
			return r.row, OutcomeConflict, nil
		}
		adopted := *r.row
		adopted.Fingerprint, adopted.AnyFingerprint = string(r.Fingerprint), false
		if err := x.replace(r, &adopted); err != nil {
			return nil, 0, err
		}
	}
	switch row := r.row; {
	case !row.hasFingerprint(r.id, string(r.Fingerprint)) || row.subject().Contradicts(r.guards.subject):
		return row, x.conflict(row, x.routeOf(r)), nil
	case row.extra().Resumable && stored.TagsDiffer(row.Owner, r.Owner): // After a takeover, the caller could not notice.
		return row, OutcomeConflict, nil
	case row.named() != nil && r.Operation == nil:
		return row, OutcomeConflict, nil
	}
	return nil, proceed, nil
}

// checkFinished replays a completed record (spec §3.4).
func (x reader) checkFinished(r *request) (*Row, Outcome, error) {
	switch {
	case r.isUnused():
	case r.row.extra().Standing.OrderPaid: // It has no response, and someone else may have paid.
		return nil, OutcomeOrderPaid, nil
	case r.state == onced.StateCompleted:
		return r.row, OutcomeReplayed, nil
	}
	return nil, proceed, nil
}

// checkHolder repeats the reservation for its owner, and refuses others until its lease ends (spec §3.2 and §3.3). An erased
// record stays with its last attempt, because even its owner would miss the checkpoint.
func (x executor) checkHolder(r *request) (*Row, Outcome, error) {
	switch row := r.row; {
	case r.isUnused() && r.Takeover != 0:
		return nil, OutcomeStaleToken, nil
	case r.isUnused():
	case row.IsErased() && r.state == onced.StateInProgress:
		return row, OutcomeInProgress, nil
	case row.IsErased():
		return x.expectLateResponse(r), OutcomeUnknown, nil
	case row.HeldBy(r.Owner):
		return x.repeatReserve(r)
	case r.Takeover != 0 && r.Takeover != row.Token:
		return row, OutcomeStaleToken, nil
	case r.state == onced.StateInProgress && !row.LeaseExpired(x.now):
		x.noteWaiter(r.id, row)
		return row, OutcomeInProgress, nil
	}
	return nil, proceed, nil
}

// checkRerun decides whether an open record without a holder can get another attempt (spec §2.3).
func (x executor) checkRerun(r *request) (*Row, Outcome, error) {
	switch row := r.row; {
	case r.isUnused():
	case row.named() != nil:
		return x.resume(r)
	case row.hasSteps():
		if !r.Steps { // This caller would repeat the steps.
			return row, OutcomeUnknown, nil
		}
	case r.state == onced.StateInProgress || r.Takeover != 0: // The policy is Retry, or the caller's lookup has found nothing.
		if row.Imported { // A lookup may not find operations from before the import.
			return row, OutcomeUnknown, nil
		}
	case r.Lookup != nil:
		return x.askAbout(r.id, row, r.Reserve)
	case r.dependsOnOrder(): // The last two phases refuse it, unless the answer frees its record.
	default:
		return x.Meta().InGap(x.expectLateResponse(r)), OutcomeUnknown, nil
	}
	return nil, proceed, nil
}
