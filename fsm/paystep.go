package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
)

// This file implements spec §3.20 for the step that pays the order of a named operation.

// defaultPayWithin is the default of onced.Payment.Within, in milliseconds.
const defaultPayWithin = 3_600_000

// passPayment returns OutcomeDone if such a step may start. It changes nothing.
//
// The operation holds its order, so its question needs no row. It has the token of the attempt.
func (x executor) passPayment(tenant string, step *Row, c *command.Reserve) (*Row, Outcome, error) {
	id := onced.ID{Tenant: tenant, Scope: c.Step.Scope, Key: onced.Key(c.Step.Key)}
	op, err := x.find(id)
	n := op.named()
	if err != nil || n == nil || !op.subject().HasOrder() || step.EarlierMayHaveRun {
		return nil, OutcomeNoPayment, err
	}
	if n.Payment != "" && n.Payment != c.Step.Name { // The lookup of the order could find that payment.
		if first, err := x.find(op.stepID(id, n.Payment)); err != nil || first != nil && !first.Extra.declined() {
			return nil, OutcomeNoPayment, err
		}
	}
	switch status := onced.OrderStatus(c.Pays.Status); {
	case n.Canceled != 0:
		return nil, n.Canceled, nil
	case !n.Resumed && !op.LeaseExpired(x.now):
		return nil, OutcomeDone, nil
	case n.Replaced:
		return nil, OutcomeCanceledForKey, nil
	case x.now >= op.CreatedAt+c.Pays.WithinMs:
		return nil, OutcomeCanceledByAge, nil
	case c.Pays.Token != op.Token:
		return &Row{Phase: PhaseFree, Timeout: op.Timeout, Extra: &Extra{Asked: Asked{Token: op.Token}}}, OutcomeAskOrder, nil
	case status == onced.OrderPaid:
		return nil, OutcomeCanceledAsPaid, nil
	case status != onced.OrderUnpaid && status != onced.OrderFailed:
		return nil, OutcomeOrderPending, nil
	}
	// An import or an observed request can have joined the order meanwhile.
	others, err := x.members(GuardID(tenant, op.subject(), op.subject().Pays.Guard()), id)
	switch {
	case slices.ContainsFunc(others, func(m member) bool { return m.row.Settled() }):
		return nil, OutcomeCanceledAsPaid, nil
	case len(others) > 0:
		return nil, OutcomeOrderPending, nil
	}
	return nil, OutcomeDone, err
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
		n.Errors, n.Crashes = 0, 0
	}
	if cancelReasons[outcome] != "" {
		n.Canceled = outcome
	}
	if c.Pays != nil && (outcome != OutcomeAsk || n.Payment == "") { // During a gap, the question precedes passPayment.
		n.Payment = c.Step.Name
	}
}
