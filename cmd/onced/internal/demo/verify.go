package demo

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// findings is the result of verify.
type findings struct {
	errors []string // each describes a violated guarantee
	// The number of orders with an unknown outcome that the provider charged, or did not charge.
	unknownCharged, unknownNotCharged int
}

func (f *findings) add(format string, args ...any) {
	f.errors = append(f.errors, fmt.Sprintf(format, args...))
}

func (f *findings) unknown() int { return f.unknownCharged + f.unknownNotCharged }

// verify compares what the clients received and what the cluster stored with the provider's ledger.
func verify(ctx context.Context, w *workload, results []result, l *harness.Ledger, cluster onced.Keeper, callers int) *findings {
	records, errs := make([]onced.Record, w.orders), make([]error, w.orders)
	harness.RunLoad(ctx, harness.LoadOptions{Callers: callers, Count: w.orders}, func(ctx context.Context, _, i int) error {
		records[i], errs[i] = cluster.Get(ctx, onced.GetRequest{ID: onced.ID{Tenant: Account, Key: onced.Key(w.key(i))}})
		return nil
	})
	f, responses := &findings{}, make([]*response, w.orders)
	for i, r := range results {
		order := w.requests[i].order
		switch {
		case r.response != nil:
			responses[order] = r.response
			f.compare(w, order, l, "a client", *r.response)
		case !r.lost && r.failure != "outcome_unknown":
			f.add("%s: a client did not get a response: %s", w.key(order), r.failure)
		}
	}
	for i, record := range records {
		charges := len(l.Charges[w.key(i)])
		if charges > 1 {
			f.add("%s was charged %d times", w.key(i), charges)
		}
		switch {
		case errs[i] != nil:
			f.add("%s could not be read: %v", w.key(i), errs[i])
		case record.State == onced.StateCompleted:
			f.compare(w, i, l, "the cluster", storedResponse(record.Response))
		case responses[i] != nil:
			f.add("%s is lost: a client has the response, but the record is %s", w.key(i), record.State)
		case record.State != onced.StateUnknown:
			f.add("%s is still %s", w.key(i), record.State)
		case charges > 0:
			f.unknownCharged++
		default:
			f.unknownNotCharged++
		}
	}
	return f
}

func storedResponse(r *onced.Response) response {
	stored := response{status: r.Status, body: string(r.Body)}
	for _, h := range r.Headers {
		if strings.EqualFold(h.Name, "Location") {
			stored.location = h.Value
		}
	}
	return stored
}

// compare verifies that got is the provider's response to the only charge for an order.
func (f *findings) compare(w *workload, order int, l *harness.Ledger, owner string, got response) {
	charges := l.Charges[w.key(order)]
	if len(charges) == 0 {
		f.add("%s was never charged, but %s has a response: %q", w.key(order), owner, got.body)
		return
	}
	want := response{http.StatusCreated, "/charges/" + charges[0], string(harness.ChargeBody(charges[0], w.order(order)))}
	if got != want {
		f.add("%s: %s has the response %+v instead of %+v", w.key(order), owner, got, want)
	}
}
