//go:build slow

package client_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

// TestNamedWithRealNode runs so many calls at once that the Client combines them.
func TestNamedWithRealNode(t *testing.T) {
	c := startNode(t)
	var resumed, calls sync.WaitGroup
	op := register(t, c, func(ctx context.Context, input string) (string, error) {
		if isFirstAttempt(ctx) {
			return "", inTurn(takes("a"), fails(io.EOF))(ctx)
		}
		if r, _ := client.ReservationOf(ctx); r.Attempt == 2 {
			defer resumed.Done()
			if input == "skip" { // It is passed on, and its retry waits for the next resume.
				return "", nil
			}
		}
		return fmt.Sprint(client.AccountOf(ctx), len(input)), takes("a", panics)(ctx)
	}, client.OperationOptions[string, string]{Timeout: time.Minute, Lease: time.Minute})
	resumed.Add(30)
	for i := range 30 {
		calls.Go(func() {
			account, key := fmt.Sprintf("ann+%d@example.com", i), fmt.Sprint("k", i)
			input := []string{"skip", "\x7f\x00é", strings.Repeat("<", onced.MaxInput-2)}[i%3]
			if _, err := op.Call(t.Context(), account, key, input); onced.CodeOf(err) != onced.CodePending {
				t.Errorf("call %d: %v", i, err)
				resumed.Done()
			}
			resumed.Wait()
			want := fmt.Sprint(account, len(input))
			if got := verdictOf(op.Call(t.Context(), account, key, input)); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
	calls.Wait()
}

// TestPaysWaitsOnNode lets two requests with each of three keys wait for an order, until its pending payment fails.
func TestPaysWaitsOnNode(t *testing.T) {
	const waiters = 6
	var lookups, running, succeeded atomic.Int64
	handler := respondingWith(201, "")
	h := payingShop(startNode(t), handler, func(context.Context, []string) (onced.OrderStatus, error) {
		defer running.Add(-1)
		if running.Add(1) > 1 {
			t.Error("two lookups of the order overlap")
		}
		switch {
		case lookups.Add(1) <= waiters+1:
			return onced.OrderPending, nil
		case handler.runs.Load() == 0:
			return onced.OrderFailed, nil
		}
		return onced.OrderPaid, nil
	}, func(o *client.Options) { o.Wait, o.CallTimeout = time.Minute, time.Minute })
	began := time.Now()
	var requests sync.WaitGroup
	for i := range waiters {
		requests.Go(func() {
			if w := do(h, requestTo(payOrder7, fmt.Sprint("key-", i/2))); w.Code == 201 {
				succeeded.Add(1)
			} else {
				wantText(t, w.Body.String(), "guard_already_done")
			}
		})
	}
	requests.Wait()
	expectRuns(t, handler, 1)
	if got := succeeded.Load(); got != 2 {
		t.Errorf("%d requests have succeeded, want both with one key", got)
	}
	if took := time.Since(began); took < time.Second/2 {
		t.Errorf("%d lookups took %s, want a pause before a request asks again", lookups.Load(), took)
	}
}
