package fsm

import (
	"cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file implements spec §3.19: what the answer about an order proves. orderrow.go decides who may ask.

// OrderLevel is the feature level from which rows have orders.
const OrderLevel = 9

// payment is the order of a reserve.
type payment struct {
	subject *onced.Subject
	guard   onced.ID
	status  onced.OrderStatus // "" unless the reserve has an answer that counts
	askedAt int64
	quietAt int64 // when no attempt from before a gap can be running anymore, or 0
}

// reservePayment is reserveKey for an operation that pays an order.
func (x executor) reservePayment(id onced.ID, c *command.Reserve) (*Row, Outcome, error) {
	s, meta := subjectOf(c.Subject), x.Meta()
	p := &payment{subject: s, guard: GuardID(id.Tenant, s, s.Pays.Guard())}
	p.quietAt = meta.lookupQuietAt(&Row{Timeout: c.TimeoutMs, ProbeAfter: c.ProbeAfterMs}, 0)
	if route := meta.Routes.find(c.RouteDigest); route != nil {
		p.quietAt = max(p.quietAt, int64(route.Gap.QuietAt))
	}
	x.payment = p
	if c.ObserveGuards { // Without an answer, only the records count.
		p.status, p.askedAt = cmp.Or(onced.OrderStatus(c.Pays.Status), onced.OrderUnpaid), x.now
	} else if err := x.takeAnswer(id, c.Pays); err != nil {
		return nil, 0, err
	}
	return x.reserveKey(id, c, nil)
}

// asksAboutOrder reports whether an attempt of the reserve needs passOrder.
func (x executor) asksAboutOrder(c *command.Reserve) bool {
	return x.payment != nil && !c.ObserveGuards
}

// paymentOfResume returns nil if an operation with steps continues without a question, because it may have paid the order itself.
func (x executor) paymentOfResume(id onced.ID, op *Row) (*payment, error) {
	if x.payment == nil {
		return nil, nil
	}
	idle, err := x.isIdle(id, op)
	if op.Imported && !op.Extra.Standing.RanOutsideSteps { // It blocks other keys in any case, but its export says what it has done.
		var ran bool
		ran, err = x.hasStepWithEffect(id, op)
		idle = !ran
	}
	if !idle || err != nil {
		return nil, err
	}
	return x.payment, nil
}

// passOrder returns a question, a refusal, or the result of the reserve after its answer has been applied. unknown is the key's
// own row if the answer has to settle that first, and otherwise nil.
func (x executor) passOrder(id onced.ID, unknown *Row, c *command.Reserve) (*Row, Outcome, error) {
	except := id
	if unknown != nil {
		except = onced.ID{}
	}
	v, err := x.judgeOrder(except)
	if err != nil {
		return nil, 0, err
	}
	if x.payment.status == "" && v.outcome != OutcomeGuardRunning {
		question, outcome, err := x.askAboutOrder(id, c)
		if outcome != OutcomeGuardRunning || err != nil {
			return question, outcome, err
		}
		v.row, v.outcome = question, outcome
	} else if err := cmp.Or(x.applyAnswer(v.settled), x.noteWait(v.outcome, c)); err != nil {
		return nil, 0, err
	}
	if v.outcome == 0 {
		x.payment = nil
		return x.reserveKey(id, c, nil)
	}
	if unknown != nil {
		if unknown, err = x.find(id); err != nil {
			return nil, 0, err
		}
	}
	return x.refuseOrder(v.obstacle, unknown)
}

// verdict is what follows from an answer. Its outcome is 0 if the attempt may run.
type verdict struct {
	obstacle
	settled []member // the records that the answer changes
}

// judgeOrder compares the answer with the records of the order, except for one. It changes nothing.
func (x executor) judgeOrder(except onced.ID) (v verdict, _ error) {
	p := x.payment
	members, err := x.members(p.guard, except)
	switch {
	case p.status == onced.OrderPaid:
		v.outcome = OutcomeOrderPaid
	case p.status != onced.OrderUnpaid && p.status != onced.OrderFailed:
		v.outcome = OutcomeOrderPending
	case p.askedAt < p.quietAt:
		v.outcome = OutcomeOrderGap
	}
	isPayable := v.outcome == 0
	for _, m := range members {
		switch refusal := m.refusal(x.now, true); {
		case refusal == 0:
		case refusal == OutcomeGuardRunning:
			return verdict{obstacle: obstacle{member: m, outcome: refusal}}, nil
		case v.outcome == OutcomeOrderPaid && m.row.followsOrder(), isPayable && p.disproves(x.Meta().InGap(m.row)):
			v.settled = append(v.settled, m)
		case isPayable && refusal == OutcomeGuardDone:
			v.member, v.outcome = m, OutcomeOrderDisagrees
		case v.outcome == 0:
			v.member, v.outcome = m, refusal
		}
	}
	return v, err
}

// followsOrder reports whether the row is open, and an answer about its order can settle it. An import need not say whether
// an operation has steps.
func (r *Row) followsOrder() bool {
	return r.IsOpen() && r.subject().HasOrder() && !r.Extra.Resumable && !r.Imported && !r.IsErased()
}

// hasProof reports whether the lookup can see every payment of the row. If only the reserve declares that, the operation of the
// row may not have recorded its intent.
func (p *payment) hasProof(r *Row) bool { return p.subject.Pays.Proof && r.subject().Pays.Proof }

// disproves reports whether the answer unpaid or failed shows that no payment of the row stands, or ever will.
func (p *payment) disproves(r *Row) bool {
	if r.Settled() {
		return p.hasProof(r) && p.status == onced.OrderFailed && (!r.Extra.Standing.OrderPaid || p.askedAt >= r.LeaseUntil)
	}
	return p.hasProof(r) && r.followsOrder() && p.askedAt >= max(r.mayRunUntil(), r.GapQuietAt)
}

// paidResponse stands for the response of a record that the answer paid has completed. No reserve returns it.
var paidResponse = &command.Response{
	Status: 409, BodyOmitted: true, Headers: []*command.Header{{Name: []byte(onced.OutcomeHeader), Value: []byte(onced.OutcomeExecuted)}},
}

// applyAnswer changes the records of verdict.settled.
func (x executor) applyAnswer(settled []member) error {
	for _, m := range settled {
		row, err := x.Row(m.id) // The change of another member can have replaced it.
		if err != nil {
			return err
		}
		next := new(*row)
		switch {
		case x.payment.status == onced.OrderPaid:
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

// refuseOrder returns the result for the obstacle of a verdict. unknown is the key's own row if that is still unknown.
func (x executor) refuseOrder(o obstacle, unknown *Row) (*Row, Outcome, error) {
	switch {
	case o.outcome == OutcomeOrderPaid:
		return nil, o.outcome, nil
	case o.outcome == OutcomeOrderDisagrees:
		return newGuardRow(x.payment.guard, o.id).encoded, o.outcome, nil
	case unknown != nil:
		return x.withAdvice(*x.Meta().InGap(unknown), o), OutcomeUnknown, nil
	case o.outcome == OutcomeOrderPending || o.outcome == OutcomeOrderGap:
		return &Row{Phase: PhaseFree, GapQuietAt: x.payment.quietAt, Extra: &Extra{}}, o.outcome, nil
	}
	o.guard.Label = "order"
	shown, outcome, err := x.refuse(o)
	return x.withAdvice(*shown, o), outcome, err
}

// withAdvice returns the row of a refusal. Unless the obstacle needs a person, its adviceLeft begins again, because each
// retry causes a lookup that can settle it.
func (x executor) withAdvice(shown Row, o obstacle) *Row {
	if o.outcome != OutcomeGuardUnknown || o.row.followsOrder() && x.payment.hasProof(o.row) {
		e := shown.edit()
		e.Lookup, e.Asked = nil, Asked{Count: 1, FirstAt: x.now}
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

// undidSteps reports whether a decline frees the order of an operation, although its steps had an effect.
func (r *Row) undidSteps(decline *command.Response) bool {
	if !r.subject().HasOrder() || !r.Extra.Resumable || r.EarlierMayHaveRun && !r.hasSteps() || r.Extra.Standing.RanOutsideSteps {
		return false
	}
	_, isExplicit := statusAndMark(decline).Mark()
	return isExplicit || r.subject().Pays.Proof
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
