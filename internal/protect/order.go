package protect

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onced/onced"
)

// observedLookupTime limits how long the lookup of its order delays a request that runs in any case.
const observedLookupTime = time.Second

// answerAboutOrder looks the order up for the next reserve (spec §3.19). late counts the questions after the end of the wait.
func (o *Operation) answerAboutOrder(ctx context.Context, q onced.Question, late int) error {
	if late > MaxQuestions {
		o.State.Step = Done
		return &onced.Problem{Code: onced.CodeRequestInProgress, RetryAfter: time.Second, Detail: "the order has changed during each of its lookups"}
	}
	o.answer = onced.OrderAnswer{Token: q.Token, Status: o.orderStatus(ctx, q.Within)}
	return nil
}

// ObserveOrder looks the order up for a Request with Pays and ObserveGuards, which gets no question. Call it before the
// operation starts, so that the lookup does not find its payment. It does nothing without Pays.
func (o *Operation) ObserveOrder(ctx context.Context) {
	if o.Request.Pays != nil {
		p := *o.Request.Pays
		p.Answer.Status = o.orderStatus(ctx, observedLookupTime)
		o.Request.Pays = &p
	}
}

func (o *Operation) orderStatus(ctx context.Context, limit time.Duration) onced.OrderStatus {
	status, err := CallWithin(context.WithoutCancel(ctx), limit, o.LookUpOrder)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("it has no result within %s: %w", limit, err)
	}
	if err != nil {
		o.Log.Error("the lookup of an order failed, which counts as pending", "route", o.Request.Route, "error", err)
		return onced.OrderUnknown
	}
	return status
}

// payment returns the Pays of the next reserve.
func (o *Operation) payment() *onced.Payment {
	if o.answer.Token == 0 {
		return o.Request.Pays
	}
	p := *o.Request.Pays
	p.Answer = o.answer
	return &p
}
