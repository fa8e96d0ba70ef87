package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/stored"
)

// This file implements spec §3.20: when a named operation is resumed, and when it stops, and whether it may pay.

// NamedLevel is the feature level from which operations have names.
const NamedLevel = 10

// The limits after which a named operation waits for a person. Times are in milliseconds.
const (
	maxCrashes    = 5
	maxNamedAge   = 24 * 3_600_000
	unclaimedTime = 60_000
)

// Named is the part of an Extra that a named operation has until it ends.
type Named struct {
	Name, Account, Caller, Input string // see onced.Call

	Since   int64            // of the call, or of an operator's resume
	DueAt   int64            // of the next resume; 0 until the holder reports the end of its attempt
	Errors  int64            // the attempts that have reported their end since the last new step or wake
	Crashes int64            // the earlier attempts that have not, since the last new step
	Resumed bool             // the current attempt is not the first
	Offered bool             // it has followed an offer, so no caller gets its error
	Wanted  bool             // someone has waited for it since its current attempt began
	Stopped onced.StopReason // only the reasons that do not follow from other fields

	PassedAt int64 // since when every holder has reported that it cannot continue, or 0; see "Passing on" below

	Payment  string  // the name of the latest step that has begun as the payment, even if it was canceled
	Replaced bool    // another key has tried to pay the order
	Canceled Outcome // why no payment starts anymore, or 0
}

// named returns nil unless the row is an open named operation. r can be nil.
func (r *Row) named() *Named { return r.extra().Named }

// editNamed is like edit.
func (r *Row) editNamed() *Named {
	e := r.edit()
	e.Named = new(*e.Named)
	return e.Named
}

// mustEnd reports whether an open row stays unknown without a holder, whatever its policy.
func (r *Row) mustEnd() bool { return r.hasSteps() || r.named() != nil }

// outlivesRelease reports whether a call stays pending when its holder releases it, because no caller would learn that it has
// ended. n can be nil.
func (n *Named) outlivesRelease() bool { return n != nil && n.Offered && !n.Replaced }

// outlivesCancel reports whether a call stays pending when its owner is canceled, because a caller may rely on it to go on. n can be nil.
func (n *Named) outlivesCancel() bool { return n != nil && (n.Resumed || n.Wanted) }

// growingPause returns the pause after n earlier ones.
func growingPause(n int64) int64 { return min(int64(lookupPause)<<min(n, 20), maxPause) }

// Crashes counts how often the process of a named operation has ended under it since its last new step.
func (r *Row) Crashes(now int64) int64 {
	if r.LeaseExpired(now) && (r.ReportedUnknownAt == 0 || r.UnknownReason == stored.ProcessEnded) {
		return r.named().Crashes + 1
	}
	return r.named().Crashes
}

// resumeAt returns when a named operation without a holder is offered to a process.
func (r *Row) resumeAt() int64 {
	n, offer := r.named(), r.Extra.Asked
	due := cmp.Or(n.DueAt, r.LeaseUntil+growingPause(n.Crashes)-lookupPause)
	if offer.Count > 0 { // A process has not followed its offer.
		due = max(due, offer.Until+growingPause(int64(offer.Count-1)))
	}
	return max(due, r.LeaseUntil)
}

// stopReason returns why no process may take a named operation without a holder, or "".
func (m Meta) stopReason(r *Row) onced.StopReason {
	switch n := r.named(); {
	case r.IsErased():
		return onced.StoppedByErasure
	case n.Since < m.gapSince():
		return onced.StoppedByGap
	case n.Stopped != "":
		return n.Stopped
	case r.isPassedOn() && m.Clock >= n.PassedAt+passTime:
		return onced.StoppedByCode
	case r.Crashes(m.Clock) >= maxCrashes:
		return onced.StoppedByCrashes
	case m.Clock >= n.Since+maxNamedAge:
		return onced.StoppedByAge
	}
	return ""
}

// Shown returns a row as callers see it: like InGap, and with any reason for which it has stopped. row can be nil. read
// returns nil for a key without a row.
func (m Meta) Shown(id onced.ID, row *Row, read func(onced.ID) (*Row, error)) (*Row, error) {
	if row.named() == nil || row.StateAt(m.Clock) != onced.StateUnknown {
		return m.InGap(row), nil
	}
	shown := *row
	n := shown.editNamed()
	if n.Stopped = m.stopReason(row); n.Stopped != "" || m.Clock < row.resumeAt()+unclaimedTime {
		return &shown, nil
	}
	name, err := read(nameID(id, n))
	if !decodeName(name).isServed(m.Clock) {
		n.Stopped = onced.StoppedUnclaimed
	}
	return &shown, err
}

// goesOn reports whether a named operation is running, or will be resumed.
func (x reader) goesOn(id onced.ID, row *Row) (bool, error) {
	shown, err := x.Meta().Shown(id, row, x.Row)
	return shown.named().Stopped == "", err
}

// progress returns onced.Record.Operation.
func (r *Row) progress(now int64) *onced.Progress {
	n := r.named()
	if n == nil {
		return nil
	}
	p := &onced.Progress{Name: n.Name, Stopped: n.Stopped}
	if n.Stopped == "" && r.StateAt(now) == onced.StateUnknown {
		p.ResumeAt = onced.Instant(r.resumeAt())
	}
	return p
}

// offer grants the question that lets one process resume a named operation.
func (x executor) offer(id onced.ID, row *Row, owner string) (*Row, Outcome, error) {
	name := nameID(id, row.named())
	old, err := x.Row(name)
	if err != nil {
		return nil, 0, err
	}
	x.PutRow(name, old, nameRow{offeredAt: x.now}.encode())
	return x.putQuestion(id, row, *row, owner, false)
}

// followOffer runs a reserve that has the token of an offer. It never starts an operation that has ended meanwhile.
func (x executor) followOffer(r *request) (*Row, Outcome, error) {
	switch row := r.row; {
	case r.isUnused() || row.named() == nil || row.named().Name != r.Operation.Name || row.IsErased():
		return nil, OutcomeStaleToken, nil
	case row.HeldBy(r.Owner):
		return x.repeatReserve(r)
	case row.Extra.Asked.Token != r.Operation.Resume || !row.LeaseExpired(x.now):
		return nil, OutcomeStaleToken, nil
	}
	return x.resume(r)
}

// resume starts the next attempt of a named operation without a holder. It has kept its guards, so it passes none.
func (x executor) resume(r *request) (*Row, Outcome, error) {
	row, next := r.row, *r.row
	n := next.editNamed()
	if n.Stopped = x.Meta().stopReason(row); n.Stopped != "" {
		return &next, OutcomeUnknown, nil
	}
	if r.Operation.Resume == 0 && row.isPassedOn() && x.now < row.resumeAt()+headStart {
		x.noteWaiter(r.id, row)
		return row, OutcomeInProgress, nil
	}
	n.Crashes, n.DueAt, n.Resumed, n.Wanted = row.Crashes(x.now), 0, true, false
	if n.Offered = r.Operation.Resume != 0; !n.Offered { // The retries of a caller must not make the pauses longer.
		n.Errors = 0
	}
	next.ReportedUnknownAt, next.UnknownReason = 0, ""
	x.noteTakeover(r.id, row, &next, false)
	return x.grant(r, next, nil)
}

// planResume decides how a new row goes on, whose holder has just reported the end of its attempt.
func (x reader) planResume(id onced.ID, op *Row, stop bool) error {
	n := op.editNamed()
	passes := stop && x.Meta().FeatureLevel() >= passLevel
	if passes {
		n.passOn(x.now)
	} else {
		n.DueAt, n.Errors, n.PassedAt = x.now+growingPause(n.Errors), n.Errors+1, 0
	}
	if stop && (!passes || x.now >= n.PassedAt+passTime) {
		n.Stopped = onced.StoppedByCode
		return nil
	}
	for _, stepID := range op.StepIDs(id) {
		step, err := x.find(stepID)
		if err != nil {
			return err
		}
		if !step.IsOpen() || step.extra().Step == nil { // It comes from an import that did not name its operation.
			continue
		}
		knownAt := step.LeaseUntil
		if step.StateAt(x.now) == onced.StateUnknown {
			knownAt = step.mayRunUntil()
		}
		if knownAt == 0 {
			n.Stopped, op.UnknownReason = onced.StoppedByStep, fmt.Sprintf(stored.UnsettledStep, step.stepName())
		} else if knownAt > x.now {
			n.DueAt = min(n.DueAt, knownAt)
		}
	}
	return nil
}

// wake makes a named operation due.
func (n *Named) wake(now int64) {
	n.DueAt, n.Errors, n.Wanted = min(cmp.Or(n.DueAt, now), now), 0, true
}

// noteWaiter records that a retry has been told that its operation is pending. It does nothing for a row without a name.
func (x executor) noteWaiter(id onced.ID, row *Row) {
	if n := row.named(); n != nil && !n.Wanted {
		next := *row
		next.editNamed().Wanted = true
		x.PutRow(id, row, &next)
	}
}

// wakeObstacle tells a named operation that it blocks the key of a reserve. paying is as for refuse.
func (x executor) wakeObstacle(m member, paying onced.ID) {
	next, s := *m.row, m.row.subject()
	n := next.editNamed()
	n.wake(x.now)
	n.Replaced = n.Replaced || s.HasOrder() && paying == orderGuardID(m.id.Tenant, s)
	if *n != *m.row.named() {
		x.PutRow(m.id, m.row, &next)
	}
}

// wakeAfterStep lets a named operation go on if row settles or revives the unknown step old, for which it has stopped.
// Either can be nil.
func (x executor) wakeAfterStep(id onced.ID, old, row *Row) error {
	step := old.extra().Step
	if step == nil || old.StateAt(x.now) != onced.StateUnknown || row.StateAt(x.now) == onced.StateUnknown {
		return nil
	}
	opID := operationID(id, step)
	op, err := x.find(opID)
	if op.named() != nil && op.named().Stopped == onced.StoppedByStep {
		next := *op
		n := next.editNamed()
		n.Stopped, n.DueAt, n.Errors, n.PassedAt = "", x.now, 0, 0
		x.PutRow(opID, op, &next)
	}
	return err
}

// resumeForOperator gives a named operation a new day and new tries.
func (x executor) resumeForOperator(d *command.Decision, id onced.ID, row *Row) (*Row, Outcome, error) {
	switch {
	case row.named() == nil || row.IsErased():
		return row, OutcomeNotResumable, nil
	case !row.LeaseExpired(x.now):
		return row, OutcomeInProgress, nil
	}
	next := *row
	next.ReportedUnknownAt, next.UnknownReason = row.unknownSince(), unknownReason(row) // Its last holder starts no further step.
	n := next.editNamed()
	n.Since, n.DueAt, n.Errors, n.Crashes, n.PassedAt, n.Stopped, next.Extra.Asked = x.now, x.now, 0, 0, 0, "", Asked{}
	return &next, OutcomeDone, x.decide(d, id, row, &next)
}

// nameRow says when a process last got the offer of an operation with a certain name. It tells a long queue from one that
// nobody serves. The row expires after unclaimedTime.
type nameRow struct {
	offeredAt int64 // 0 if there is no row
}

// nameID returns the ID of the row for an operation's name. id is the ID of the operation.
func nameID(id onced.ID, n *Named) onced.ID {
	name := onced.ID{Tenant: n.Caller, Scope: id.Scope, Key: onced.Key(n.Name)}
	return onced.ID{Tenant: allAccounts, Scope: "\x7fname", Key: onced.Key(stored.StepSeed(name, ""))}
}

// isServed reports whether processes take the operations of the name.
func (n nameRow) isServed(now int64) bool { return n.offeredAt != 0 && now < n.offeredAt+unclaimedTime }

func (n nameRow) encode() *Row {
	return &Row{Phase: PhaseFree, LeaseUntil: n.offeredAt, Retention: unclaimedTime, Extra: &Extra{}}
}

// decodeName is the inverse of encode. r can be nil.
func decodeName(r *Row) nameRow {
	if r == nil {
		return nameRow{}
	}
	return nameRow{offeredAt: r.LeaseUntil}
}

// This part implements spec §3.20, "Passing on". During a deployment, a function that cannot continue says nothing about the
// function in another process.

// passLevel is the feature level from which operations are passed on, and operators can supply the omitted result of a step.
const passLevel = 11

// Times in milliseconds.
const (
	passTime     = 30 * 60_000
	maxPassPause = 30_000
	// headStart is how long a due operation is left to the processes that poll. The process of a retry can be the one that has
	// passed it on, and a client of 1.0.0 would then tell its caller to stop.
	headStart = 5_000
)

// passOn plans the next offer. The pauses grow slowly, because it can take many offers to reach the right process.
func (n *Named) passOn(now int64) {
	if n.PassedAt == 0 {
		n.PassedAt = now
	}
	n.DueAt = now + min(max((now-n.PassedAt)/20, lookupPause), maxPassPause)
}

// isPassedOn reports whether the last attempt of a named operation has ended because its process could not continue.
func (r *Row) isPassedOn() bool { return r.named().PassedAt != 0 && r.ReportedUnknownAt != 0 }

// This part implements spec §3.20 for the step that pays the order of a named operation.

// defaultPayWithin is the default of onced.Payment.Within, in milliseconds.
const defaultPayWithin = 3_600_000

// checkPayingStep is checkOrder for such a step. Its operation holds the order, so its question needs no row, and has the token
// of the operation's attempt.
func (x reader) checkPayingStep(r *request) (*Row, Outcome, error) {
	id, op := r.parent.id, r.parent.row
	n := op.named()
	if n == nil || !op.subject().HasOrder() || r.earlierMayHaveRun() {
		return nil, OutcomeNoPayment, nil
	}
	if n.Payment != "" && n.Payment != r.Step.Name { // The lookup of the order could find that payment.
		if first, err := x.find(op.stepID(id, n.Payment)); err != nil || first != nil && !first.Extra.declined() {
			return nil, OutcomeNoPayment, err
		}
	}
	switch answer := onced.OrderStatus(r.Pays.Status); {
	case n.Canceled != 0:
		return nil, n.Canceled, nil
	case !n.Resumed && !op.LeaseExpired(x.now):
		return nil, proceed, nil
	case n.Replaced:
		return nil, OutcomeCanceledForKey, nil
	case x.now >= op.CreatedAt+r.Pays.WithinMs:
		return nil, OutcomeCanceledByAge, nil
	case r.Pays.Token != op.Token:
		return resultWithQuestion(op.Token, op.Timeout), OutcomeAskOrder, nil
	case answer == onced.OrderPaid:
		return nil, OutcomeCanceledAsPaid, nil
	case !isPayable(answer):
		return nil, OutcomeOrderPending, nil
	}
	// An import or an observed request can have joined the order meanwhile.
	others, err := x.members(orderGuardID(id.Tenant, op.subject()), id)
	switch {
	case slices.ContainsFunc(others, func(m member) bool { return m.row.Settled() }):
		return nil, OutcomeCanceledAsPaid, nil
	case len(others) > 0:
		return nil, OutcomeOrderPending, nil
	}
	return nil, proceed, err
}

// cancelReasons explains the outcomes that cancel a payment, in words for the caller's customers.
var cancelReasons = map[Outcome]string{
	OutcomeCanceledAsPaid: "The order was paid in another way.",
	OutcomeCanceledForKey: "A newer request for this order has replaced this one.",
	OutcomeCanceledByAge:  "The request could not be processed in time.",
}

// isCanceled reports whether the row is a named operation whose payment was canceled.
func (r *Row) isCanceled() bool { return r.named() != nil && r.named().Canceled != 0 }

// noteStep records the outcome of a step's reserve in its named operation.
func (n *Named) noteStep(c *command.Reserve, outcome Outcome, isNew bool) {
	if isNew {
		n.Errors, n.Crashes, n.PassedAt = 0, 0, 0
	}
	if cancelReasons[outcome] != "" {
		n.Canceled = outcome
	}
	if c.Pays != nil && (outcome != OutcomeAsk || n.Payment == "") { // During a gap, the question precedes checkPayingStep.
		n.Payment = c.Step.Name
	}
}
