package fsm

import (
	"cmp"

	"github.com/onced/onced"
)

// This file decides who may ask about an order, and which answer counts (spec §3.19).

// askAboutOrder gives the order to a reserve, unless another one has it. If an owner repeats its call, it keeps its question.
func (x executor) askAboutOrder(r *request) (*Row, Outcome, error) {
	order, err := x.readOrder(r.payment.guard)
	q := &order.question
	switch {
	case err != nil:
		return nil, 0, err
	case !q.isOpen(x.now):
		*q = orderQuestion{key: r.id, owner: r.Owner, askedAt: x.now}
		if q.token, err = x.nextToken(); err != nil {
			return nil, 0, err
		}
	case q.key != r.id: // The other key may have no record yet, so the row of the order stands in for it.
		return x.refuseOrder(r, obstacle{member: member{row: order.encoded}, outcome: OutcomeGuardRunning})
	case q.owner != r.Owner:
		return nil, OutcomeLookingUp, nil
	}
	q.route, q.timeout, q.endsAt = r.Route, r.TimeoutMs, x.now+lookupTime(r.TimeoutMs)+answerTime
	return x.putOrder(order), OutcomeAskOrder, nil
}

// takeAnswer returns the payment of a reserve. Only the answer to the open question about the order counts. It ends that
// question, even if the reserve is then refused.
func (x executor) takeAnswer(r *request) (*payment, error) {
	s, answer := r.guards.subject, onced.OrderStatus(r.Pays.Status)
	p := &payment{guard: r.guards.orderOf(s), proof: s.Pays.Proof, quietAt: x.Meta().lookupQuietAt(r.TimeoutMs, r.ProbeAfterMs, 0)}
	if route := x.Meta().Routes.find(r.RouteDigest); route != nil {
		p.quietAt = max(p.quietAt, int64(route.Gap.QuietAt))
	}
	if r.ObserveGuards { // It needs no question. Without an answer, only the records count.
		p.answer, p.askedAt = cmp.Or(answer, onced.OrderUnpaid), x.now
		return p, nil
	}
	order, err := x.readOrder(p.guard)
	if q := order.question; q.isOpen(x.now) && q.token == r.Pays.Token && q.key == r.id {
		p.answer, p.askedAt = answer, q.askedAt
		x.endQuestion(order)
	}
	return p, err
}

func (x executor) endQuestion(order orderRow) {
	q := &order.question
	q.token, q.owner, q.askedAt, q.endsAt = 0, "", 0, x.now
	x.putOrder(order)
}

// outdateQuestion ends the question about the order of a record before row replaces old. Either can be nil. A late holder
// can have charged after the lookup has read the order.
func (x executor) outdateQuestion(old, row *Row, known guardSet) error {
	s := cmp.Or(row.Labeled(), old.Labeled())
	if !s.HasOrder() || row == nil && old.StateAt(x.now) == onced.StateAbsent || row != nil && row.Phase == PhaseTombstone {
		return nil // An expiration never changes the outcome of another command.
	}
	order, err := x.readOrder(known.orderOf(s))
	if order.question.isOpen(x.now) {
		x.endQuestion(order)
	}
	return err
}

// keepOrDeleteOrder updates the row of an order after an answer. Operators must learn of an order that stays pending, or whose
// lookup contradicts a stored success, so the row keeps these refusals. After any other outcome, it is deleted.
func (x executor) keepOrDeleteOrder(r *request, outcome Outcome) error {
	p := r.payment
	if p.answer == onced.OrderDenied { // This answer is about the caller, not about the order.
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
	order.refused = refusedPayment{key: r.id, subject: r.guards.subject, answer: p.answer, firstAt: x.now, lastAt: x.now, retention: r.RetentionMs}
	if was.answer != "" && isPayable(was.answer) == isPayable(p.answer) { // A wait and a disagreement are separate incidents.
		order.refused.firstAt = was.firstAt
	}
	x.putOrder(order)
	return nil
}
