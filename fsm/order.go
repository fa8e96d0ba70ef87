package fsm

import (
	"cmp"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file leads the reserve of a payment through spec §3.19: who may ask about the order, and what an answer proves.
// The step that pays for a named operation follows named.go instead.

// OrderLevel is the feature level from which rows have orders.
const OrderLevel = 9

// payment is the order of a reserve, and what the caller's service has said about it.
type payment struct {
	guard   onced.ID          // its members are the records of the order
	proof   bool              // see onced.Payment
	answer  onced.OrderStatus // "" unless the reserve has an answer that counts
	askedAt int64
	quietAt int64 // when no attempt from before a gap can be running anymore, or 0
}

// order returns the guard of the order, or noID if p is nil.
func (p *payment) order() onced.ID {
	if p == nil {
		return noID
	}
	return p.guard
}

// checkOrder gives a payment the question about its order. If the reserve has the answer, it applies that to the records of
// the order, even if the attempt is then refused.
func (x executor) checkOrder(r *request) (*Row, Outcome, error) {
	if r.parent != nil && r.Pays != nil {
		return x.checkPayingStep(r)
	}
	p, err := x.paymentToCheck(r)
	if err != nil || p == nil || r.ObserveGuards {
		return nil, proceed, err
	}
	except := r.id
	if r.dependsOnOrder() { // The answer also decides about the key's own record.
		except = noID
	}
	v, err := x.judgeOrder(p, except)
	switch {
	case err != nil:
		return nil, 0, err
	case p.answer == "" && v.outcome == OutcomeGuardRunning: // No answer would help.
		return x.refuseOrder(r, v.obstacle)
	case p.answer == "":
		return x.askAboutOrder(r)
	}
	if err := cmp.Or(x.applyAnswer(p.answer, v.changed), x.keepOrDeleteOrder(r, v.outcome)); err != nil {
		return nil, 0, err
	}
	// The answer can have freed the key's own record, which then no longer depends on the order.
	if err := x.load(r); err != nil || v.outcome == proceed {
		return nil, proceed, err
	}
	return x.refuseOrder(r, v.obstacle)
}

// checkAfterAnswer checks a payment that its order lets run against the records that the answer has left.
func (x executor) checkAfterAnswer(r *request) (*Row, Outcome, error) {
	switch {
	case r.payment == nil || r.ObserveGuards:
		return nil, proceed, nil
	case r.dependsOnOrder(): // checkOrder has not seen its unknown record, for example because that has an order with another name.
		return x.Meta().InGap(r.row), OutcomeUnknown, nil
	case r.isUnused() && r.Takeover != 0: // Its record was idle, and has been deleted.
		return nil, OutcomeStaleToken, nil
	}
	switch o, err := x.findObstacle(r, noID); {
	case err != nil:
		return nil, 0, err
	case o.outcome != proceed:
		return x.refuse(o, noID), o.outcome, nil
	}
	return x.checkGap(r)
}

// dependsOnOrder reports whether the key's own record is unknown, and only the answer about its order can let it run again. A
// lookup by key would come first.
func (r *request) dependsOnOrder() bool {
	if r.payment == nil || r.ObserveGuards || r.state != onced.StateUnknown {
		return false
	}
	hasLookupByKey := r.Lookup != nil || r.Pays.Probes || r.Takeover != 0
	return !hasLookupByKey && !r.row.hasSteps() && r.row.subject().HasOrder()
}

// paymentToCheck returns the payment of a reserve, or nil if it has none. It also returns nil for an operation whose steps may
// have paid the order, because that continues without a question.
func (x reader) paymentToCheck(r *request) (*payment, error) {
	op := r.row
	if r.payment == nil || r.isUnused() || !op.hasSteps() {
		return r.payment, nil
	}
	if op.Imported && !op.Extra.Standing.RanOutsideSteps { // It is never idle, but its export says what it has done.
		if ran, err := x.hasStepWithEffect(r.id, op); ran || err != nil {
			return nil, err
		}
	} else if idle, err := x.isIdle(r.id, op); !idle || err != nil {
		return nil, err
	}
	return r.payment, nil
}

// refuseOrder returns the refusal of a payment. The Outcome constants say what Result.Row contains.
func (x executor) refuseOrder(r *request, o obstacle) (*Row, Outcome, error) {
	p := r.payment
	switch {
	case o.outcome == OutcomeOrderPaid:
		return nil, o.outcome, nil
	case o.outcome == OutcomeOrderDisagrees:
		return resultWithID(o.id), o.outcome, nil
	case r.dependsOnOrder(): // The other refusals would say that the key is unused.
		return p.withAdvice(*x.Meta().InGap(r.row), o, x.now), OutcomeUnknown, nil
	case o.outcome == OutcomeOrderPending || o.outcome == OutcomeOrderGap:
		return resultWithQuietAt(p.quietAt), o.outcome, nil
	}
	o.guard.Label = "order"
	return p.withAdvice(*x.refuse(o, p.guard), o, x.now), o.outcome, nil
}

// withAdvice returns the row of a refusal. Unless the obstacle needs a person, its adviceLeft begins again, because each
// retry causes a lookup that can settle it.
func (p *payment) withAdvice(shown Row, o obstacle, now int64) *Row {
	if o.outcome != OutcomeGuardUnknown || o.row.followsOrder() && p.hasProof(o.row) {
		e := shown.edit()
		e.Lookup, e.Asked = nil, Asked{Count: 1, FirstAt: now}
	}
	return &shown
}

// ofGuard returns the refusal of a guard that callers see for the refusal of an order.
func (o Outcome) ofGuard() Outcome {
	switch o {
	case OutcomeOrderPaid, OutcomeOrderDisagrees:
		return OutcomeGuardDone
	case OutcomeOrderPending, OutcomeOrderGap:
		return OutcomeGuardRunning
	}
	return o
}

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
func OrderID(tenant string, s *onced.Subject) onced.ID { return orderID(orderGuardID(tenant, s)) }

// orderID moves the service from the tenant to the key, so that one scan finds all orders, and lists can skip them.
func orderID(guard onced.ID) onced.ID {
	return onced.ID{Tenant: allAccounts, Scope: OrderScope, Key: guard.Key + onced.Key(onced.ServiceOf(guard.Tenant))}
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

// This part decides who may ask about an order, and which answer counts (spec §3.19).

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
	return x.holdOrder(order, r.Route, r.TimeoutMs), OutcomeAskOrder, nil
}

// holdOrder is putOrder for an order whose question lasts for one lookup from now.
func (x executor) holdOrder(order orderRow, route string, timeout int64) *Row {
	q := &order.question
	q.route, q.timeout, q.endsAt = route, timeout, x.now+lookupTime(timeout)+answerTime
	return x.putOrder(order)
}

// takeAnswer returns the payment of a reserve. It ends the question about the order, even if the reserve is then refused.
func (x executor) takeAnswer(r *request) (*payment, error) {
	s := r.guards.subject
	p := &payment{guard: r.guards.orderOf(r.id.Tenant, s), proof: s.Pays.Proof}
	p.quietAt = x.orderQuietAt(r.id.Tenant, r.RouteDigest, r.TimeoutMs, r.ProbeAfterMs)
	if r.ObserveGuards { // It needs no question. Without an answer, only the records count.
		p.answer, p.askedAt = cmp.Or(onced.OrderStatus(r.Pays.Status), onced.OrderUnpaid), x.now
		return p, nil
	}
	return p, x.acceptAnswer(p, r.id, r.Pays.Token, r.Pays.Status)
}

// orderQuietAt returns payment.quietAt for an attempt with these settings.
func (x reader) orderQuietAt(tenant, routeDigest string, timeout, probeAfter int64) int64 {
	quietAt := x.Meta().seenBy(tenant).lookupQuietAt(timeout, probeAfter, 0)
	if route := x.Meta().Routes.find(routeDigest); route != nil {
		return max(quietAt, int64(route.Gap.QuietAt))
	}
	return quietAt
}

// acceptAnswer gives p a status if that answers the open question about its order. It ends that question.
func (x executor) acceptAnswer(p *payment, key onced.ID, token uint64, status string) error {
	order, err := x.readOrder(p.guard)
	if q := order.question; q.isOpen(x.now) && q.token == token && q.key == key {
		p.answer, p.askedAt = onced.OrderStatus(status), q.askedAt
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
func (x executor) outdateQuestion(tenant string, old, row *Row, known guardSet) error {
	s := cmp.Or(row.recordSubject(), old.recordSubject())
	if !s.HasOrder() || row == nil && old.StateAt(x.now) == onced.StateAbsent || row != nil && row.Phase == PhaseTombstone {
		return nil // An expiration never changes the outcome of another command.
	}
	order, err := x.readOrder(known.orderOf(tenant, s))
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

// This part implements the table in spec §3.19: what the answer about an order means for its records, and for a new attempt.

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
