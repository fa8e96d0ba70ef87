package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file implements the table in spec §3.19: what the answer about an order means for its records, and for a new attempt.

// verdict is what follows from an answer. Its outcome is proceed if the attempt may run.
type verdict struct {
	obstacle
	changed []member // the records that the answer completes, frees, or stops counting
}

// judgeOrder compares the answer with the records of the order, except for one.
func (x reader) judgeOrder(p *payment, except onced.ID) (v verdict, _ error) {
	members, err := x.members(p.guard, except)
	v.outcome = p.judgeAnswer()
	for _, m := range members {
		switch refusal := m.refusal(x.now, true); {
		case refusal == proceed:
		case refusal == OutcomeGuardRunning: // It can still pay, so the answer proves nothing.
			return verdict{obstacle: obstacle{member: m, outcome: refusal}}, nil
		case p.answer == onced.OrderPaid && m.row.followsOrder():
			v.changed = append(v.changed, m)
		case p.judgeAnswer() != proceed: // The answer refuses the attempt by itself, and the record stays.
		case p.disproves(x.Meta().InGap(m.row)):
			v.changed = append(v.changed, m)
		case refusal == OutcomeGuardDone: // A stored success is left.
			v.member, v.outcome = m, OutcomeOrderDisagrees
		case v.outcome == proceed: // An unknown record is left.
			v.member, v.outcome = m, OutcomeGuardUnknown
		}
	}
	return v, err
}

// judgeAnswer returns the refusal that follows from the answer alone, or proceed. A missing answer counts as pending.
func (p *payment) judgeAnswer() Outcome {
	switch {
	case p.answer == onced.OrderPaid:
		return OutcomeOrderPaid
	case !isPayable(p.answer):
		return OutcomeOrderPending
	case p.askedAt < p.quietAt:
		return OutcomeOrderGap
	}
	return proceed
}

// isPayable reports whether an answer says that the order still has to be paid.
func isPayable(answer onced.OrderStatus) bool {
	return answer == onced.OrderUnpaid || answer == onced.OrderFailed
}

// followsOrder reports whether the row is open, and an answer about its order can settle it. An import need not say whether
// an operation has steps.
func (r *Row) followsOrder() bool {
	return r.IsOpen() && r.subject().HasOrder() && !r.Extra.Resumable && !r.Imported && !r.IsErased()
}

// hasProof reports whether the lookup can see every payment of the row. If only the reserve declares that, the operation of the
// row may not have recorded its intent.
func (p *payment) hasProof(r *Row) bool { return p.proof && r.subject().Pays.Proof }

// disproves reports whether the answer unpaid or failed shows that no payment of the row stands, or ever will.
func (p *payment) disproves(r *Row) bool {
	if r.Settled() { // If the answer "paid" has completed the row, its attempt may still run until LeaseUntil.
		return p.hasProof(r) && p.answer == onced.OrderFailed && (!r.Extra.Standing.OrderPaid || p.askedAt >= r.LeaseUntil)
	}
	return p.hasProof(r) && r.followsOrder() && p.askedAt >= max(r.mayRunUntil(), r.GapQuietAt)
}

// paidResponse stands for the response of a record that the answer paid has completed. No reserve returns it.
var paidResponse = &command.Response{
	Status: 409, BodyOmitted: true, Headers: []*command.Header{{Name: []byte(onced.OutcomeHeader), Value: []byte(onced.OutcomeExecuted)}},
}

// applyAnswer changes the records of verdict.changed.
func (x executor) applyAnswer(answer onced.OrderStatus, changed []member) error {
	for _, m := range changed {
		row, err := x.Row(m.id) // The change of another member can have replaced it.
		if err != nil {
			return err
		}
		next := new(*row)
		switch {
		case answer == onced.OrderPaid:
			next = row.settle(paidResponse, x.now)
			next.Extra.Standing.OrderPaid, next.LeaseUntil = true, row.mayRunUntil() // If someone else has paid, it can still charge.
			x.noteCompletion(m.id, row, next, onced.ByLookup)
		case row.Extra.Standing.OrderPaid: // It keeps that status, because it has no response to replay.
			next.edit().Standing.Declined = true
		case row.Settled():
			next.edit().Standing.OrderFailed = true
		default:
			next = x.freedByAnswer(m.id, row)
		}
		if err := x.put(m.id, row, next); err != nil {
			return err
		}
	}
	return nil
}

// awaitsResponse reports whether the answer paid has completed a row whose holder may only have been slow.
func (r *Row) awaitsResponse(now int64) bool {
	return r.extra().Standing.OrderPaid && r.isCounted() && r.StateAt(now) == onced.StateCompleted
}

// storeLateResponse gives such a row its real response. No node has replayed the other one.
func (x executor) storeLateResponse(id onced.ID, row *Row, response *command.Response) (*Row, Outcome, error) {
	next := row.settle(response, x.now)
	return next, OutcomeDone, x.put(id, row, next)
}

// orderStatus returns onced.Record.OrderStatus.
func (r *Row) orderStatus() onced.OrderStatus {
	switch s := r.extra().Standing; {
	case s.OrderFailed:
		return onced.OrderFailed
	case s.OrderPaid:
		return onced.OrderPaid
	}
	return ""
}
