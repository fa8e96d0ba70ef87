package client_test

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

func TestKeyedPutAndDelete(t *testing.T) {
	for scope, prefix := range map[string]string{"": "", "shop": "shop "} {
		keeper, handler := newKeeper(), respondingWith(201, "")
		once := middlewareWith(keeper, func(o *client.Options) { o.Scope = func(*http.Request) string { return scope } })
		h := once(once(handler))
		for _, method := range []string{"POST", "PUT", "DELETE", "POST", "PUT", "DELETE"} {
			send(t, h, method+" /refunds/7", "k", 201)
		}
		expectRuns(t, handler, 3)
		for _, stored := range []string{scope, prefix + "method:PUT", prefix + "method:DELETE"} {
			id := onced.ID{Tenant: "acme", Scope: stored, Key: "k"}
			if _, err := keeper.Get(t.Context(), onced.GetRequest{ID: id}); err != nil {
				t.Errorf("the scope %q: %v", stored, err)
			}
		}
		send(t, h, "PUT /refunds/7", "", 201)
		send(t, h, "PUT /refunds/7", "", 201)
		send(t, h, "GET /refunds/7", "k", 201)
		expectRuns(t, handler, 6)
	}
}

func only(method string) func(*client.Options) {
	return func(o *client.Options) { o.Methods = []string{method} }
}

func TestExplicitMethodsAreExact(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(201, "")
	h := protect(keeper, handler, only("PUT"))
	for _, method := range []string{"PUT", "PUT", "DELETE", "DELETE"} {
		send(t, h, method+" /refunds/7", "k", 201)
	}
	expectRuns(t, handler, 3)
	if _, err := keeper.Get(t.Context(), onced.GetRequest{ID: keyOf("k")}); err != nil {
		t.Errorf("the key has left its scope: %v", err)
	}
}

func TestKeyedPutIgnoresOptionsOfPost(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		lookup := withLookup(func(_ context.Context, q client.Question) (*client.Response, error) {
			t.Errorf("the lookup was asked about %v", q)
			return nil, client.ErrNotFound
		})
		labels := func(o *client.Options) {
			o.Labels = func(*http.Request) (client.Labels, error) {
				t.Error("Labels was called")
				return nil, nil
			}
		}
		steps := func(o *client.Options) { o.Steps = true }
		for key, tune := range map[string]func(*client.Options){"a": lookup, "b": labels, "c": steps, "d": keyInBody} {
			handler := respondingWith(500, "")
			h := protect(cluster, handler, tune)
			send(t, h, "PUT /refunds/7", key, 500)
			time.Sleep(time.Hour)
			send(t, h, "PUT /refunds/7", key, 409, "outcome_unknown")
			expectRuns(t, handler, 1)
		}
	})
}

// TestKeyedPutYields verifies that a retry reaches the lookup of a PUT that protects itself.
func TestKeyedPutYields(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		failing := respondingWith(500, "")
		inner := protect(cluster, failing, only("PUT"), withLookup(finding(&client.Response{Status: 201}, nil)))
		options := &client.OnceOptions[int]{Timeout: time.Minute}
		options.Lookup = func(context.Context, client.Question) (int, error) { return 201, nil }
		calling := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fail := func(context.Context, client.Attempt) (int, error) { return 0, io.ErrUnexpectedEOF }
			status, _ := client.Once(r.Context(), cluster, r.Header.Get(onced.KeyHeader), fail, options)
			w.WriteHeader(cmp.Or(status, 500))
		})
		for key, handler := range map[string]http.Handler{"middleware": inner, "once": calling} {
			h := middlewareWith(cluster)(handler)
			send(t, h, "PUT /refunds/7", key, 500)
			time.Sleep(time.Hour)
			send(t, h, "PUT /refunds/7", key, 201)
		}
		expectRuns(t, failing, 1)
	})
}

func TestKeyedPutIsObserved(t *testing.T) {
	withNodes(t, func(t *testing.T, keeper *client.Client, _ *network) {
		handler := respondingWith(201, "")
		observed := protect(keeper, handler, observing)
		send(t, observed, "PUT /refunds/7", "k", 201)
		send(t, observed, "PUT /refunds/7", "k", 201)
		synctest.Wait()
		send(t, protect(keeper, handler), "PUT /refunds/7", "k", 201)
		expectRuns(t, handler, 2)
	})
}

func TestGuardOnGetRouteIsLogged(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, _ *network) {
		const pattern = "GET /orders/{order}/return"
		created := respondingWith(201, "")
		inside := func(once wrapper) http.Handler { return muxOf(once(created), pattern) }
		around := func(once wrapper) http.Handler { return once(muxOf(created, pattern)) }
		for name, c := range map[string]struct {
			layout   func(wrapper) http.Handler
			tune     func(*client.Options)
			warnings int
		}{
			"a GET route": {inside, oncePerOrder, 1},
			"no guard":    {inside, func(*client.Options) {}, 0},
			"the router":  {around, oncePerOrder, 0},
		} {
			var log bytes.Buffer
			h := c.layout(middlewareWith(cluster, c.tune, logging(&log)))
			for _, method := range []string{"GET", "HEAD"} {
				do(h, requestTo(method+" /orders/7/return", "a"))
			}
			if got := strings.Count(log.String(), "call Once in the handler"); got != c.warnings {
				t.Errorf("%s: got the log %q, want %d warnings", name, &log, c.warnings)
			}
		}
	})
}

func TestHeadCannotEscapeGuardOfGet(t *testing.T) {
	const pattern = "GET /orders/{order}/return"
	withGet := func(o *client.Options) { o.Methods = []string{"GET"} }
	listed := func(o *client.Options) {
		o.Routes = map[string]client.Route{pattern: {Labels: o.Labels, OncePer: o.OncePer}}
		o.Labels, o.OncePer = nil, onced.Guard{}
	}
	created := respondingWith(201, "")
	inside := middlewareWith(clienttest.NewMemoryClient(), oncePerOrder, withGet)
	around := middlewareWith(clienttest.NewMemoryClient(), oncePerOrder, withGet, listed)(muxOf(created, pattern, "GET /health"))
	for _, h := range []http.Handler{muxOf(inside(created), pattern), around} {
		send(t, h, "GET /orders/7/return", "a", 201)
		send(t, h, "HEAD /orders/7/return", "b", 503)
	}
	send(t, around, "HEAD /health", "", 201)
}
