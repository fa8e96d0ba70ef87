package fsm

import (
	"cmp"

	"github.com/onced/onced"
)

// This file leads the reserve of a payment through spec §3.19. orderquestion.go decides who may ask about the order, and
// orderanswer.go has the rules for what an answer proves. The step that pays for a named operation follows paystep.go instead.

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
