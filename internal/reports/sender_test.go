package reports

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// lossyNode stores all reports, but can lose its responses.
type lossyNode struct {
	Store
	loses atomic.Bool
}

func (n *lossyNode) Report(ctx context.Context, r Report) error {
	if len(r.Observed) > MaxReportEntries {
		return errors.New("too many entries")
	}
	if err := n.Store.Report(ctx, r); !n.loses.Load() {
		return err
	}
	return errors.New("no response")
}

func TestSenderSendsEachCountOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		const routes = 150
		var gateway Store
		var node lossyNode
		count := func() {
			for i := range routes {
				_ = gateway.Report(t.Context(), Report{
					Observed:  []ObservedCount{{Route: fmt.Sprint(i), Result: ObservedUnrecorded, Count: 1}},
					Unmatched: []UnmatchedCount{{Request: "u", Count: 1}},
				})
			}
		}
		count()
		observing := gateway.Totals().Observing
		go (&Sender{To: &node, Totals: func() Reported {
			r := gateway.Totals()
			r.Observing = observing
			return r
		}}).Run(t.Context())
		time.Sleep(time.Second)
		node.loses.Store(true)
		count()
		time.Sleep(time.Minute)
		node.loses.Store(false)
		time.Sleep(10 * time.Minute)
		r, sum := node.Recent(), uint64(0)
		for _, o := range r.Observed {
			sum += o.Count
		}
		if sum != 2*routes || r.Unmatched[0].Count != 2*routes || len(r.Observing) != routes {
			t.Errorf("the node has %d observed requests, %v, and %d observing routes", sum, r.Unmatched, len(r.Observing))
		}
	})
}

func TestSenderPassesWarningsOn(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var gateway, node Store
		_ = gateway.Report(t.Context(), Report{Warnings: []Warning{{Kind: "breaker", Subject: "POST /charge"}}})
		go (&Sender{To: &node, Totals: gateway.Totals}).Run(t.Context())
		for _, want := range []string{"[{breaker POST /charge}]", "[]"} {
			time.Sleep(30 * time.Second)
			if got := fmt.Sprint(node.Recent().Warnings); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	})
}
