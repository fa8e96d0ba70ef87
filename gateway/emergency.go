package gateway

import (
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
)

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
