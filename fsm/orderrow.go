package fsm

import (
	"strings"

	"github.com/onced/onced"
)

// orderRow is what the table keeps about an order apart from its records, which are the members of the order's guard. It exists
// while someone asks about the order, and for one retention period after a refusal that an operator should know of. It is not
// a record, so a caller that crashes during its lookup leaves nothing to settle.
type orderRow struct {
	id      onced.ID
	encoded *Row // as it was read; nil if the order has no row

	question orderQuestion  // the latest one
	refused  refusedPayment // the latest one, or zero
}

// orderQuestion lets one caller look an order up.
type orderQuestion struct {
	key     onced.ID // of the reserve that got the question, like route and timeout
	route   string
	timeout int64

	token   uint64 // zero once endQuestion has ended it, like owner and askedAt
	owner   string
	askedAt int64
	endsAt  int64
}

// isOpen reports whether the question can be answered.
func (q orderQuestion) isOpen(now int64) bool { return q.token != 0 && now < q.endsAt }

// refusedPayment is an attempt that the answer about its order has kept from running.
type refusedPayment struct {
	key     onced.ID // An erasure needs the key and all its labels.
	subject *onced.Subject

	answer          onced.OrderStatus
	firstAt, lastAt int64 // of the refusals with the same cause
	retention       int64
}

// OrderScope is the scope of the rows of orders. No request can name it, because it is not printable.
const OrderScope = "\x7forder"

// OrderID returns the ID of the row for the order of a subject. Its key begins with the LabelPrefix of the order.
func OrderID(s *onced.Subject) onced.ID { return orderID(orderGuardID(s)) }

func orderID(guard onced.ID) onced.ID {
	guard.Scope = OrderScope
	return guard
}

// readOrder returns the row for the order that has this guard.
func (x reader) readOrder(guard onced.ID) (o orderRow, err error) {
	o.id = orderID(guard)
	if o.encoded, err = x.Row(o.id); o.encoded != nil {
		o.question = decodeQuestion(o.encoded)
	}
	if o.encoded.remembers(x.now) { // An expired refusal does not count, even if it has not been deleted yet.
		o.refused = decodeRefused(o.encoded)
	}
	return o, err
}

// putOrder stores a changed result of readOrder, and returns its encoding. The fields of a Row have other meanings here than
// their names say. They are chosen so that Row.Due is the time at which the order's row expires, and so that QuestionOf
// can read the question.
func (x executor) putOrder(o orderRow) *Row {
	q := o.question
	r := &Row{Phase: PhaseFree, Route: q.route, Timeout: q.timeout, Extra: &Extra{
		Members: []onced.ID{q.key}, Asked: Asked{Token: q.token, Owner: q.owner, At: q.askedAt, Until: q.endsAt},
	}}
	if p := o.refused; p.answer != "" {
		r.Request, r.Extra.Subject = p.key.Tenant+"\n"+p.key.Scope+"\n"+string(p.key.Key), p.subject
		r.UnknownReason, r.ReportedUnknownAt, r.LeaseUntil, r.Retention = string(p.answer), p.firstAt, p.lastAt, p.retention
	}
	x.PutRow(o.id, o.encoded, r)
	return r
}

func (x executor) deleteOrder(o orderRow) { x.PutRow(o.id, o.encoded, nil) }

func decodeQuestion(r *Row) orderQuestion {
	a := r.Extra.Asked
	return orderQuestion{key: r.Extra.Members[0], route: r.Route, timeout: r.Timeout, token: a.Token, owner: a.Owner, askedAt: a.At, endsAt: a.Until}
}

func decodeRefused(r *Row) refusedPayment {
	tenant, rest, _ := strings.Cut(r.Request, "\n")
	scope, key, _ := strings.Cut(rest, "\n")
	return refusedPayment{
		key: onced.ID{Tenant: tenant, Scope: scope, Key: onced.Key(key)}, subject: r.subject(),
		answer: onced.OrderStatus(r.UnknownReason), firstAt: r.ReportedUnknownAt, lastAt: r.LeaseUntil, retention: r.Retention,
	}
}

// RefusedPayment returns the latest attempt that the row of an order has kept, if any. Its OrderStatus is the answer. CreatedAt
// is the time of the first such answer, and CompletedAt that of the latest.
func (r *Row) RefusedPayment() (_ onced.Record, ok bool) {
	p := decodeRefused(r)
	return onced.Record{
		ID: p.key, Route: r.Route, Subject: p.subject, Retention: duration(p.retention),
		OrderStatus: p.answer, CreatedAt: onced.Instant(p.firstAt), CompletedAt: onced.Instant(p.lastAt),
	}, strings.Count(r.Request, "\n") >= 2
}
