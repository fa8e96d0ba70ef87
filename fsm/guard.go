package fsm

import (
	"slices"

	"github.com/onced/onced"
)

// This file implements spec §3.16: when a guard refuses a key. guardmembers.go keeps the records that it has to look at.

// GuardLevel is the feature level from which rows have labels and guards.
const GuardLevel = 7

// Standing is what guards need to know about a record, apart from its state.
type Standing struct {
	Declined bool // see onced.Record
	Allowed  bool
	// RanOutsideSteps keeps Row.EarlierMayHaveRun from before the first step, which sets that in any case.
	RanOutsideSteps bool
	LateResponse    bool // see expectLateResponse
	// Shared means that a guard of the record may have other members, or may have dropped it. Otherwise, the record can leave
	// its guards without reading them, which would be the largest cost of its expiration.
	Shared   bool
	Overrode Outcome // the refusal that the reserve has ignored, or 0

	OrderPaid, OrderFailed bool // see onced.Record.OrderStatus; they need OrderLevel
}

// checkGuards refuses a key that another record blocks. For a payment, it leaves the order to checkOrder. It also leaves all
// unknown records to checkAfterAnswer, because the answer about the order may free them.
func (x executor) checkGuards(r *request) (*Row, Outcome, error) {
	if r.nextSubject() == nil || r.ObserveGuards || r.dependsOnOrder() {
		return nil, proceed, nil
	}
	p, err := x.paymentToCheck(r)
	if err != nil {
		return nil, 0, err
	}
	o, err := x.findObstacle(r, p.order())
	if err != nil || o.outcome == proceed || p != nil && o.outcome == OutcomeGuardUnknown {
		return nil, proceed, err
	}
	return x.refuse(o, p.order()), o.outcome, nil
}

// wouldRefuse returns the refusal that a reserve ignores because it only observes its guards, or 0.
func (x reader) wouldRefuse(r *request) (Outcome, error) {
	if !r.ObserveGuards {
		return 0, nil
	}
	p, err := x.paymentToCheck(r)
	if err != nil {
		return 0, err
	}
	o, err := x.findObstacle(r, p.order())
	if err != nil || p == nil {
		return o.outcome, err
	}
	v, err := x.judgeOrder(p, r.id)
	return max(o.outcome, v.outcome.ofGuard()), err
}

// nextSubject returns the labels and guards for the next attempt, or nil. A record keeps its first guards, unless the reserve
// adds an order, because an attempt must not run outside its order.
func (r *request) nextSubject() *onced.Subject {
	if was := r.row.subject(); !r.isUnused() && was.IsGuarded() && (was.HasOrder() || !r.guards.subject.HasOrder()) {
		return was
	}
	return r.guards.subject
}

// findObstacle returns the record that causes the most final refusal, or the outcome proceed. skipGuard can be noID.
func (x reader) findObstacle(r *request, skipGuard onced.ID) (worst obstacle, _ error) {
	s := r.nextSubject()
	for i, guard := range r.guards.reuseFor(r.id.Tenant, s).ids {
		if guard == skipGuard {
			continue
		}
		others, err := x.members(guard, r.id)
		if err != nil {
			return worst, err
		}
		more, err := x.membersOfTwin(guard, r.id)
		if err != nil {
			return worst, err
		}
		for _, other := range append(others, more...) {
			g := slices.Compact(s.Guards())[i]
			if outcome := other.refusal(x.now, g == s.OncePer || g != s.OneAtATime); outcome > worst.outcome {
				worst = obstacle{other, g, outcome}
			}
		}
	}
	return worst, nil
}

// obstacle is a record for which a guard refuses another key.
type obstacle struct {
	member
	guard   onced.Guard
	outcome Outcome
}

// refusal returns the outcome of another key's reserve, or proceed if the member does not stop it. The larger the outcome, the
// less there is to wait for. once is false for one_at_a_time.
func (m member) refusal(now int64, once bool) Outcome {
	switch {
	case m.idle:
		return proceed
	case m.row.Settled() && once:
		return OutcomeGuardDone
	case m.row.Settled():
		return proceed
	case m.goesOn:
	case m.row.Phase == PhaseUnknown || m.row.LeaseExpired(now):
		return OutcomeGuardUnknown
	}
	return OutcomeGuardRunning
}

// refuse returns the Result.Row for an obstacle, and makes the obstacle's lookup or resume due. paying is the guard of the
// order that the refused key is waiting to pay, or noID.
func (x executor) refuse(o obstacle, paying onced.ID) *Row {
	e := o.row.extra()
	beingAsked := e.Asked.Token != 0 && x.now < e.Asked.Until
	if o.outcome == OutcomeGuardUnknown && e.Lookup != nil && !e.Asked.Wanted && !beingAsked {
		wanted := *o.row
		wanted.edit().Asked.Wanted = true
		x.PutRow(o.id, o.row, &wanted)
	}
	if e.Named != nil {
		x.wakeObstacle(o.member, paying)
	}
	shown := *x.Meta().InGap(o.row)
	shown.edit().Subject = &onced.Subject{OncePer: o.guard}
	return &shown
}
