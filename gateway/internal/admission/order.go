package admission

import (
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/internal/protect"
)

// Reserve reserves a key. For a payment, the cluster first asks about the order (spec §3.19), and Reserve repeats the call with
// the service's answer. order is nil without pays.
func Reserve(ctx context.Context, op *protect.Operation, order *lookup.Order, wait time.Duration) (r Result) {
	unanswered := op.Request.Pays
	for asked := 0; ; asked++ {
		r.ReserveResult, r.Err = op.Reserve(ctx, wait)
		op.Request.Pays = unanswered // An answer counts for one call.
		if r.Question == nil {
			return r
		}
		if asked == protect.MaxQuestions {
			return Result{Order: r.Order, Err: errOrderChanges}
		}
		r.Order = order.Ask(ctx, op, *r.Question)
	}
}

var errOrderChanges = &onced.Problem{
	Code: onced.CodeRequestInProgress, RetryAfter: time.Second, Detail: "the order has changed during each of its lookups",
}
