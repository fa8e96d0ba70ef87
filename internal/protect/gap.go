package protect

import (
	"context"
	"time"

	"github.com/onced/onced"
)

// ErrRouteRefused is the error of a Keeper whose cluster does not allow the settings of a route. For clients, it is an
// ordinary unavailable problem. An operation that has lost its reservation stops trying to get another one.
var ErrRouteRefused error = &onced.Problem{Code: onced.CodeUnavailable, RetryAfter: time.Second,
	Detail: "the settings of this route have changed, and the cluster has not allowed them; nothing was started"}

// Confirmation returns the renewal for the Confirm step of the reservation that r was granted. For the route of a gateway,
// its checkpoint says that the operation is about to start. The Keeper then removes the record's GapQuietAt, or refuses
// if an operator has retired the route (spec §3.12).
func Confirmation(r onced.ReserveRequest, token onced.Token) onced.RenewRequest {
	renewal := onced.RenewRequest{ID: r.ID, Token: token, Lease: r.Lease}
	if r.RouteDigest != "" {
		renewal.Checkpoint = []byte(`{"starting":true}`)
	}
	return renewal
}

// UntilQuiet returns how long after the grant of a reservation with this lease an attempt from before the gap can still
// be running. The holder's lookup begins after the grant, so "not found" counts if the result is not positive.
func UntilQuiet(granted onced.Record, lease time.Duration) time.Duration {
	return granted.GapQuietAt.Sub(granted.LeaseExpiresAt.Add(-lease))
}

// OwnsFound reports whether an operation that a lookup finds for an unknown record counts as the record's own. shared is
// State.SharedLookup. If the record has a GapQuietAt, the operation that was found can be one that has no record.
func OwnsFound(rec onced.Record, shared bool) bool { return !shared || rec.GapQuietAt == 0 }

// Ask performs the Ask step for the reservation that Reserve has returned. It renews the lease while lookUp queries the
// service. Afterward, State.Step is Run, or the caller records the Ending for State.Outcome. The error says why the
// reservation could not be confirmed.
func (o *Operation) Ask(ctx context.Context, granted onced.Record, lookUp func() Outcome) error {
	o.StartRenewing(ctx)
	outcome := func() Outcome {
		defer o.StopRenewing() // also after a panic
		return lookUp()
	}()
	o.State = o.State.Next(Event{Outcome: outcome, Early: UntilQuiet(granted, o.Request.Lease) > 0})
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	return o.confirm(ctx)
}
