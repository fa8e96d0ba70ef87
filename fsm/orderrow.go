package fsm

import (
	"cmp"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// An order has a row while someone asks about it, and for one retention period after an answer that an operator should know
// of. The row is no record, so a caller that crashes during its lookup leaves nothing to settle.
//
// Its Asked is the latest question, and its only member is the key that got it. UnknownReason is the answer that keeps the
// order from being paid, or "". ReportedUnknownAt is the time of the first such answer, and LeaseUntil that of the latest.

// OrderScope is the scope of the rows of orders. No request can name it, because it is not printable.
const OrderScope = "\x7forder"

// OrderID returns the ID of the row for the order of a subject. Its key begins with the LabelPrefix of the order.
func OrderID(s *onced.Subject) onced.ID { return orderID(GuardID("", s, s.Pays.Guard())) }

func orderID(guard onced.ID) onced.ID {
	guard.Scope = OrderScope
	return guard
}

// isAsked reports whether the row of an order has a question that can be answered. r can be nil.
func (r *Row) isAsked(now int64) bool { return r.extra().Asked.Token != 0 && now < r.Extra.Asked.Until }

// askAboutOrder gives the order to a reserve, unless another one has it. If an owner repeats its call, it keeps its question.
func (x executor) askAboutOrder(id onced.ID, c *command.Reserve) (*Row, Outcome, error) {
	order := orderID(x.payment.guard)
	old, err := x.Row(order)
	asked := old.extra().Asked
	switch {
	case err != nil:
		return nil, 0, err
	case !old.isAsked(x.now):
		asked = Asked{At: x.now, Owner: c.Owner}
		if asked.Token, err = x.nextToken(); err != nil {
			return nil, 0, err
		}
	case old.Extra.Members[0] != id:
		return old, OutcomeGuardRunning, nil
	case asked.Owner != c.Owner:
		return nil, OutcomeLookingUp, nil
	}
	next := Row{Phase: PhaseFree}
	if old.remembers(x.now) {
		next = *old
	}
	next.Route, next.Timeout = c.Route, c.TimeoutMs
	asked.Until = x.now + next.lookupTime() + answerTime
	e := next.edit()
	e.Asked, e.Members = asked, []onced.ID{id}
	x.PutRow(order, old, &next)
	return &next, OutcomeAskOrder, nil
}

// takeAnswer ends the question of a reserve, and gives its answer to x.payment. It ignores the answer to any other question.
func (x executor) takeAnswer(id onced.ID, c *command.Payment) error {
	order := orderID(x.payment.guard)
	row, err := x.Row(order)
	if row.isAsked(x.now) && row.Extra.Asked.Token == c.Token && row.Extra.Members[0] == id {
		x.payment.status, x.payment.askedAt = onced.OrderStatus(c.Status), row.Extra.Asked.At
		x.endQuestion(order, row)
	}
	return err
}

func (x executor) endQuestion(order onced.ID, row *Row) {
	next := *row
	next.edit().Asked = Asked{Until: x.now}
	x.PutRow(order, row, &next)
}

// outdateQuestion ends the question about the order of a record before row replaces old. Either can be nil. A late holder
// can have charged after the lookup has read the order.
func (x executor) outdateQuestion(old, row *Row) error {
	s := cmp.Or(row.Labeled(), old.Labeled())
	if !s.HasOrder() || row == nil && old.StateAt(x.now) == onced.StateAbsent || row != nil && row.Phase == PhaseTombstone {
		return nil // An expiration never changes the outcome of another command.
	}
	order := OrderID(s)
	question, err := x.Row(order)
	if question.isAsked(x.now) {
		x.endQuestion(order, question)
	}
	return err
}

// noteWait keeps the row of the order if its answer has caused a refusal that no record explains, and otherwise deletes it.
func (x executor) noteWait(outcome Outcome, c *command.Reserve) error {
	p, order := x.payment, orderID(x.payment.guard)
	if p.status == "" || p.status == onced.OrderDenied {
		return nil
	}
	old, err := x.Row(order)
	if err != nil {
		return err
	}
	var next *Row
	if outcome == OutcomeOrderPending || outcome == OutcomeOrderDisagrees {
		next = new(*old)
		was := onced.OrderStatus(old.UnknownReason)
		if disagreed := was == onced.OrderUnpaid || was == onced.OrderFailed; was == "" || disagreed != (outcome == OutcomeOrderDisagrees) {
			next.ReportedUnknownAt = x.now // A wait and a disagreement are separate incidents.
		}
		next.UnknownReason, next.Retention, next.LeaseUntil = string(p.status), c.RetentionMs, x.now
		// An erasure needs the key and all its labels. The next question replaces the member, even if it is a stranger's.
		id := recordID(c.Id)
		next.Request, next.edit().Subject = id.Tenant+"\n"+id.Scope+"\n"+string(id.Key), p.subject
	}
	x.PutRow(order, old, next)
	return nil
}

// RefusedPayment returns the latest attempt that the row of an order has kept, if any. Its OrderStatus is the answer. CreatedAt
// is the time of the first such answer, and CompletedAt that of the latest.
func (r *Row) RefusedPayment() (_ onced.Record, ok bool) {
	tenant, rest, _ := strings.Cut(r.Request, "\n")
	scope, key, ok := strings.Cut(rest, "\n")
	return onced.Record{
		ID: onced.ID{Tenant: tenant, Scope: scope, Key: onced.Key(key)}, Route: r.Route, Subject: r.subject(), Retention: duration(r.Retention),
		OrderStatus: onced.OrderStatus(r.UnknownReason), CreatedAt: onced.Instant(r.ReportedUnknownAt), CompletedAt: onced.Instant(r.LeaseUntil),
	}, ok
}
