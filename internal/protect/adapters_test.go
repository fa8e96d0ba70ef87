package protect_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// The tests in this file run against everything that protects operations: the gateway and the net/http
// middleware.

const shortLease = 300 * time.Millisecond

// callTimeout is how long a client waits for its response to be recorded.
const callTimeout = 2500 * time.Millisecond

// adapter protects POST requests to a service under on_unknown: retry.
type adapter func(t *testing.T, k onced.Keeper, lease time.Duration, service http.Handler) http.Handler

var adapters = map[string]adapter{
	"gateway": func(t *testing.T, k onced.Keeper, lease time.Duration, service http.Handler) http.Handler {
		listener, upstream := memnet.Listen(), &http.Server{Handler: service}
		go upstream.Serve(listener)
		g, err := gateway.New(gateway.Config{Upstream: "http://service", Tenant: "single", Routes: []gateway.Route{
			{Match: "POST /charge", OnUnknown: "retry", Lease: gateway.Duration(lease.String())},
		}}, gateway.Deps{Keeper: k, Dial: listener.Dial, RequestTimeout: callTimeout, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			if err := g.Drain(ctx); err != nil {
				t.Error(err)
			}
			upstream.Close()
		})
		return g
	},
	"middleware": func(_ *testing.T, k onced.Keeper, lease time.Duration, service http.Handler) http.Handler {
		return client.Middleware(k, client.Options{
			Account: client.SingleAccount("default"), OnLapse: onced.Retry, Lease: lease, CallTimeout: callTimeout,
		})(service)
	},
}

// forEachAdapter runs a test in virtual time, once for each adapter.
func forEachAdapter(t *testing.T, lease time.Duration, test func(t *testing.T, w *world)) {
	for name, adapter := range adapters {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				w := &world{adapter: adapter, keeper: &keeper{Keeper: fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })}}
				w.handler = adapter(t, w.keeper, lease, w)
				test(t, w)
			})
		})
	}
}

// world is a protected service. serve handles the next request to it.
type world struct {
	keeper  *keeper
	adapter adapter
	handler http.Handler
	runs    atomic.Int32
	serve   func(w http.ResponseWriter, r *http.Request)
}

func (w *world) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	w.runs.Add(1)
	w.serve(rw, r)
}

// send sends a request with the key "k".
func (w *world) send(body string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPost, "/charge", strings.NewReader(body))
	r.Header.Set("Idempotency-Key", "k")
	got := httptest.NewRecorder()
	w.handler.ServeHTTP(got, r)
	return got
}

// post sends a request and fails the test unless the response has status and contains text.
func (w *world) post(t *testing.T, body string, status int, text string) {
	t.Helper()
	if got := w.send(body); got.Code != status || !strings.Contains(got.Body.String(), text) {
		t.Fatalf("%d %s: expected %d with %q", got.Code, got.Body, status, text)
	}
}

func (w *world) expectRuns(t *testing.T, n int32) {
	t.Helper()
	if got := w.runs.Load(); got != n {
		t.Fatalf("the operation ran %d times, expected %d", got, n)
	}
}

func respond(status int, body string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}
}

// keeper is the real state machine in memory. before is called before each call and can refuse it.
type keeper struct {
	*fsmtest.Keeper
	mu     sync.Mutex
	before func(call string) error
}

func (k *keeper) set(before func(call string) error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.before = before
}

func (k *keeper) check(call string) error {
	k.mu.Lock()
	before := k.before
	k.mu.Unlock()
	if before == nil {
		return nil
	}
	return before(call)
}

func (k *keeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if err := k.check("reserve"); err != nil {
		return onced.ReserveResult{}, err
	}
	return k.Keeper.Reserve(ctx, r)
}

func (k *keeper) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	if err := k.check("renew"); err != nil {
		return onced.Record{}, err
	}
	return k.Keeper.Renew(ctx, r)
}

func (k *keeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	if err := k.check("complete"); err != nil {
		return onced.Record{}, err
	}
	return k.Keeper.Complete(ctx, r)
}

// TestReleaseKeepsEarlierAttempt: attempt 1 may have charged, and attempt 2 is rejected with 429. The
// key must still belong to the first payload.
func TestReleaseKeepsEarlierAttempt(t *testing.T) {
	forEachAdapter(t, shortLease, func(t *testing.T, w *world) {
		w.serve = respond(500, "charged, then failed")
		w.post(t, "1 EUR", 500, "charged")
		w.serve = respond(429, "slow down")
		w.post(t, "1 EUR", 504, `"retry":"same_key"`) // a 429 would look like the final result
		w.serve = respond(201, "charged")
		w.post(t, "2 EUR", 409, "idempotency_conflict")
		w.expectRuns(t, 2)
		w.post(t, "1 EUR", 201, "charged")
		w.expectRuns(t, 3)
	})
}

// TestLateResponseIsStored: an operation completes after its key was released. Its response is stored,
// so that a retry does not run it again.
func TestLateResponseIsStored(t *testing.T) {
	forEachAdapter(t, shortLease, func(t *testing.T, w *world) {
		w.serve = func(rw http.ResponseWriter, r *http.Request) {
			if _, err := w.keeper.Resolve(context.Background(), onced.ResolveRequest{ID: onced.ID{Tenant: "default", Key: "k"}, Reason: "test", Force: true}); err != nil {
				t.Error(err)
			}
			respond(201, "charged")(rw, r)
		}
		w.post(t, "1 EUR", 201, "charged")
		w.post(t, "1 EUR", 201, "charged")
		w.expectRuns(t, 1)
	})
}

// TestRejectedCredential: the cluster rejects the caller's credential for several leases while an
// operation runs. The reservation is still its own, so its response is recorded once the credential is
// accepted again.
func TestRejectedCredential(t *testing.T) {
	forEachAdapter(t, shortLease, func(t *testing.T, w *world) {
		rejected := make(chan struct{}, 100)
		w.serve = func(rw http.ResponseWriter, r *http.Request) {
			w.keeper.set(func(string) error {
				select {
				case rejected <- struct{}{}:
				default:
				}
				return onced.Problemf(onced.CodeUnauthenticated, "the token was replaced")
			})
			<-rejected // a renewal
			respond(201, "charged")(rw, r)
			go func() {
				for range 3 {
					<-rejected
				}
				w.keeper.set(nil)
			}()
		}
		w.post(t, "1 EUR", 201, "charged")
		w.post(t, "1 EUR", 201, "charged")
		w.expectRuns(t, 1)
	})
}

// TestLeaseLastsUntilRecorded: the response of a finished operation cannot be stored for several
// leases. Until it is stored, no duplicate can take over.
func TestLeaseLastsUntilRecorded(t *testing.T) {
	forEachAdapter(t, shortLease, func(t *testing.T, w *world) {
		w.serve = respond(201, "charged")
		renewed, stuck := make(chan struct{}, 100), make(chan struct{}, 100)
		signal := func(c chan struct{}) {
			select {
			case c <- struct{}{}:
			default:
			}
		}
		w.keeper.set(func(call string) error {
			switch call {
			case "complete":
				signal(stuck)
				return onced.Problemf(onced.CodeUnavailable, "no majority")
			case "renew":
				signal(renewed)
			}
			return nil
		})
		first := make(chan int)
		go func() { first <- w.send("1 EUR").Code }()
		<-stuck
		for range 30 { // ten leases, longer than the client waits
			<-renewed
		}
		w.post(t, "1 EUR", 409, "request_in_progress")
		w.keeper.set(nil)
		if status := <-first; status != http.StatusGatewayTimeout {
			t.Errorf("the first response has status %d, expected 504", status)
		}
		for w.state(t) != onced.StateCompleted { // the response is still being recorded in the background
			time.Sleep(time.Millisecond)
		}
		w.post(t, "1 EUR", 201, "charged")
		w.expectRuns(t, 1)
	})
}

func (w *world) state(t *testing.T) onced.State {
	t.Helper()
	rec, err := w.keeper.Get(context.Background(), onced.GetRequest{ID: onced.ID{Tenant: "default", Key: "k"}, Wait: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	return rec.State
}

// TestSlowRenewalsDoNotCount: the reservation and the first renewal take longer than SendWithin. Only a
// renewal that is fast enough allows the operation to run.
func TestSlowRenewalsDoNotCount(t *testing.T) {
	forEachAdapter(t, 4*protect.SendWithin, func(t *testing.T, w *world) {
		var renewals atomic.Int32
		w.keeper.set(func(call string) error {
			if call == "reserve" || call == "renew" && renewals.Add(1) < 2 {
				time.Sleep(protect.SendWithin + 20*time.Millisecond)
			}
			return nil
		})
		w.serve = func(rw http.ResponseWriter, r *http.Request) {
			if n := renewals.Load(); n < 2 {
				t.Errorf("the operation runs after %d renewals, expected 2", n)
			}
			respond(201, "charged")(rw, r)
		}
		w.post(t, "1 EUR", 201, "charged")
		w.expectRuns(t, 1)
	})
}

// TestExpiredReservationDoesNotRun: a reservation cannot be renewed before its lease ends. By then,
// others may have concluded that nothing happened, so the operation does not run on it, and the key is
// unused.
func TestExpiredReservationDoesNotRun(t *testing.T) {
	forEachAdapter(t, shortLease, func(t *testing.T, w *world) {
		w.serve = respond(201, "charged")
		w.keeper.set(func(call string) error {
			if call == "reserve" || call == "renew" {
				time.Sleep(shortLease + 20*time.Millisecond)
			}
			return nil
		})
		w.post(t, "1 EUR", 503, `"retry":"same_key"`)
		w.expectRuns(t, 0)
		w.keeper.set(nil)
		w.post(t, "1 EUR", 201, "charged")
		w.expectRuns(t, 1)
	})
}

// repeating loses the response to each reserve and repeats the call with the same owner after the lease
// has expired, like a client that fails over to another node.
type repeating struct{ *keeper }

func (k repeating) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	r.Owner = "owner"
	if _, err := k.keeper.Reserve(ctx, r); err != nil {
		return onced.ReserveResult{}, err
	}
	time.Sleep(r.Lease + 20*time.Millisecond)
	return k.keeper.Reserve(ctx, r)
}

// TestRepeatedReserveAfterExpiry: a repeated reserve revives an expired reservation. Others may have
// concluded in the meantime that nothing happened, so the operation does not run on it.
func TestRepeatedReserveAfterExpiry(t *testing.T) {
	forEachAdapter(t, shortLease, func(t *testing.T, w *world) {
		w.serve = respond(201, "charged")
		w.handler = w.adapter(t, repeating{w.keeper}, shortLease, w)
		w.post(t, "1 EUR", 503, `"retry":"same_key"`)
		w.expectRuns(t, 0)
	})
}
