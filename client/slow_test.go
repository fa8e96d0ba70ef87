//go:build slow

package client_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/harness"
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

// startNode starts a real node, and returns a client for it.
func startNode(t *testing.T) *client.Client {
	addr, err := harness.FreeAddr()
	if err != nil {
		t.Fatal(err)
	}
	node, err := cluster.Open(t.Context(), cluster.Config{NodeID: "n1", DataDir: t.TempDir(), ClusterAddr: addr})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Shutdown(context.Background()) })
	api := httptest.NewServer(httpapi.New(httpapi.Config{Keeper: node, Lookups: node, Cluster: node, Authenticator: httpapi.NoAuth{}}))
	t.Cleanup(api.Close)
	c, err := client.New(client.Config{Nodes: []string{api.URL}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	first := onced.ReserveRequest{ID: keyOf("first"), Subject: &onced.Subject{Labels: map[string]string{"order": "none"}}}
	if _, err := c.Reserve(within(t, time.Minute), first); err != nil { // The Client repeats it until the node is ready.
		t.Fatal(err)
	}
	return c
}

// TestEachOrderIsChargedOnce pays each order with three keys at once. The first attempt of every third order is declined.
func TestEachOrderIsChargedOnce(t *testing.T) {
	var attempts, charges [30]atomic.Int64
	handler := &charge{then: func(w http.ResponseWriter, r *http.Request) {
		order, _ := strconv.Atoi(r.PathValue("order"))
		if attempts[order].Add(1) == 1 && order%3 == 0 {
			w.WriteHeader(http.StatusPaymentRequired)
			return
		}
		charges[order].Add(1)
	}}
	service := httptest.NewServer(shop(startNode(t), handler, func(o *client.Options) { o.CallTimeout = time.Minute }))
	defer service.Close()
	var requests sync.WaitGroup
	for i := range 3 * len(charges) {
		requests.Go(func() {
			r, _ := http.NewRequest(http.MethodPost, fmt.Sprintf("%s/orders/%d/pay", service.URL, i/3), nil)
			r.Header.Set("X-Account", "acme")
			if _, err := client.Send(service.Client(), r, fmt.Sprint("key-", i)); err != nil {
				wantCode(t, err, onced.CodeGuardDone)
			}
		})
	}
	requests.Wait()
	for order := range charges {
		if got := charges[order].Load(); got != 1 {
			t.Errorf("order %d was charged %d times", order, got)
		}
	}
}
