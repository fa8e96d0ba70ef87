package gateway

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/admission"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
)

// isKeyless reports whether the gateway has invented the operation's key.
func (o *operation) isKeyless() bool { return o.id.Scope == admission.KeylessScope }

// joinEqual waits for the attempt of an equal request, and responds with its result. Without such an attempt, it returns false,
// and the operation holds the lock.
func (o *operation) joinEqual() (responded bool) {
	o.lock = admission.NewKeylessLock(o.reservation)
	began := time.Now()
	result, err := o.acquireLock()
	if result != nil && err == nil {
		err = o.reauthorize()
	}
	switch {
	case err != nil:
		o.refuse(err)
	case result != nil:
		o.replayShared(result)
	default:
		o.wait = max(o.wait-time.Since(began), 0)
		return false
	}
	return true
}

// acquireLock waits until the lock's holder has finished. It waits for later holders only as long as any duplicate does, because
// refused requests take the lock one after the other.
func (o *operation) acquireLock() (*admission.KeylessResult, error) {
	var first onced.Token
	for end := time.Now().Add(o.wait); ; {
		result, err := o.lock.Acquire(o.background())
		if onced.CodeOf(err) != onced.CodeRequestInProgress || onced.AsProblem(err).Record == nil || !o.admission().StillWanted() {
			return result, err
		}
		holder := onced.AsProblem(err).Record.Token
		if first = cmp.Or(first, holder); holder != first && time.Now().After(end) {
			return nil, err
		}
	}
}

// replayShared sends the response of an equal request.
func (o *operation) replayShared(result *admission.KeylessResult) {
	o.id.Key = result.Key
	if result.Response != nil {
		o.replay(onced.Record{Response: result.Response})
		return
	}
	ctx, cancel := context.WithTimeout(o.background(), o.g.RequestTimeout)
	defer cancel()
	rec, err := o.loadRecord(func() (onced.Record, error) { return o.g.Keeper.Get(ctx, onced.GetRequest{ID: o.id}) })
	if err == nil && rec.State == onced.StateCompleted {
		o.replay(rec)
	} else {
		o.sendUnknown(true)
	}
}

// share passes the end of an attempt on to equal requests. If nothing was executed, they make their own attempt, because
// their credentials may be newer.
func (o *operation) share(outcome protect.Outcome, unstored *onced.Response) {
	if o.lock != nil && outcome != protect.NotExecuted {
		o.lock.Unlock(o.background(), &admission.KeylessResult{Key: o.id.Key, Response: unstored})
	}
}

// mayPay reports whether a payment on a route with mode: emergency may run. Otherwise, it has responded. It needs no cluster,
// because only the order's lookup decides.
func (g *Gateway) mayPay(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match) bool {
	o := g.newOperation(w, r, cfg, match)
	defer o.release()
	err := o.identify(w)
	if err == nil {
		err = o.checkOrder()
	}
	if err != nil {
		o.refuse(err)
		return false
	}
	o.restoreBody()
	return true
}

// checkOrder returns an error unless the lookup says that the order can be paid.
func (o *operation) checkOrder() error {
	limit := protect.LookupTime(o.policy.Timeout)
	answer, err := protect.CallWithin(o.req.Context(), limit, o.order.Send)
	switch {
	case err != nil:
		o.log.Error("the lookup of an order failed, which counts as pending", "route", o.policy.Match, "error", err, "limit", limit)
	case answer.Denial != nil:
		return answer.Denial
	case answer.Status == onced.OrderUnpaid, answer.Status == onced.OrderFailed:
		return nil
	case answer.Status == onced.OrderPaid:
		return onced.Problemf(onced.CodeGuardDone, "the order is already paid; this request was not started")
	}
	return retryAfter(onced.Problemf(onced.CodeGuardInProgress, "a payment of the order may still succeed; this request was not started"), time.Second)
}
