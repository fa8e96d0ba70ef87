package client

import (
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// replayWithoutOrder responds to a request without a valid order, which its first attempt may have removed from the session.
// It only reads the key's record, because a reserve could start an attempt that holds no order.
func (o *operation) replayWithoutOrder(body []byte) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(o.r.Context()), o.CallTimeout+o.wait())
	defer cancel()
	rec, err := o.keeper.Get(ctx, onced.GetRequest{ID: o.id, Wait: o.wait()})
	isEarlier := err == nil && o.Fingerprint == nil && protect.MayBeEarlier(rec) && rec.Fingerprint == earlierFingerprint(o.r, body)
	if err == nil && rec.State != onced.StateExpired && !o.reservation.Matches(rec) && !isEarlier {
		var redirect onced.ReserveResult
		redirect, err = o.reservation.ReplayRedirect(ctx, onced.ConflictWith(rec))
		rec = redirect.Record
	}
	switch {
	case onced.CodeOf(err) == onced.CodeKeyNotFound:
		o.reject(o.noOrder)
	case err != nil:
		o.fail(o.hideClusterProblem(err))
	case rec.State == onced.StateExpired:
		o.fail(onced.Problemf(onced.CodeKeyExpired, "the key was already used, and its response is no longer kept"))
	case rec.State == onced.StateInProgress:
		o.fail(&onced.Problem{Code: onced.CodeRequestInProgress, RetryAfter: time.Second, Detail: "the first request with this key is still running"})
	case rec.State != onced.StateCompleted:
		o.fail(&onced.Problem{Code: onced.CodeOutcomeUnknown, Retry: onced.RetryStop, Detail: "This operation may have happened. Do not repeat it until it has been checked."})
	case rec.OrderStatus == onced.OrderPaid: // Its response is a placeholder.
		o.fail(orderIsPaid())
	default:
		o.replay(rec)
	}
}
