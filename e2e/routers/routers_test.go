//go:build e2e

package routers

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/go-chi/chi/v5"
	adaptor2 "github.com/gofiber/fiber/v2/middleware/adaptor"
	"github.com/gofiber/fiber/v3/middleware/adaptor"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
)

// outcome has the statuses of a request and of its retry. 0 stands for any 5xx.
type outcome struct{ first, retry int }

const unknown = http.StatusConflict

var outcomes = map[string]outcome{
	"created":  {201, 201},
	"status":   {204, 204},
	"silent":   {200, 200},
	"error":    {500, unknown},
	"declined": {402, 402},
	"panic":    {0, unknown},
}

// expect sends a request twice, and verifies that the handler runs once.
func (s *shop) expect(want outcome) {
	s.Helper()
	first, retry := s.post("k"), s.post("k")
	if want.first == 0 {
		want.first = max(first.status, 500)
	}
	if first.status != want.first || retry.status != want.retry || s.charges.Load() != 1 {
		s.Fatalf("got %v, %v, and %d charges; want %v and one", first, retry, s.charges.Load(), want)
	}
	if s.then == "created" && first.body != "ch_1" {
		s.Errorf("the response is %q", first.body)
	}
	if want.retry == unknown {
		if !strings.Contains(retry.body, "outcome_unknown") {
			s.Errorf("the retry got %s", retry.body)
		}
	} else if retry.body != first.body || retry.header.Get("Idempotency-Replayed") != "true" {
		s.Errorf("the retry got %v after %v", retry, first)
	}
}

// expectObserved verifies that the mode Observe changes no response, and stores none that Protect would not.
func (s *shop) expectObserved(bare *shop, want outcome) {
	s.Helper()
	got, usual := s.post("k"), bare.post("k")
	if got.status != usual.status || got.body != usual.body {
		s.Errorf("got %v, but %v without the middleware", got, usual)
	}
	record := s.settled(onced.ID{Tenant: "ann", Key: "k"})
	if want.retry == unknown {
		if record.State != onced.StateUnknown {
			s.Errorf("the key is %v", record.State)
		}
	} else if record.State != onced.StateCompleted || record.Response.Status != want.retry {
		s.Errorf("the key is %v, with the response %v", record.State, record.Response)
	}
}

// testSetup tests each way in which a handler can end, in both modes.
func testSetup(t *testing.T, name string, start func(*shop), outcomes map[string]outcome) {
	for then, want := range outcomes {
		t.Run(name+"/"+then, func(t *testing.T) {
			s := newShop(t, then, client.Options{})
			start(s)
			s.expect(want)
			if s.advises() {
				t.Errorf("the log is %q", s.log.String())
			}
		})
		t.Run(name+"/"+then+"/observe", func(t *testing.T) {
			s, bare := newShop(t, then, client.Options{Mode: client.Observe}), newShop(t, then, client.Options{})
			bare.protect = func(next http.Handler) http.Handler { return next }
			start(s)
			start(bare)
			s.expectObserved(bare, want)
		})
	}
}

func TestTransparentSetups(t *testing.T) {
	for name, start := range transparent {
		testSetup(t, name, start, outcomes)
	}
}

func TestAdapters(t *testing.T) {
	for name, start := range adapted {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, "created", client.Options{})
			start(s)
			s.expectRefusal()
		})
		t.Run(name+"/observe", func(t *testing.T) {
			s := newShop(t, "created", client.Options{Mode: client.Observe})
			start(s)
			if got := s.post("k"); got.status != http.StatusCreated || !s.advises() {
				t.Errorf("got %v", got)
			}
		})
	}
}

func TestErrorOfRouterIsLookedUp(t *testing.T) {
	options := client.Options{Timeout: time.Minute, LookupName: "shop/charge", LookupContext: t.Context()}
	options.Lookup = func(context.Context, client.Question) (*client.Response, error) {
		return &client.Response{Status: http.StatusCreated}, nil
	}
	s := newShop(t, "limited", options)
	transparent["recipe for Echo 5"](s)
	if first, retry := s.post("k"), s.post("k"); first.status != 429 || retry.status != 201 || s.charges.Load() != 1 {
		t.Errorf("got %v, %v, and %d charges", first, retry, s.charges.Load())
	}
}

func TestFiberMiddlewareIsRefused(t *testing.T) {
	for name, start := range map[string]func(*shop){
		"Fiber 2": func(s *shop) { s.serveFast(newFiber2(adaptor2.HTTPMiddleware(s.protect), s.fiber2)) },
		"Fiber 3": func(s *shop) { s.serveFast(newFiber3(adaptor.HTTPMiddleware(s.protect), s.fiber3)) },

		"Fiber 2 with a condition": func(s *shop) { s.serveFast(newFiber2(adaptor2.HTTPMiddleware(s.perRequest), s.fiber2)) },
		"Fiber 3 with a condition": func(s *shop) { s.serveFast(newFiber3(adaptor.HTTPMiddleware(s.perRequest), s.fiber3)) },
		"Fiber 3 in a chain": func(s *shop) {
			s.serveFast(newFiber3(adaptor.HTTPMiddleware(chi.Chain(s.protect, trace).Handler), s.fiber3))
		},
		"Fiber 3 in net/http": func(s *shop) {
			s.serve(adaptor.FiberApp(newFiber3(adaptor.HTTPMiddleware(s.protect), s.fiber3)))
		},
	} {
		for _, c := range []struct {
			name    string
			options client.Options
			key     string
			status  int
			charges int64
		}{
			{"protect", client.Options{}, "k", 503, 0},
			{"observe", client.Options{Mode: client.Observe}, "k", 201, 1},
			{"optional", client.Options{Optional: true}, "", 201, 1},
		} {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				s := newShop(t, "created", c.options)
				start(s)
				got := s.post(c.key)
				if got.status != c.status || s.charges.Load() != c.charges || s.advises() != (c.key != "") {
					t.Errorf("got %v, %d charges, and the log %q", got, s.charges.Load(), s.log.String())
				}
				if c.status == 503 && !strings.Contains(got.body, "FiberApp") {
					t.Errorf("the refusal names no setup: %s", got.body)
				}
				_, err := s.keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "ann", Key: "k"}})
				if onced.CodeOf(err) != onced.CodeKeyNotFound {
					t.Errorf("the key is used (error: %v)", err)
				}
			})
		}
	}
}

// gatedKeeper holds each reserve back until the gate is closed.
type gatedKeeper struct {
	onced.Keeper
	gate chan struct{}
}

func (k gatedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	<-k.gate
	return k.Keeper.Reserve(ctx, r)
}

// TestFiberReusesMemory records observed requests only after later ones on the same connection have overwritten their strings.
func TestFiberReusesMemory(t *testing.T) {
	const requests = 5
	s := newShop(t, "", client.Options{})
	s.client.Transport = &http.Transport{}
	keeper := gatedKeeper{s.keeper, make(chan struct{})}
	order := func(r *http.Request) string { return r.Header.Get("X-Order") }
	protect := client.Middleware(keeper, client.Options{
		Mode: client.Observe, Account: client.HeaderAccount("X-Account"), Scope: order, Timeout: onced.DefaultLease,
		Fingerprint: func(r *http.Request, _ []byte) string { return order(r) },
		Labels:      func(r *http.Request) (client.Labels, error) { return client.Labels{"cart": order(r)}, nil },
		Pays: client.Pays{
			Order:  func(r *http.Request) ([]string, error) { return []string{order(r)}, nil },
			Lookup: func(context.Context, []string) (onced.OrderStatus, error) { return onced.OrderUnpaid, nil },
		},
	})
	s.serveFast(newFiber3(adaptor.HTTPHandler(protect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Order", order(r))
	})))))
	for i := range requests {
		s.post(fmt.Sprint("key", i), "X-Account", fmt.Sprint("account", i), "X-Order", fmt.Sprint("order", i))
	}
	close(keeper.gate)
	for i := range requests {
		want := fmt.Sprint("order", i)
		record := s.settled(onced.ID{Tenant: fmt.Sprint("account", i), Scope: want, Key: onced.Key(fmt.Sprint("key", i))})
		if record.Fingerprint != want || record.Subject.Labels["cart"] != want || record.Subject.Labels["order"] != want {
			t.Errorf("request %d has the fingerprint %s and the labels %v", i, record.Fingerprint, record.Subject.Labels)
		}
		if !strings.Contains(fmt.Sprint(record.Response.Headers), want) {
			t.Errorf("request %d has the headers %v", i, record.Response.Headers)
		}
	}
}
