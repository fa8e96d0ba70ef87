package gateway

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/stored"
)

const plantedCard = "4242424242424242"

// withCard returns a response that has plantedCard in a header and in its body.
func withCard(status, headers string, copies int) string {
	body := strings.Repeat(plantedCard, copies)
	return fmt.Sprintf("HTTP/1.1 %s\r\n%sX-Card: %s\r\nContent-Length: %d\r\n\r\n%s", status, headers, plantedCard, len(body), body)
}

// expectNoCard fails the test if plantedCard is in any record, including the internal ones.
func (gw *testGateway) expectNoCard() {
	gw.t.Helper()
	scope := stored.InternalScope
	for _, list := range []onced.ListRequest{{Tenant: "acme"}, {Tenant: "acme", Scope: &scope}} {
		page, err := gw.keeper.List(gw.t.Context(), list)
		if err != nil {
			gw.t.Fatal(err)
		}
		for _, listed := range page.Records {
			rec, _ := gw.keeper.Get(gw.t.Context(), onced.GetRequest{ID: listed.ID})
			if r := rec.Response; r != nil && (strings.Contains(fmt.Sprint(r.Headers), plantedCard) || len(r.Body) > 0 || r.Reference != "") {
				gw.t.Errorf("the record %s has content: %.200v", rec.Key, *r)
			}
		}
	}
}

func TestOmitResponse(t *testing.T) {
	events := "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nX-Card: " + plantedCard + "\r\nTransfer-Encoding: chunked\r\n\r\n10\r\n" + plantedCard + "\r\n0\r\n\r\n"
	for _, c := range []struct {
		name, response string
		route          Route
		headers        []string
		status, copies int
	}{
		{name: "small", response: withCard("201 Created", "Location: /cards/"+plantedCard+"\r\n", 1), status: 201, copies: 1},
		{name: "error", response: withCard("402 Payment Required", "", 1), status: 402, copies: 1},
		{name: "large", response: withCard("201 Created", "", 1000), status: 201, copies: 1000},
		{name: "events", response: events, status: 200, copies: 1},
		{name: "async", response: withCard("201 Created", "", 1), headers: []string{"Prefer: respond-async"}, status: 201, copies: 1},
		{name: "redirect as the result", response: withCard("307 Moved", "Location: /"+plantedCard+"\r\n", 1), route: Route{Store: []string{"307"}}, status: 307, copies: 1},
		{name: "observed", response: withCard("201 Created", "", 1), route: Route{Mode: "observe"}, status: 201, copies: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			c.route.Match, c.route.MaxResponse, c.route.OmitResponse = "POST /charge", "1KiB", true
			config := Config{Tenant: "header:X-Account", Blobs: &routes.Blobs{Dir: dir}, Routes: []Route{c.route}}
			gw := startGatewayWith(t, startUpstream(t, respondWith(c.response)), config, Deps{})
			first := gw.send(charge("k", "x", c.headers...)).expect(t, c.status, "")
			if first.body != strings.Repeat(plantedCard, c.copies) || first.header.Get("X-Card") != plantedCard {
				t.Errorf("the first caller got %.300v", first)
			}
			if c.route.Mode == "observe" {
				if err := gw.g.Drain(t.Context()); err != nil { // waits for the record
					t.Fatal(err)
				}
				config.Routes[0].Mode = ""
				gw = startGatewayWith(t, gw.upstream, config, Deps{Keeper: gw.keeper})
			}
			again := gw.send(charge("k", "x", c.headers...)).expect(t, 409, onced.CodeResponseNotKept)
			if !strings.Contains(again.body, fmt.Sprintf(`"original_status":%d`, c.status)) || !strings.Contains(again.body, `"retry":"stop"`) {
				t.Errorf("the retry got %v", again)
			}
			if blobs := blobFiles(t, dir); len(blobs) > 0 || strings.Contains(gw.upstream.request(1), "respond-async") {
				t.Errorf("the blobs are %v, and the service got\n%s", blobs, gw.upstream.request(1))
			}
			gw.expectRuns(1)
			gw.expectNoCard()
		})
	}
}

func TestOmitResponseOfLookup(t *testing.T) {
	up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		if r.Method == http.MethodGet && r.URL.Query().Get("key") == "k" {
			io.WriteString(c, withCard("200 OK", "Onced-Original-Status: 201\r\n", 1))
		} else if r.Method == http.MethodGet {
			io.WriteString(c, withCard("404 Not Found", "Onced-Outcome: not-executed\r\n", 0))
		}
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", OmitResponse: true, OnUnknown: "probe", Probe: "GET /charges?key={key}"})
	gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	if rec := gw.record("k"); rec.Response.Status != 201 {
		t.Errorf("the stored response is %+v", rec.Response)
	}
	gw.expectNoCard()
}

// TestOmitResponseOfRedirect verifies that a retry is never told that an operation is done which was only redirected.
func TestOmitResponseOfRedirect(t *testing.T) {
	for _, scope := range []string{"account", "route"} {
		up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
			if r.URL.Path == "/old" {
				io.WriteString(c, withCard("307 Moved", "Location: /new\r\n", 1))
			} else {
				io.WriteString(c, withCard("201 Created", "", 1))
			}
			return false
		})
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /{path}", OmitResponse: true, Scope: scope})
		gw.send(post("/old", "k", "x")).expect(t, 307, "")
		gw.send(post("/new", "k", "x")).expect(t, 201, "")
		if r := gw.send(post("/old", "k", "x")).expect(t, 307, ""); r.header.Get("Location") != "/new" {
			t.Errorf("scope %s: the retry got %v", scope, r)
		}
		gw.send(post("/new", "k", "x")).expect(t, 409, onced.CodeResponseNotKept)
		gw.expectRuns(2)
		gw.expectNoCard()
	}
}

func TestOmitResponseWithGuard(t *testing.T) {
	responses := []string{withCard("402 Payment Required", "", 1), withCard("200 OK", "Onced-Outcome: declined\r\n", 1), withCard("409 Conflict", "Onced-Outcome: executed\r\n", 1)}
	up := startUpstream(t, func(n int, _ *http.Request, c net.Conn) bool {
		io.WriteString(c, responses[min(n, len(responses))-1])
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{
		Match: "POST /orders/{order}/pay", OmitResponse: true, Labels: map[string]string{"order": "path:order"}, OncePer: &Guard{Label: "order"},
	})
	for i, status := range []int{402, 200, 409} {
		gw.send(post("/orders/7/pay", fmt.Sprint("k", i), "x")).expect(t, status, "")
	}
	gw.send(post("/orders/7/pay", "last", "x")).expect(t, 409, onced.CodeGuardDone)
	gw.expectRuns(3)
	gw.expectNoCard()
}

func TestOmitResponseOptions(t *testing.T) {
	for want, r := range map[string]Route{
		"keep_headers: the option has no effect with omit_response": {KeepHeaders: []string{"Date"}},
		"omit_response: contract realtime always replays":           {Contract: "realtime"},
		"omit_response: the option has no effect with key: off":     {Key: "off"},
	} {
		r.Match, r.OmitResponse = "POST /charge", true
		if err := (Config{Upstream: "http://127.0.0.1:1", Tenant: "single", Routes: []Route{r}}).Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
