package notify

import (
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

// reportedFor is how long a reported order is remembered, in addition to the retention of its route. If its attempts go on for
// longer, the event is sent again, with the same ID.
const reportedFor = 30 * 24 * time.Hour

// orderEvent is the body of the events order.blocked and order.unconfirmed. Fields can only be added.
type orderEvent struct {
	Type      string        `json:"type"`
	Timestamp onced.Instant `json:"timestamp"` // of the first refusal, or of the answer paid
	Data      orderAttempt  `json:"data"`
}

// orderAttempt describes the latest refused attempt to pay an order, or the interrupted one.
type orderAttempt struct {
	Incident  string            `json:"incident"`
	ClusterID string            `json:"cluster_id"`
	Tenant    string            `json:"tenant"`
	Scope     string            `json:"scope"`
	Key       onced.Key         `json:"key"`
	Route     string            `json:"route,omitzero"`
	Order     string            `json:"order"`
	Lookup    onced.OrderStatus `json:"lookup"`
	Advice    string            `json:"advice,omitzero"`
}

// orderOf returns the order that a record pays, or "" if it has none or is erased.
func orderOf(r onced.Record) string {
	if !r.Subject.HasOrder() || r.Subject.HasErasedLabel() {
		return ""
	}
	return r.Subject.Labels[r.Subject.Pays.Label]
}

// reportOrders goes once through the orders whose lookups have caused a refusal.
func (n *Notifier) reportOrders(ctx context.Context) error {
	return n.scan(ctx, n.Node.ListRefusedPayments, onced.ListRequest{}, n.examineOrder)
}

// examineOrder returns the job that reports a refused payment, or nil if it is not due or has been reported.
func (n *Notifier) examineOrder(ctx context.Context, r onced.Record) (job, error) {
	lasted := r.CompletedAt.Sub(r.CreatedAt) // A wait usually ends without another attempt that would show it.
	if r.OrderStatus == onced.OrderUnpaid || r.OrderStatus == onced.OrderFailed {
		lasted = time.Since(r.CreatedAt.Time()) // The client was told to stop.
	}
	if lasted < n.After {
		return nil, nil
	}
	id := incidentOf(onced.Record{ID: fsm.OrderID(r.Tenant, r.Subject), CreatedAt: r.CreatedAt})
	return n.reportOnce(ctx, r, id, kindBlocked, r.CreatedAt, admin.Disagreement(r.OrderStatus))
}

// reportUnconfirmed goes once through the unconfirmed orders. It does not wait for After, because they rarely end by themselves.
func (n *Notifier) reportUnconfirmed(ctx context.Context) error {
	list := func(context.Context, onced.ListRequest) (onced.ListResult, error) {
		records, err := n.Node.UnconfirmedOrders()
		return onced.ListResult{Records: records}, err
	}
	jobs := 0
	return n.scan(ctx, list, onced.ListRequest{}, func(ctx context.Context, r onced.Record) (job, error) {
		if jobs == pageSize { // The next run reports the rest.
			return nil, nil
		}
		// It is an incident of its own, so that outcome.settled does not close its ticket.
		j, err := n.reportOnce(ctx, r, incidentOf(r)+"_paid", kindUnconfirmed, r.CompletedAt, admin.UnconfirmedAdvice)
		if j != nil {
			jobs++
		}
		return j, err
	})
}

// reportOnce returns the job that writes an event about the order of a record, or nil if the incident id has been reported.
func (n *Notifier) reportOnce(ctx context.Context, r onced.Record, id, kind string, at onced.Instant, advice string) (job, error) {
	reported := item(reportedPrefix+id, nil)
	reported.Retention = r.Retention + reportedFor
	existing, err := n.get(ctx, onced.GetRequest{ID: reported.ID, Stale: true})
	if err != nil || existing.State != onced.StateAbsent {
		return nil, err
	}
	e := orderEvent{"order." + kind, at, orderAttempt{id, n.Node.ClusterID(), r.Tenant, r.Scope, r.Key, r.Route, orderOf(r), r.OrderStatus, advice}}
	return func(ctx context.Context) error {
		return n.write(ctx, reported, item(outboxPrefix+eventID(id, kind), e, labelsOf(r)...))
	}, nil
}
