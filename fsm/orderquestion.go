package fsm

import (
	"cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file decides who may ask about an order, and which answer counts (spec §3.19).

// askAboutOrder gives the order to a reserve, unless another one has it. If an owner repeats its call, it keeps its question.
func (x executor) askAboutOrder(id onced.ID, c *command.Reserve) (*Row, Outcome, error) {
	order, err := x.readOrder(x.payment.guard)
	q := &order.question
	switch {
	case err != nil:
		return nil, 0, err
	case !q.isOpen(x.now):
		*q = orderQuestion{key: id, owner: c.Owner, askedAt: x.now}
		if q.token, err = x.nextToken(); err != nil {
			return nil, 0, err
		}
	case q.key != id:
		return order.encoded, OutcomeGuardRunning, nil
	case q.owner != c.Owner:
		return nil, OutcomeLookingUp, nil
	}
	q.route, q.timeout, q.endsAt = c.Route, c.TimeoutMs, x.now+lookupTime(c.TimeoutMs)+answerTime
	return x.putOrder(order), OutcomeAskOrder, nil
}

// takeAnswer ends the question of a reserve, and gives its answer to x.payment. It ignores the answer to any other question.
func (x executor) takeAnswer(id onced.ID, c *command.Payment) error {
	order, err := x.readOrder(x.payment.guard)
	if q := order.question; q.isOpen(x.now) && q.token == c.Token && q.key == id {
		x.payment.status, x.payment.askedAt = onced.OrderStatus(c.Status), q.askedAt
		x.endQuestion(order)
	}
	return err
}

func (x executor) endQuestion(order orderRow) {
	q := &order.question
	q.token, q.owner, q.askedAt, q.endsAt = 0, "", 0, x.now
	x.putOrder(order)
}

// outdateQuestion ends the question about the order of a record before row replaces old. Either can be nil. A late holder
// can have charged after the lookup has read the order.
func (x executor) outdateQuestion(old, row *Row) error {
	s := cmp.Or(row.Labeled(), old.Labeled())
	if !s.HasOrder() || row == nil && old.StateAt(x.now) == onced.StateAbsent || row != nil && row.Phase == PhaseTombstone {
		return nil // An expiration never changes the outcome of another command.
	}
	order, err := x.readOrder(GuardID("", s, s.Pays.Guard()))
	if order.question.isOpen(x.now) {
		x.endQuestion(order)
	}
	return err
}

// noteWait keeps the row of the order if its answer has caused a refusal that no record explains, and otherwise deletes it.
func (x executor) noteWait(outcome Outcome, c *command.Reserve) error {
	p := x.payment
	if p.status == "" || p.status == onced.OrderDenied {
		return nil
	}
	order, err := x.readOrder(p.guard)
	if err != nil {
		return err
	}
	if outcome != OutcomeOrderPending && outcome != OutcomeOrderDisagrees {
		x.deleteOrder(order)
		return nil
	}
	was := order.refused
	order.refused = refusedPayment{key: recordID(c.Id), subject: p.subject, answer: p.status, firstAt: x.now, lastAt: x.now, retention: c.RetentionMs}
	if was.answer != "" && isDue(was.answer) == isDue(p.status) { // A wait and a disagreement are separate incidents.
		order.refused.firstAt = was.firstAt
	}
	x.putOrder(order)
	return nil
}

// isDue reports whether an answer says that the order still has to be paid.
func isDue(answer onced.OrderStatus) bool {
	return answer == onced.OrderUnpaid || answer == onced.OrderFailed
}
