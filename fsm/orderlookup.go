package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

// This file implements the lookups of orders in the background (spec §3.19). order.go judges their answers.

// OrderLookup says which libraries look up the order of an open row. A gateway needs none, because it plans its own lookups.
type OrderLookup struct {
	onced.OrderLookup
	Count   int64 // of the questions so far
	AskedAt int64 // of the latest one
}

// HasOrderLookup reports whether a library looks up the order of the row in the background.
func (r *Row) HasOrderLookup() bool { return r.extra().OrderLookup != nil && r.followsOrder() }

// orderLookupOf returns the OrderLookup for the attempt of a reserve, or nil.
func (x reader) orderLookupOf(r *request) *OrderLookup {
	l := r.Pays.GetLookup()
	if l == nil || r.payment == nil || r.ObserveGuards || x.Meta().FeatureLevel() < admin.ServiceLevel {
		return nil
	}
	return &OrderLookup{OrderLookup: onced.OrderLookup{Name: l.Name, Input: l.Input, Caller: l.Caller}}
}

// OrderLookupDue reports whether the order of the row may be looked up in the background at the table's time.
func (m Meta) OrderLookupDue(r *Row) bool {
	if m.FeatureLevel() < admin.ServiceLevel || r.StateAt(m.Clock) != onced.StateUnknown || !r.followsOrder() {
		return false
	}
	// While the attempt can still run, an answer proves nothing, and a lookup could cancel its payment.
	due := max(r.mayRunUntil(), m.InGap(r).GapQuietAt)
	if l := r.Extra.OrderLookup; l != nil {
		if r.awaitsLookupByKey(max(due+adviceTime, l.AskedAt+1)) {
			return false
		}
		due = max(due, l.AskedAt+growingPause(l.Count))
	}
	return m.Clock >= due && m.Clock < r.backgroundEnd()
}

// awaitsLookupByKey reports whether the row has a lookup by key in the background that has not failed since a time. That
// lookup comes first, because only it can find the response.
func (r *Row) awaitsLookupByKey(since int64) bool {
	l, a := r.Extra.Lookup, r.Extra.Asked
	hasFailed := a.At >= since && a.Token == 0
	return l != nil && l.Name != "" && !hasFailed
}

// askInBackground gives the order of an unknown row to the owner of c, unless an attempt or another question has it.
func (x executor) askInBackground(id onced.ID, row *Row, c *command.Ask) (*Row, Outcome, error) {
	if !row.followsOrder() {
		return row, OutcomeLookingUp, nil
	}
	guard := orderGuardID(id.Tenant, row.subject())
	order, err := x.readOrder(guard)
	if err != nil {
		return nil, 0, err
	}
	if q := order.question; q.isOpen(x.now) && q.key == id && q.owner == c.Owner {
		return order.encoded, OutcomeAskOrder, nil
	}
	if order.question.isOpen(x.now) || !x.Meta().OrderLookupDue(row) {
		return row, OutcomeLookingUp, nil
	}
	if v, err := x.judgeOrder(&payment{guard: guard}, id); err != nil || v.outcome == OutcomeGuardRunning {
		return row, OutcomeLookingUp, err
	}
	token, err := x.nextToken()
	if err != nil {
		return nil, 0, err
	}
	if l := row.Extra.OrderLookup; l != nil {
		next := *row
		next.edit().OrderLookup = &OrderLookup{OrderLookup: l.OrderLookup, Count: l.Count + 1, AskedAt: x.now}
		x.PutRow(id, row, &next)
	}
	order.question = orderQuestion{key: id, token: token, owner: c.Owner, askedAt: x.now}
	return x.holdOrder(order, row.Route, row.Timeout), OutcomeAskOrder, nil
}

// answerInBackground judges the answer to a question of askInBackground. It changes no record but the one that was asked about.
func (x executor) answerInBackground(id onced.ID, row *Row, c *command.Answer) (*Row, Outcome, error) {
	if !row.followsOrder() || row.StateAt(x.now) != onced.StateUnknown {
		return nil, OutcomeStaleToken, nil
	}
	p := &payment{guard: orderGuardID(id.Tenant, row.subject()), proof: c.Proof}
	p.quietAt = x.orderQuietAt(id.Tenant, row.Digest, row.Timeout, row.ProbeAfter)
	if err := x.acceptAnswer(p, id, c.Token, c.OrderStatus); err != nil || p.answer == "" {
		return nil, OutcomeStaleToken, err
	}
	v, err := x.judgeOrder(p, noID)
	own := slices.DeleteFunc(v.changed, func(m member) bool { return m.id != id })
	if err != nil || len(own) == 0 {
		return row, OutcomeDone, err
	}
	if err := x.applyAnswer(p.answer, own); err != nil {
		return nil, 0, err
	}
	order, err := x.readOrder(p.guard)
	if err != nil {
		return nil, 0, err
	}
	if v.outcome != OutcomeOrderDisagrees { // An earlier refusal no longer needs an operator.
		x.deleteOrder(order)
	}
	row, err = x.Row(id)
	return row, OutcomeDone, err
}

// asksForOrder is AsksFor for a request with an Order. Like the order, it spans all scopes and accounts of a service.
func asksForOrder(r onced.QuestionsRequest, id onced.ID, row *Row) bool {
	if !row.followsOrder() || row.subject().Pays.Name != r.Order {
		return false
	}
	if r.Key != "" {
		return id == onced.ID{Tenant: r.Tenant, Scope: r.Scope, Key: r.Key} && row.Token == uint64(r.Token) && row.Service != ""
	}
	l := row.Extra.OrderLookup
	return l != nil && l.Name == r.Name && l.Caller == r.Caller && onced.ServiceOf(id.Tenant) == onced.ServiceOf(r.Tenant)
}

// Ask requests the question about a row for the caller of r. It returns nil if the table grants none.
func Ask(r onced.QuestionsRequest, id onced.ID, row *Row, owner string, submit func(*command.Command) (Result, error)) (*onced.Question, error) {
	c := AskCommand(id, onced.Token(row.Token), owner)
	c.GetAsk().Order = r.Order != ""
	result, err := submit(c)
	switch result.Outcome {
	case OutcomeAsk:
		return new(QuestionOf(id, result.Row)), nil
	case OutcomeAskOrder:
		q := orderQuestionOf(id, result.Row)
		if l := row.Extra.OrderLookup; l != nil {
			q.Input = l.Input
		}
		return &q, nil
	}
	return nil, err
}

// orderQuestionOf returns the question in the row of an order. All accounts share that, so nothing else in it is for the caller.
func orderQuestionOf(id onced.ID, order *Row) onced.Question {
	q := QuestionOf(id, order)
	return onced.Question{ID: id, Token: q.Token, Within: q.Within, Order: true}
}
