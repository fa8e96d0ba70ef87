package client_test

import (
	"bytes"
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/client/clienttest"
)

func TestUnprotectedMethodIsCounted(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
		var log bytes.Buffer
		in, once := newInbox(n), middlewareWith(cluster, logging(&log))
		h := once(once(muxOf(respondingWith(201, ""), "/orders/{order}")))
		send(t, h, "PUT /orders/7", "a", 201)
		send(t, h, "PUT /orders/8?card=1", "b", 201)
		send(t, h, "PUT /orders/7", "", 201)
		send(t, h, "GET /orders/7", "c", 201)
		send(t, h, "POST /orders/7", "d", 201)
		in.want(t, time.Minute, "[] map[PUT /orders/{id}:2]")
		if wantText(t, log.String(), "Options.Methods", `request="PUT /orders/{id}"`); strings.Count(log.String(), "\n") != 1 {
			t.Errorf("got the log %q, want one line", &log)
		}

		n.become(always(refuse))
		r := requestTo("DELETE /orders/7", "e")
		if do(h, r); r.Pattern != "/orders/{order}" {
			t.Errorf("outer middleware sees the pattern %q", r.Pattern)
		}
		time.Sleep(time.Minute)
		n.become(always(deliver))
		in.want(t, time.Minute, "[] map[DELETE /orders/{id}:1 PUT /orders/{id}:2]")
	})
}

func TestOtherMethodIsNotCounted(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
		var log bytes.Buffer
		in, created, once := newInbox(n), respondingWith(201, ""), middlewareWith(cluster, logging(&log))
		only := func(method string) wrapper {
			return middlewareWith(cluster, logging(&log), func(o *client.Options) { o.Methods = []string{method} })
		}
		for name, h := range map[string]http.Handler{
			"on-purpose":       only("POST")(created),
			"on-purpose-inner": once(only("POST")(created)),
			"inner":            once(only("PUT")(created)),
			"outer":            only("PUT")(once(created)),
			"no-route":         once(muxOf(created, "POST /orders/{order}")),
			"gateway": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				r.Header.Set("Onced-Token", "7")
				once(created).ServeHTTP(w, r)
			}),
			"Once": once(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				_, _ = client.Once(r.Context(), cluster, "k", func(context.Context, client.Attempt) (int, error) { return 1, nil }, nil)
			})),
		} {
			do(h, requestTo("PUT /orders/"+name, name))
		}
		if in.want(t, time.Minute, noReports); log.Len() > 0 {
			t.Errorf("got the log %q", &log)
		}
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
