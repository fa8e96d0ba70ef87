package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
)

// ExportRow returns a record as an item. Its state is StateAbsent if the record has ended. A running operation is
// unknown, because its holder reports the outcome only to this cluster.
func ExportRow(id onced.ID, r *Row, now int64) (item admin.Item, err error) {
	item = admin.Item{
		ID: id, State: r.StateAt(now), Attempt: r.Attempt, CreatedAt: onced.Instant(r.CreatedAt), Tombstone: duration(r.Tombstone),
		Route: r.Route, Request: r.Request, UnknownReason: r.UnknownReason, Checkpoint: r.Checkpoint,
		Subject: r.subject(), Declined: r.extra().Standing.Declined, Allowed: r.extra().Standing.Allowed, Erased: r.IsErased(),
		OrderStatus: r.orderStatus(), Checked: r.extra().Standing.Checked, Operation: r.exportOperation(now),
	}
	if !r.AnyFingerprint {
		item.Fingerprint = new(r.Fingerprint)
	}
	if r.Settled() {
		item.CompletedAt, item.ExpiresAt = onced.Instant(r.CompletedAt), onced.Instant(r.ExpiresAt())
		if e := r.extra(); e.Step != nil && e.EndsAt == 0 { // The operation may never be finished in the other cluster.
			item.ExpiresAt = onced.Instant(now).Add(onced.MaxRetention)
		}
	}
	if r.IsKept() { // It must not expire in the file either.
		item.ExpiresAt, item.Retention = 0, duration(r.Retention)
	}
	switch item.State {
	case onced.StateInProgress, onced.StateUnknown:
		item.State, item.Retention = onced.StateUnknown, duration(r.Retention)
	case onced.StateCompleted:
		item.Response, err = DecodeResponse(r.Response)
	}
	return item, err
}

// ExportRoutes returns admin.ExportResult.Routes, without what describes only the gateways of this cluster.
func ExportRoutes(m Meta) (routes []routelist.RouteState) {
	for _, s := range m.RouteList().Routes {
		if s.Status == routelist.RouteActive {
			s.SeenAt, s.RefusedAt, s.InUse, s.BusyUntil, s.UnguardedAt = 0, 0, false, 0, 0
			routes = append(routes, s)
		}
	}
	return routes
}

// ExportValue returns a value as an item. Its state is StateAbsent if the value has expired.
func ExportValue(id onced.ID, v *Value, now int64) admin.Item {
	item := admin.Item{
		ID: id, State: onced.StateCompleted, Value: new(string(v.Data)), Erased: v.Erased,
		CreatedAt: onced.Instant(v.WrittenAt), ExpiresAt: min(onced.Instant(v.ExpiresAt), admin.MaxInstant),
	}
	switch {
	case v.At(now) == nil:
		item.State = onced.StateAbsent
	case v.Lease != 0:
		item.State = onced.StateUnknown
	}
	return item
}
