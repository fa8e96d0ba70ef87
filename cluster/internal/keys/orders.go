package keys

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/store"
)

// awaitsOrder reports whether a refusal of the payment's own key can end with the next question about its order.
func awaitsOrder(r onced.ReserveRequest, code onced.Code) bool {
	return r.Pays != nil && (code == onced.CodeRequestInProgress || code == onced.CodeOutcomeUnknown && r.Pays.Answer.Token != 0)
}

// logDisagreement explains why a payment was refused although its lookup would let it run. Like a key, the order can be
// confidential.
func (k *Calls) logDisagreement(r onced.ReserveRequest, success onced.ID) {
	reason := admin.Disagreement(r.Pays.Answer.Status)
	k.log.Warn("a payment was refused, because its order has a stored success, but the lookup disagrees", "reason", reason,
		"other_causes", "the lookup may lag; if two shops have this number, add the shop to pays.order",
		"lookup", string(r.Pays.Answer.Status), "route", r.Route, "tenant", success.Tenant, "key_digest", success.Digest())
}

// logOverruledDecline explains a record that blocks new keys although it was completed with a decline. response can be nil.
func (k *Calls) logOverruledDecline(record *onced.Record, response *onced.Response) {
	if len(record.Steps) == 0 || response == nil || !record.Blocks() || !response.Declines() {
		return
	}
	reason := "once_per accepts a decline only if each step was released or declined; pays does not need that"
	if record.Subject.OncePer == (onced.Guard{}) {
		reason = "without proof, pays needs the header Onced-Outcome: declined"
	}
	k.log.Warn("an operation was declined, but its steps keep blocking new keys", "reason", reason,
		"route", record.Route, "tenant", record.Tenant, "key_digest", record.Digest())
}

// This part lists and erases the refused payments that the rows of orders keep.

// orderRows returns a page of the rows of orders. after is "" for the first one.
func (k *Calls) orderRows(after onced.Key, limit int) (store.ListPage, error) {
	id := fsm.OrderID("", &onced.Subject{}) // All orders have the same tenant and scope.
	id.Key = after
	return k.table.List(store.ListQuery{Tenant: id.Tenant, Scope: &id.Scope, After: id, Limit: limit})
}

// ListRefusedPayments returns a page of the results of [fsm.Row.RefusedPayment] for all tenants. It uses only the Limit and
// the Cursor of r.
func (k *Calls) ListRefusedPayments(ctx context.Context, r onced.ListRequest) (result onced.ListResult, _ error) {
	limit, err := checkPage("", true, r.Limit)
	if err != nil {
		return result, err
	}
	ctx, cancel := k.node.WithRequestTimeout(ctx)
	defer cancel()
	if _, err := k.node.WaitForLeaderIndex(ctx); err != nil {
		return result, Unavailable(err)
	}
	page, err := k.orderRows(onced.Key(r.Cursor), limit)
	if err != nil {
		k.node.Fail(err)
		return result, Unavailable(err)
	}
	for _, order := range page.Rows {
		if refused, ok := order.Row.RefusedPayment(); ok {
			result.Records = append(result.Records, refused)
		}
	}
	result.NextCursor = string(page.Next.Key)
	return result, nil
}

// refusedPayments erases a page of the rows of orders.
func (e *erasure) refusedPayments(after onced.ID) (onced.ID, error) {
	page, err := e.k.orderRows(after.Key, erasePage)
	for _, order := range page.Rows {
		if refused, ok := order.Row.RefusedPayment(); ok && err == nil {
			err = e.refusedPayment(order.ID, refused)
		}
	}
	return page.Next, err
}

func (e *erasure) refusedPayment(order onced.ID, r onced.Record) error {
	if selected, err := e.selectsPayment(r.ID, r.Subject, r.Subject.Labels[r.Subject.Pays.Label]); !selected || err != nil {
		return err
	}
	own, err := e.k.table.Row(r.ID)
	if e.selects(r.ID, r.Subject) && own.StateAt(e.k.table.Meta().Clock) == onced.StateAbsent {
		e.count(r.Tenant, false, &e.result.Records)
	}
	e.next.AddRecord(order)
	e.added(1, 0)
	return err
}

// selectsPayment reports whether the request selects a key, or a record that pays the same order. order can be "".
func (e *erasure) selectsPayment(id onced.ID, s *onced.Subject, order string) (selected bool, err error) {
	if selected = e.selects(id, s); selected || order == "" {
		return selected, nil
	}
	q := store.ListQuery{Tenant: e.Tenant, Service: stored.ServiceName(id.Tenant), Account: e.Account, LabelValue: order}
	err = e.k.table.ListAll(q, func(r store.ListRow) error {
		other := r.Row.Labeled()
		selected = selected || other.HasOrder() && other.HasLabel(other.Pays.Label, order) && e.selects(r.ID, other)
		return nil
	})
	return selected, err
}
