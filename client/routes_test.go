package client_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	gorilla "github.com/gorilla/mux"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/reports"
)

// inbox has the warnings and the counts that the nodes of a network have accepted.
type inbox struct {
	mu       sync.Mutex
	warnings []string
	counts   map[string]uint64
}

func newInbox(n *network) *inbox {
	in, api := &inbox{counts: map[string]uint64{}}, n.handler
	n.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var report reports.Report
		if r.URL.Path != "/v1/reports" || json.NewDecoder(r.Body).Decode(&report) != nil {
			api.ServeHTTP(w, r)
			return
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		for _, warning := range report.Warnings {
			in.warnings = append(in.warnings, fmt.Sprintf("%s: %s", warning.Kind, warning.Subject))
		}
		for _, c := range report.Observed {
			in.counts[c.Route] += c.Count
		}
		w.WriteHeader(http.StatusNoContent)
	})
	return in
}

// want checks what has arrived after some virtual time.
func (in *inbox) want(t *testing.T, after time.Duration, want string) {
	t.Helper()
	time.Sleep(after)
	synctest.Wait()
	in.mu.Lock()
	defer in.mu.Unlock()
	if got := fmt.Sprint(in.warnings, in.counts); got != want {
		t.Errorf("got the reports %s, want %s", got, want)
	}
}

const noReports = "[] map[]"

type wrapper = func(http.Handler) http.Handler

func middlewareWith(keeper onced.Keeper, tune ...func(*client.Options)) wrapper {
	o := client.Options{Account: client.HeaderAccount("X-Account")}
	for _, f := range tune {
		f(&o)
	}
	return client.Middleware(keeper, o)
}

// layouts are the ways in which a service puts the middleware around its routes.
var layouts = map[string]func(once wrapper, h http.Handler, routes []string) http.Handler{
	"around a ServeMux": func(once wrapper, h http.Handler, routes []string) http.Handler {
		mux := http.NewServeMux()
		outer := once(mux)
		for _, route := range routes {
			mux.Handle(route, h)
		}
		return outer
	},
	"inside a ServeMux": func(once wrapper, h http.Handler, routes []string) http.Handler { return muxOf(once(h), routes...) },
	"around gorilla":    func(once wrapper, h http.Handler, routes []string) http.Handler { return once(gorillaOf(h, routes)) },
	"inside gorilla": func(once wrapper, h http.Handler, routes []string) http.Handler {
		router := gorillaOf(h, routes)
		router.Use(once)
		return router
	},
}

func gorillaOf(h http.Handler, routes []string) *gorilla.Router {
	router := gorilla.NewRouter()
	for _, route := range routes {
		method, path, _ := strings.Cut(route, " ")
		router.Handle(strings.TrimSuffix(path, "{$}"), h).Methods(method)
	}
	return router
}

func TestPatternWithoutRoute(t *testing.T) {
	const never, always, withMux = "", "all", "around a ServeMux" // the layouts that must warn
	for _, c := range []struct{ pattern, route, other, warns string }{
		{"POST /order/{order}/pay", payPattern, "", always},
		{"POST /orders/{order}/pya", payPattern, "", always},
		{"POST /Orders/{order}/pay", payPattern, "", always},
		{"POST /check_out", "POST /checkout", "", always},
		{"POST /checkout", "POST /api/checkout", "", always},
		{payPattern, "POST /api/v2/orders/{order}/pay", "", always},
		{"POST /api/orders/{order}/pay", "POST /api/v2/orders/{order}/pay", "", always},
		{"POST /api/orders/{order}/pay", payPattern, "", always},
		{"POST /orders/{order}/charge", payPattern, "", withMux},
		{"PATCH /orders/{order}/pay", payPattern, "", withMux},

		// These patterns are correct, and the request is for another route.
		{payPattern, "POST /orders/{order}/note", payPattern, never},
		{payPattern, "POST /gifts/{order}/pay", payPattern, never},
		{payPattern, "POST /pay", payPattern, never},
		{payPattern, "POST /orders", payPattern + "/{$}", never},
		{payPattern, "POST /orders", payPattern + ".json", never},
		{payPattern, "POST /orders/{order}/items/pay", payPattern, never},
		{"POST /orders", "POST /users/{user}/orders", "POST /orders", never},
		{"POST /orders/{order}", "POST /orders/{order}/note", "POST /orders/{order}", never},
		{"POST /orders/{order}/charge", "POST /orders/{order}/change", "POST /orders/{order}/charge", never},
		{"POST /v1/checkout", "POST /v11/checkout", "POST /v1/checkout", never},
		{"POST /{version}/orders/{order}/pay", "POST /login", "POST /v1/orders/{order}/pay", never},
		{"POST /orders/{order}/", "POST /login", payPattern, never},
	} {
		for name, layout := range layouts {
			t.Run(c.pattern+" "+c.route+" "+name, func(t *testing.T) {
				withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
					var log bytes.Buffer
					in, routes := newInbox(n), []string{c.route}
					if c.other != "" {
						routes = append(routes, c.other)
					}
					h := layout(middlewareWith(cluster, listing(payment, c.pattern), logging(&log)), respondingWith(201, ""), routes)
					for _, key := range []string{"a", "b"} {
						send(t, h, strings.NewReplacer("{order}", "4711", "{user}", "4711").Replace(c.route), key, 201)
					}
					want, lines := noReports, 0
					if c.warns == always || c.warns == name {
						want, lines = "[pattern: "+c.pattern+"] map[]", 1
						wantText(t, log.String(), c.pattern)
					}
					if in.want(t, 5*time.Second, want); strings.Count(log.String(), "\n") != lines || strings.Contains(log.String(), "4711") {
						t.Errorf("got the log %q, want %d lines without an ID", &log, lines)
					}
				})
			})
		}
	}
}

// TestCorrectPatternsAreSilent sends requests that nearly match a pattern, or that reach a ServeMux without its route.
func TestCorrectPatternsAreSilent(t *testing.T) {
	const admin, adminOrder7 = "POST /admin/orders/{order}/pay", "POST /admin/orders/7/pay"
	created := respondingWith(201, "")
	for name, run := range map[string]func(*testing.T, func(...string) wrapper){
		"the request has no route": func(t *testing.T, guarding func(...string) wrapper) {
			send(t, guarding(payPattern)(gorillaOf(created, []string{payPattern})), adminOrder7, "k", 404)
		},
		"the ServeMux has the route": func(t *testing.T, guarding func(...string) wrapper) {
			send(t, guarding(payPattern)(muxOf(created, payPattern, admin)), adminOrder7, "k", 201)
		},
		"the ServeMux of the server has the route": func(t *testing.T, guarding func(...string) wrapper) {
			server, r := &http.Server{Handler: muxOf(guarding(payPattern)(created), payPattern, admin)}, requestTo(adminOrder7, "k")
			do(server.Handler, r.WithContext(context.WithValue(r.Context(), http.ServerContextKey, server)))
		},
		"an order has been paid": func(t *testing.T, guarding func(...string) wrapper) {
			h := guarding(payPattern)(created)
			send(t, h, payOrder7, "a", 201)
			send(t, h, adminOrder7, "b", 201)
		},
		"both are listed": func(t *testing.T, guarding func(...string) wrapper) {
			send(t, guarding(payPattern, admin)(created), adminOrder7, "k", 201)
		},
		"a prefix is stripped": func(t *testing.T, guarding func(...string) wrapper) {
			once := guarding("POST /api/orders/{order}/pay")
			mux := muxOf(http.StripPrefix("/api", once(muxOf(created, payPattern))), "/api/")
			mux.Handle("/", once(muxOf(created, "POST /login")))
			send(t, mux, "POST /login", "k", 201)
		},
		"another middleware has the route": func(t *testing.T, guarding func(...string) wrapper) {
			mux := muxOf(guarding(payPattern)(muxOf(created, payPattern)), "/orders/")
			mux.Handle("/", guarding(payPattern)(muxOf(created, "POST /login")))
			send(t, mux, "POST /login", "k", 201)
		},
		"a subtree hides the route": func(t *testing.T, guarding func(...string) wrapper) {
			send(t, guarding(payPattern)(muxOf(created, "POST /login", "/orders/")), "POST /login", "k", 201)
		},
		"a health check has another host": func(t *testing.T, guarding func(...string) wrapper) {
			send(t, guarding(payPattern)(muxOf(created, "GET /health", "POST shop.example/orders/{order}/pay")), "GET /health", "", 201)
		},
		"the router is mounted as in chi": func(t *testing.T, guarding func(...string) wrapper) {
			r := requestTo("POST /api/login", "k")
			r.Pattern = "/api/*"
			do(guarding(payPattern)(muxOf(created, "POST /api/login", "POST /api/orders/{order}/pay")), r)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
				in := newInbox(n)
				run(t, func(patterns ...string) wrapper { return middlewareWith(cluster, listing(payment, patterns...)) })
				in.want(t, time.Minute, noReports)
			})
		})
	}
}

func TestWarningLastsUntilThePatternMatches(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
		in, want := newInbox(n), "[pattern: "+payPattern+" pattern: "+payPattern+"] map[]"
		h := protect(cluster, respondingWith(201, ""), paying(saying(onced.OrderUnpaid)), logging(io.Discard), func(o *client.Options) {
			o.Routes, o.Pays = map[string]client.Route{payPattern: {Pays: o.Pays}}, client.Pays{}
		})
		send(t, h, "POST /admin/orders/7/pay", "a", 201)
		in.want(t, 15*time.Second, want)
		send(t, h, payOrder7, "b", 201)
		in.want(t, time.Minute, want)
	})
}

func TestOldNodeStillGetsCounts(t *testing.T) {
	withNodes(t, func(t *testing.T, cluster *client.Client, n *network) {
		api := n.handler
		in := newInbox(n)
		current, old := n.handler, withoutField(api, "warnings")
		n.handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			if r.Body = io.NopCloser(bytes.NewReader(body)); bytes.Contains(body, []byte(`"warnings"`)) {
				old.ServeHTTP(w, r)
				return
			}
			current.ServeHTTP(w, r)
		})
		h := protect(cluster, respondingWith(201, ""), listing(payment, payPattern))
		send(t, h, "POST /api/orders/7/pay", "a", 201)
		send(t, protect(cluster, respondingWith(201, ""), observing), "PUT /orders/7", "b", 201)
		in.want(t, time.Minute, "[] map[PUT *:1]")
	})
}

func TestFinalSlashKeepsTheGuard(t *testing.T) {
	keeper, handler := newKeeper(), respondingWith(201, "")
	listing := func(pattern string) http.Handler {
		return protect(keeper, handler, oncePerOrder, logging(io.Discard), func(o *client.Options) {
			o.Routes, o.OncePer = map[string]client.Route{pattern: {OncePer: o.OncePer}}, onced.Guard{}
		})
	}
	send(t, listing(payPattern), payOrder7, "k", 201)
	h := listing(payPattern + "/")
	send(t, h, payOrder7, "k", 201)
	for _, end := range []string{"", "/", ".json"} {
		send(t, h, payOrder7+end, "l", 409, "guard_already_done")
	}
	send(t, h, payOrder7+"/undo", "l", 503) // It is in the subtree, where the guard needs a name.
	send(t, muxOf(protect(keeper, handler, oncePerOrder), payPattern+"/"), payOrder7+"/", "l", 409, "guard_already_done")
	expectRuns(t, handler, 1)
}
