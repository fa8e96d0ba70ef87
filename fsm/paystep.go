package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file implements spec §3.20 for the step that pays the order of a named operation.

// defaultPayWithin is the default of onced.Payment.Within, in milliseconds.
const defaultPayWithin = 3_600_000

// checkPayingStep is checkOrder for such a step. Its operation holds the order, so its question needs no row, and has the token
// of the operation's attempt.
func (x reader) checkPayingStep(r *request) (*Row, Outcome, error) {
	id, op := r.parent.id, r.parent.row
	n := op.named()
	if n == nil || !op.subject().HasOrder() || r.earlierMayHaveRun() {
		return nil, OutcomeNoPayment, nil
	}
	if n.Payment != "" && n.Payment != r.Step.Name { // The lookup of the order could find that payment.
		if first, err := x.find(op.stepID(id, n.Payment)); err != nil || first != nil && !first.Extra.declined() {
			return nil, OutcomeNoPayment, err
		}
	}
	switch answer := onced.OrderStatus(r.Pays.Status); {
	case n.Canceled != 0:
		return nil, n.Canceled, nil
	case !n.Resumed && !op.LeaseExpired(x.now):
		return nil, proceed, nil
	case n.Replaced:
		return nil, OutcomeCanceledForKey, nil
	case x.now >= op.CreatedAt+r.Pays.WithinMs:
		return nil, OutcomeCanceledByAge, nil
	case r.Pays.Token != op.Token:
		return resultWithQuestion(op.Token, op.Timeout), OutcomeAskOrder, nil
	case answer == onced.OrderPaid:
		return nil, OutcomeCanceledAsPaid, nil
	case !isPayable(answer):
		return nil, OutcomeOrderPending, nil
	}
	// An import or an observed request can have joined the order meanwhile.
	others, err := x.members(orderGuardID(op.subject()), id)
	switch {
	case slices.ContainsFunc(others, func(m member) bool { return m.row.Settled() }):
		return nil, OutcomeCanceledAsPaid, nil
	case len(others) > 0:
		return nil, OutcomeOrderPending, nil
	}
	return nil, proceed, err
}

// cancelReasons explains the outcomes that cancel a payment, in words for the caller's customers.
var cancelReasons = map[Outcome]string{
	OutcomeCanceledAsPaid: "The order was paid in another way.",
	OutcomeCanceledForKey: "A newer request for this order has replaced this one.",
	OutcomeCanceledByAge:  "The request could not be processed in time.",
}

// isCanceled reports whether the row is a named operation whose payment was canceled.
func (r *Row) isCanceled() bool { return r.named() != nil && r.named().Canceled != 0 }

// noteStep records the outcome of a step's reserve in its named operation.
func (n *Named) noteStep(c *command.Reserve, outcome Outcome, isNew bool) {
	if isNew {
		n.Errors, n.Crashes, n.PassedAt = 0, 0, 0
	}
	if cancelReasons[outcome] != "" {
		n.Canceled = outcome
	}
	if c.Pays != nil && (outcome != OutcomeAsk || n.Payment == "") { // During a gap, the question precedes checkPayingStep.
		n.Payment = c.Step.Name
	}
}
