package gateway

import (
	"bytes"
	"compress/gzip"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/lab/testenv"
)

func compressed(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

// TestKeyFromBody verifies that a webhook runs once for each event, although its sender sends no Idempotency-Key.
func TestKeyFromBody(t *testing.T) {
	const json = "Content-Type: application/json"
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{},
		Route{Match: "POST /hook", KeyFrom: []routes.KeySource{{"header:X-Event"}, {"body:/id"}}})
	gw.send(post("/hook", "", `{"id":"evt_1"}`, json)).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/hook", "", `{ "id": "evt_1" }`, json)).expect(t, 201, "").replayed(t, "true")
	gw.send(post("/hook", "other", compressed(`{"id":"evt_1"}`), json, "Content-Encoding: gzip")).expect(t, 201, "").replayed(t, "true")
	gw.send(post("/hook", "", `{"id":"evt_1","more":1}`, json)).expect(t, 409, onced.CodeConflict)
	gw.expectRuns(1)
	if request := gw.upstream.request(1); !strings.Contains(request, "\r\nIdempotency-Key: 7:\"evt_1\"\r\n") || !strings.HasSuffix(request, `{"id":"evt_1"}`) {
		t.Errorf("the upstream received\n%s", request)
	}

	// A client cannot choose the key of an event.
	gw.send(post("/hook", "", `{"id":"evt_1"}`, json, `X-Event: 7:"evt_1"`)).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/hook", "", `{"id":"evt_2"}`, json)).expect(t, 201, "").replayed(t, "false")
	gw.expectRuns(3)

	gw.send(post("/hook", "k", `{}`, json)).expect(t, 400, onced.CodeKeyRequired)
	gw.send(post("/hook", "", `{"id":null}`, json)).expect(t, 400, onced.CodeKeyInvalid)
	gw.send(post("/hook", "", "id=1", "Content-Type: application/x-www-form-urlencoded")).expect(t, 400, onced.CodeKeyInvalid)
	gw.send(post("/hook", "", `{"id":"evt_1"}`, json, "Content-Encoding: br")).expect(t, 400, onced.CodeKeyInvalid)
	gw.send(post("/hook", "", `{"id":"evt_1"}`, json, "X-Event: a b")).expect(t, 400, onced.CodeKeyInvalid)
	gw.expectRuns(3)
}

// TestStatusWithKeyFrom verifies that a client can fetch the response of an operation whose key is in the body.
func TestStatusWithKeyFrom(t *testing.T) {
	for _, scope := range []string{"account", "route"} {
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{},
			Route{Match: "POST /hook/{sender}", Scope: scope, Contract: "stripe", KeyFrom: []routes.KeySource{{"body:/a/id", "body:/b"}}}, Route{Match: "POST /charge"})
		location := gw.send(post("/hook/x%20y", "", `{"a":{"id":"/1"},"b":2}`, async)).accepted(t)
		if got := gw.fetch(location+"&wait=10s", "acme").expect(t, 201, ""); got.header.Get("Idempotent-Replayed") != "true" {
			t.Errorf("the location %s has the response\n%v", location, got)
		}
	}
}

// TestLookupWithKeyFrom verifies that other gateways settle an unknown outcome whose key was in the body.
func TestLookupWithKeyFrom(t *testing.T) {
	for _, scope := range []string{"account", "route"} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			l := startLedger(t, &ledger{fail: func(string, string, int) string { return "after" }})
			table, route := newHookedKeeper(), probing
			route.Scope, route.KeyFrom = scope, []routes.KeySource{{"header:X-Event"}, {"body:/id"}}
			start := func() *Gateway {
				g, err := New(Config{Upstream: "http://payments", Tenant: "header:X-Account", ProbeHeaders: map[string]string{}, Routes: []Route{route}},
					Deps{Keeper: table, Dial: l.Dial, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { stop(g) })
				return g
			}
			first := start()
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "http://a/charge", strings.NewReader(`{"id":"evt_1"}`))
			r.Header.Set("X-Account", "acme")
			first.ServeHTTP(w, r)
			stop(first)
			start()
			time.Sleep(2 * time.Minute)
			page, err := table.List(t.Context(), onced.ListRequest{Tenant: "acme", Prefix: "7:"})
			if err != nil || len(page.Records) != 1 || page.Records[0].State != onced.StateCompleted || l.stored != 1 {
				t.Errorf("scope %s: the records are %+v, error %v", scope, page.Records, err)
			}
		})
	}
}
