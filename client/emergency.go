package client

import (
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// checkOrder returns the status of a request's order in the mode Emergency, or the refusal of the request. It returns
// neither in other modes, or without Pays. It needs no key, no account, and no cluster.
func (o *operation) checkOrder(next http.Handler) (onced.OrderStatus, error) {
	if o.Mode != Emergency {
		return "", nil
	}
	route := o.routes.find(o.r, next)
	pays := func(r Route) bool { return r.Pays.isSet() }
	if err := o.routes.checkJoined(o.r, route, pays); err != nil || !pays(route.Route) {
		return "", err
	}
	if o.adapter.isRefused() {
		return "", o.warnOfAdapter()
	}
	body, err := readAhead(o.r, o.MaxRequest)
	if err != nil {
		return "", o.bodyProblem(err)
	}
	if err := o.findPayment(route, body); err != nil {
		return "", err
	}
	status, err := protect.CallWithin(context.WithoutCancel(o.r.Context()), protect.LookupTime(o.Timeout), o.payment.lookUp)
	switch {
	case err != nil:
		orDefaultLog(o.Logger).Error("client: the lookup of an order failed, which counts as pending", "error", err)
	case status == onced.OrderUnpaid, status == onced.OrderFailed:
		return status, nil
	case status == onced.OrderPaid:
		return "", orderIsPaid()
	}
	p := onced.GuardProblem(onced.CodeGuardInProgress, "order")
	p.Detail = "It is not known yet whether the order is paid. This request was not started. Send it again in a moment."
	return "", p
}

func orderIsPaid() error {
	return onced.Problemf(onced.CodeGuardDone, "The order is already paid. Do not send this request again, even with a new key.")
}
