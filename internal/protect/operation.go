package protect

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
)

// Operation performs the steps of one protected operation on a Keeper. Set the exported fields before
// the first call. Only one goroutine at a time may call its methods. A separate goroutine renews the
// lease.
type Operation struct {
	Keeper  onced.Keeper
	Request onced.ReserveRequest // for every reserve; Wait and Takeover are set by the Operation
	Timeout time.Duration        // of one call to the Keeper
	Log     *slog.Logger

	// Internal accesses the same table as Keeper, but without limits. It stores onced's own records.
	// nil means Keeper.
	Internal onced.Keeper

	// LeaseEnds is called if the lease is about to expire because it cannot be renewed, and again if
	// the reservation is lost. It must not block. It can be nil.
	LeaseEnds func(err error, lost bool)

	// EarlierFingerprints returns the fingerprints that the first release can have computed for the request. It is
	// called only after a conflict with a record for which MayBeEarlier is true. It can be nil.
	EarlierFingerprints func(ctx context.Context) ([]string, error)

	// Answerer answers the questions of the Keeper. It is required if Request has a Lookup.
	Answerer *Answerer

	// LookUpOrder returns the status of the order. Another goroutine calls it, and is not awaited once ctx has ended. An
	// error is logged, and means onced.OrderUnknown. If it is nil, Reserve returns the question about an order to its caller.
	LookUpOrder func(ctx context.Context) (onced.OrderStatus, error)

	State State

	answer  onced.OrderAnswer // for the next reserve
	ending  Ending
	refused bool         // the Keeper has refused the response, so the outcome is reported as unknown instead
	stuck   bool         // the reason for that is a step that only an operator can settle
	stop    func()       // ends the renewals; nil before StartRenewing
	renewed atomic.Int64 // when the last successful reserve or renew was sent, in Unix nanoseconds
	until   atomic.Int64 // the end of the lease as last granted or renewed, in cluster time
	expired atomic.Bool  // the lease had expired before it was renewed
	lost    atomic.Bool  // the Keeper refused a renewal
}

var errExpired = onced.Problemf(onced.CodeUnavailable, "the reservation's lease expired before the operation started, so it did not run")

// endedEarly explains a reserve whose response was lost, and whose attempt ended before the call was repeated (spec §3.7).
const endedEarly = "the reservation ended before it arrived; send the request again with the same key"

// Reserve reserves the key and waits up to wait for an operation that is already running. It returns a
// reservation that is recent enough to start the operation, a replay, or the Keeper's refusal. If the
// outcome of an earlier attempt is unknown and State.CanLookUp is set, State.Step is LookUp afterward.
// If State.Step is Ask, the caller must call [Operation.Ask] before it runs the operation.
// It ignores the cancellation of ctx, because an operation runs even if its client disconnects.
func (o *Operation) Reserve(ctx context.Context, wait time.Duration) (onced.ReserveResult, error) {
	o.State.HasSteps, o.State.IsStep = o.Request.Steps, o.Request.Step != nil
	for late := 0; ; {
		began := time.Now()
		granted, err := o.reserveAndConfirm(ctx, wait)
		o.answer = onced.OrderAnswer{}
		if o.State.Step != Answer {
			return granted, err
		}
		if q := *granted.Question; q.Order {
			if o.LookUpOrder == nil {
				return granted, nil
			}
			if wait == 0 {
				late++
			}
			if err := o.answerAboutOrder(ctx, q, late); err != nil {
				return onced.ReserveResult{}, err
			}
		} else {
			o.Answerer.Answer(context.WithoutCancel(ctx), q)
			if o.State = o.State.Next(Event{}); o.State.Step == Done {
				return onced.ReserveResult{}, unanswered(q)
			}
		}
		wait = max(wait-time.Since(began), 0)
	}
}

// reserveAndConfirm is like Reserve, but it can also return a question.
func (o *Operation) reserveAndConfirm(ctx context.Context, wait time.Duration) (onced.ReserveResult, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), o.Timeout+wait)
	defer cancel()
	o.State.Step = Reserve
	for {
		granted, err := o.reserve(ctx, wait)
		switch o.State.Step {
		case Confirm:
			err = o.confirm(ctx)
		case Release:
			err = errExpired
		}
		if onced.CodeOf(err) == onced.CodeConflict {
			return o.ReplayRedirect(ctx, err)
		}
		if o.State.Step != Reserve || ctx.Err() != nil {
			return granted, err
		}
		wait = 0 // the takeover was refused because the record has changed: reserve again
	}
}

// reserve performs the Reserve step once.
func (o *Operation) reserve(ctx context.Context, wait time.Duration) (onced.ReserveResult, error) {
	sent := time.Now()
	granted, err := o.reserveEarlier(ctx, wait)
	if err == nil && !granted.Replayed && granted.Question == nil {
		o.renewed.Store(sent.UnixNano())
		o.until.Store(int64(granted.Record.LeaseExpiresAt))
		o.expired.Store(GrantedLate(granted, sent, o.Request.Lease))
	}
	rec, code := recordOf(granted, err), onced.CodeOf(err)
	if o.State.IsStep && rec.Key != o.Request.Key { // The refusal is about the operation or another step.
		rec = onced.Record{}
	}
	if errors.Is(err, ErrRouteRefused) {
		code = onced.CodeRouteChanged
	}
	o.State = o.State.Next(Event{
		Code: code, Token: rec.Token, Replayed: granted.Replayed, Fresh: o.fresh(), Expired: o.expired.Load(), InGap: rec.GapQuietAt != 0,
		Question: granted.Question != nil,
	})
	if call := o.Request.Operation; code == onced.CodeStaleToken && !o.State.IsStep && (call == nil || call.Resume == 0) {
		err = &onced.Problem{Code: onced.CodeUnavailable, Detail: endedEarly, RetryAfter: time.Second}
	}
	return granted, err
}

// recordOf returns the record that a reserve granted, or the one that caused the refusal.
func recordOf(granted onced.ReserveResult, err error) onced.Record {
	if err == nil {
		return granted.Record
	}
	if rec := onced.AsProblem(err).Record; rec != nil {
		return *rec
	}
	return onced.Record{}
}

// fresh reports whether the lease was granted or renewed recently enough to start the operation.
func (o *Operation) fresh() bool {
	return time.Since(time.Unix(0, o.renewed.Load())) < min(o.Request.Lease, SendWithin)
}

// Ready confirms that the reservation is still valid right before the operation starts. After an error,
// the caller must not run the operation, and records NotExecuted.
func (o *Operation) Ready(ctx context.Context) error {
	if o.fresh() && !o.lost.Load() && !o.expired.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	o.State.Step = Confirm
	return o.confirm(ctx)
}

// confirm renews the lease until a renewal is recent enough to start the operation, or fails.
func (o *Operation) confirm(ctx context.Context) error {
	for o.State.Step == Confirm {
		err := o.renew(ctx)
		o.State = o.State.Next(Event{Code: onced.CodeOf(err), Fresh: o.fresh(), Expired: o.expired.Load()})
		switch {
		case err == nil && o.State.Step == Release:
			return errExpired
		case err != nil:
			return onced.Problemf(onced.CodeUnavailable, "the reservation could not be confirmed in time (%s); nothing was started", onced.CodeOf(err))
		}
	}
	return nil
}

// renew renews the lease once.
func (o *Operation) renew(ctx context.Context) error {
	sent := time.Now()
	rec, err := o.Keeper.Renew(ctx, Confirmation(o.Request, o.State.Token))
	if err == nil {
		o.extended(sent, rec)
	}
	return err
}

// extended records a renewal, and whether the lease had expired before it.
func (o *Operation) extended(sent time.Time, rec onced.Record) {
	o.renewed.Store(sent.UnixNano())
	renewedAt := rec.LeaseExpiresAt.Add(-o.Request.Lease)
	if before := onced.Instant(o.until.Swap(int64(rec.LeaseExpiresAt))); before != 0 && renewedAt >= before {
		o.expired.Store(true)
	}
}
