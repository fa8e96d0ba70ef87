package gateway

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/lab/memnet"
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

// TestKeyedWrites sends each request twice.
func TestKeyedWrites(t *testing.T) {
	refunds := Route{Match: "/refunds/{id}"}
	everything := Route{Match: "/*"}
	byPath := Route{Match: "/refunds/{id}", KeyFrom: []routes.KeySource{{"path:id"}}}
	byDelivery := Route{Match: "/refunds/{id}", KeyFrom: []routes.KeySource{{"header:X-Delivery"}}}
	for _, c := range []struct {
		name           string
		routes         []Route
		method, target string
		key            string
		headers        []string
		status, runs   int
	}{
		{"PUT", []Route{refunds}, "PUT", "/refunds/7", "k", nil, 201, 1},
		{"DELETE", []Route{refunds}, "DELETE", "/refunds/7", "k", nil, 201, 1},
		{"PUT without a key", []Route{refunds}, "PUT", "/refunds/7", "", nil, 201, 2},
		{"another method", []Route{refunds}, "LOCK", "/refunds/7", "k", nil, 201, 2},
		{"a named method", []Route{{Match: "POST /refunds/{id}"}}, "PUT", "/refunds/7", "k", nil, 201, 2},
		{"key: off", []Route{{Match: "/login", Key: "off"}, everything}, "PUT", "/login", "k", nil, 201, 2},
		{"a later key: off for PUT", []Route{everything, {Match: "PUT /files/*", Key: "off"}}, "PUT", "/files/a", "k", nil, 201, 2},
		{"a key in the path", []Route{byPath}, "PUT", "/refunds/7", "", nil, 201, 2},
		{"a key in the path and a header", []Route{byPath}, "PUT", "/refunds/7", "k", nil, 201, 1},
		{"the route's header", []Route{byDelivery}, "PUT", "/refunds/7", "", []string{"X-Delivery", "d"}, 201, 1},
		{"another route's header", []Route{byDelivery, everything}, "PUT", "/users/7", "", []string{"X-Delivery", "d"}, 201, 2},
		{"the POST's key_pattern", []Route{{Match: "/refunds/{id}", KeyPattern: "re_.*"}}, "PUT", "/refunds/7", "k", nil, 201, 1},
		{"an ambiguous PUT", []Route{refunds}, "PUT", "/refunds//7", "k", nil, 400, 0},
		{"an odd PUT without a key", []Route{refunds}, "PUT", "/refunds//7", "", nil, 201, 2},

		{".json", []Route{{Match: "POST /charges"}}, "POST", "/charges.json", "k", nil, 201, 1},
		{".XML", []Route{{Match: "POST /charges"}}, "POST", "/charges.XML/", "k", nil, 201, 1},
		{".json with PUT", []Route{{Match: "/charges"}}, "PUT", "/charges.json", "k", nil, 201, 1},
		{".json without a key", []Route{{Match: "POST /charges"}}, "POST", "/charges.json", "", nil, 201, 2},
		{".json with key: off", []Route{{Match: "POST /charges.json", Key: "off"}, {Match: "POST /charges"}}, "POST", "/charges.json", "k", nil, 201, 2},
		{".json of an exception", []Route{{Match: "PUT /file", Key: "off"}, everything}, "PUT", "/file.json", "k", nil, 201, 2},
		{"another suffix", []Route{{Match: "POST /trpc/order"}}, "POST", "/trpc/order.cancel", "k", nil, 201, 2},
		{"an ambiguous .json", []Route{{Match: "POST /charges"}}, "POST", "/x/../charges.json", "k", nil, 400, 0},

		{"joined calls", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/create,track", "k", nil, 400, 0},
		{"escaped joined calls", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/track%2Ccreate?batch=1", "k", nil, 400, 0},
		{"joined calls without a key", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/create,track", "", nil, 201, 2},
		{"other joined calls", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/list,track", "k", nil, 201, 2},
		{"observed joined calls", []Route{{Match: "POST /trpc/create", Mode: "observe"}}, "POST", "/trpc/create,track", "k", nil, 201, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			runTill(t, Config{Routes: c.routes}, func(s *till) {
				for range 2 {
					s.post(c.target, c.key, append(c.headers, "Method", c.method)...).want(c.status)
				}
				s.want(c.runs, 0)
			})
		})
	}
}

func TestPutIsNotThePayment(t *testing.T) {
	route := paysRoute(addLookup, func(r *Route) { r.Match = "/orders/{order}/pay" })
	runPays(t, route, func(s *till) {
		s.pay("k").want(201)
		for range 2 { // The key of the POST is reused, and the order is paid.
			s.pay("k", "Method", "PUT").want(201)
			s.pay("k", "Method", "DELETE").want(201)
		}
		s.want(3, 1)

		s.pay("lost", "Method", "PUT", "Status", "502", "Charges", "no").want(502)
		s.pay("lost", "Method", "PUT").want(409, "outcome_unknown")
		s.want(4, 1)
		rec, err := s.keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Scope: "method:PUT", Key: "lost"}})
		if err != nil || rec.Subject != nil || s.g.resolver.QueryFor(rec, nil) != nil {
			t.Errorf("got %+v (error: %v), want a record without an order and a lookup", rec, err)
		}
	})
}

func TestSuffixKeepsTheRoute(t *testing.T) {
	runPays(t, paysRoute(addLookup), func(s *till) {
		s.post("/orders/7/pay.json", "k", "Status", "502").want(502)
		rec, err := s.keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "k"}})
		if err != nil || s.g.resolver.QueryFor(rec, nil) == nil {
			t.Errorf("the background lookups skip %+v (error: %v)", rec, err)
		}
		s.post("/orders/7/pay.json", "k").want(200, "receipt")
		s.pay("k").want(409, "conflict")
		s.post("/orders/7/pay.xml", "new").done()
	})
}

const (
	formHeader = "Content-Type: application/x-www-form-urlencoded"
	jsonHeader = "Content-Type: application/json"
)

func TestOptionalKeyInBody(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith("HTTP/1.1 201 Created\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")), Deps{},
		Route{Match: "POST /charge", Key: "optional", KeyFrom: []routes.KeySource{{"query:key"}, {"form:key"}, {"body:/key"}}, MaxRequest: "100"})
	for _, request := range []string{
		post("/charge?key=a", "", ""), charge("", "n=1&key=a", formHeader), charge("", `{"key":"a"}`, jsonHeader),
	} {
		gw.send(request).expect(t, 201, "").replayed(t, "false")
		gw.send(request).expect(t, 201, "").replayed(t, "true")
		gw.send(strings.Replace(request, "X-Account", "X-Other", 1)).expect(t, 401, onced.CodeUnauthenticated)
	}
	gw.expectRuns(3)

	// Requests without a key need no account, and the service receives them as they were sent.
	runs := 3
	for body, header := range map[string]string{"": jsonHeader, "n=1": formHeader, `{"n":1}`: jsonHeader, compressed("{}"): "Content-Encoding: gzip"} {
		for _, account := range []string{"X-Account", "X-Other"} {
			gw.send(strings.Replace(charge("", body, header), "X-Account", account, 1)).expect(t, 201, "").replayed(t, "")
			runs++
			if request := gw.upstream.request(runs); !strings.HasSuffix(request, "\r\n\r\n"+body) || strings.Contains(request, onced.KeyHeader) {
				t.Errorf("the service received\n%q", request)
			}
		}
	}

	// These bodies may contain a key.
	gw.send(charge("", strings.Repeat("n=1&", 25)+"key=b", formHeader)).expect(t, 413, onced.CodeRequestTooLarge)
	gw.send(charge("", "key=b", formHeader, "Content-Encoding: br")).expect(t, 400, onced.CodeKeyInvalid)
	gw.expectRuns(runs)
	if err := gw.g.Drain(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestObservedRequestWithoutOptionalKey(t *testing.T) {
	runObserveTest(t, Route{Key: "optional", KeyFrom: []routes.KeySource{{"body:/id"}}}, func(o *observeTest) {
		o.want(o.send(0, "Body", `{}`), 201, "charge 1", 1)
		o.wantCounts("")
		o.want(o.send(0, "Body", `{"id":1}`), 201, "charge 2", 2)
		o.protect(0)
		o.want(o.send(0, "Body", `{"id":1}`), 201, "charge 2", 2)
	})
}

func TestFormOrder(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge"})
	gw.send(charge("k", "amount=5&to=a", formHeader)).expect(t, 201, "").replayed(t, "false")
	gw.send(charge("k", "to=a&amount=5", formHeader)).expect(t, 201, "").replayed(t, "true")
	gw.send(charge("k", "to=a&amount=6", formHeader)).expect(t, 409, onced.CodeConflict)

	// A record without a tag is compared by the rule that wrote it.
	gw.asEarlier(t, "old", "k")
	gw.send(charge("old", "amount=5&to=a", formHeader)).expect(t, 201, "").replayed(t, "true")
	gw.send(charge("old", "to=a&amount=5", formHeader)).expect(t, 409, onced.CodeConflict)

	// Without a free slot, the gateway compares the requests itself.
	gw.g.config.Load().limiters["POST /charge"].limit.Store(0)
	gw.send(charge("k", "to=a&amount=5", formHeader)).expect(t, 201, "").replayed(t, "true")
	gw.send(charge("k", "to=a&amount=6", formHeader)).expect(t, 409, onced.CodeConflict)
	gw.expectRuns(1)
}

func TestDifferingReplays(t *testing.T) {
	var counted atomic.Int32
	log := newLogBuffer()
	deps := Deps{Logger: slog.New(slog.NewTextHandler(log, nil)), Observe: func(e Event) {
		if e.Differs && e.Outcome == Replayed && e.Route == "POST /charge" {
			counted.Add(1)
		}
	}}
	gw := startGateway(t, startUpstream(t, respondWith(created)), deps, Route{
		Match: "POST /charge", KeyFrom: []routes.KeySource{{"body:/id"}, {"form:id"}}, Fingerprint: routes.Fingerprint{OnlyFields: []string{"/id", "form:id"}},
	})
	for _, step := range []struct {
		body, header string
		want         int
	}{
		{`{"id":7,"status":"paid"}`, jsonHeader, 0}, {`{"status": "paid", "id": 7}`, jsonHeader, 0}, {`{"id":7,"status":"refunded"}`, jsonHeader, 1},
		{"id=7&status=paid", formHeader, 1}, {"status=paid&id=7", formHeader, 1}, {"id=7&status=refunded", formHeader, 2},
	} {
		gw.send(charge("", step.body, step.header)).expect(t, 201, "")
		if logged := log.count("differs from the first one outside only_fields"); logged != step.want || int(counted.Load()) != step.want {
			t.Fatalf("after %s: %d events and %d lines, want %d\n%s", step.body, counted.Load(), logged, step.want, log)
		}
	}
	gw.expectRuns(2)
	if strings.Contains(log.String(), "refunded") {
		t.Errorf("the log contains the request:\n%s", log)
	}
}

func TestConflictsOfWebhooksAreLogged(t *testing.T) {
	for contract, want := range map[string]int{"webhook": 1, "default": 0} {
		log := newLogBuffer()
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{Logger: slog.New(slog.NewTextHandler(log, nil))},
			Route{Match: "POST /charge", Contract: contract, OnUnknown: "retry", KeyFrom: []routes.KeySource{{"body:/id"}}})
		gw.send(charge("", `{"id":7,"status":"paid"}`, jsonHeader)).expect(t, 201, "")
		if got := gw.send(charge("", `{"id":7,"status":"refunded"}`, jsonHeader)); !got.hasCode(onced.CodeConflict) || log.count("a delivery differs") != want {
			t.Errorf("contract %s: got\n%v\n%s", contract, got, log)
		}
		gw.expectRuns(1)
	}
}

func TestMistypedSourcesAreLogged(t *testing.T) {
	for _, tc := range []struct {
		route   Route
		message string
		lines   int
	}{
		{Route{Key: "optional", KeyFrom: []routes.KeySource{{"body:/ID"}}}, "passes unprotected", 1},
		{Route{Key: "optional", KeyFrom: []routes.KeySource{{"query:ID"}}}, "passes unprotected", 1},
		{Route{Key: "optional", KeyFrom: []routes.KeySource{{"body:/id"}}}, "passes unprotected", 0},
		{Route{Key: "optional"}, "passes unprotected", 0},
		{Route{Contract: "webhook", OnUnknown: "retry", KeyFrom: []routes.KeySource{{"body:/ID"}}}, "the request has no JSON field /ID", 1},
	} {
		log := newLogBuffer()
		tc.route.Match = "POST /charge"
		gw := startGateway(t, startUpstream(t, respondWith("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")),
			Deps{Logger: slog.New(slog.NewTextHandler(log, nil))}, tc.route)
		gw.send(charge("", `{"id":7}`, jsonHeader))
		if tc.route.Contract == "" { // the other message is repeated after a pause
			gw.send(charge("", `{"id":7}`, jsonHeader))
		}
		if log.count(tc.message) != tc.lines {
			t.Errorf("%v: want %d lines with %q, got\n%s", tc.route.KeyFrom, tc.lines, tc.message, log)
		}
	}
}

// eventStore credits events, and knows them only by their IDs. The response to the first delivery of each is lost.
type eventStore struct {
	findsAll bool // its lookup is wrong

	mu      sync.Mutex
	credits map[string]int
}

func (s *eventStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Method == http.MethodGet {
		if id := r.URL.Query().Get("id"); s.credits[id] > 0 || s.findsAll {
			io.WriteString(w, "found")
		} else {
			notExecuted(w, r)
		}
		return
	}
	var event struct{ ID any }
	json.NewDecoder(r.Body).Decode(&event)
	id := fmt.Sprint(event.ID)
	if s.credits[id]++; s.credits[id] == 1 {
		panic(http.ErrAbortHandler)
	}
}

// TestLookupOfPlainID replaces the gateway after the first delivery, so that the lookup has only the record.
func TestLookupOfPlainID(t *testing.T) {
	for _, tc := range []struct {
		id       string
		findsAll bool
		want     onced.State
	}{
		{`"evt_1"`, false, onced.StateCompleted},
		{`42`, false, onced.StateCompleted},
		{`"evt_1"`, true, onced.StateUnknown},
		{`"evt 1"`, false, onced.StateUnknown}, // its key is a digest
	} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			store, listener, table := &eventStore{findsAll: tc.findsAll, credits: map[string]int{}}, memnet.Listen(), newHookedKeeper()
			server := &http.Server{Handler: store}
			go server.Serve(listener)
			defer server.Close()
			route := Route{Match: "POST /hook", KeyFrom: []routes.KeySource{{"body:/id"}}, OnUnknown: "probe", Probe: "GET /events?id={body:/id}"}
			var status int
			for range 2 {
				g, err := New(Config{Upstream: "http://shop", Tenant: "single", ProbeHeaders: map[string]string{}, Routes: []Route{route}},
					Deps{Keeper: table, Dial: listener.Dial, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(10 * time.Minute)
				page, _ := table.List(t.Context(), onced.ListRequest{Tenant: "default", Scope: new("body:/id")})
				if status != 0 && (len(page.Records) != 1 || page.Records[0].State != tc.want) {
					t.Errorf("%+v: the records are %+v", tc, page.Records)
				}
				w := httptest.NewRecorder()
				g.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/hook", strings.NewReader(`{"id":`+tc.id+`}`)))
				status = w.Code
				stop(g)
			}
			store.mu.Lock()
			defer store.mu.Unlock()
			if credits := store.credits[strings.Trim(tc.id, `"`)]; credits != 1 || (status == 200) != (tc.want == onced.StateCompleted) {
				t.Errorf("%+v: %d credits, and the second delivery got %d", tc, credits, status)
			}
		})
	}
}

func TestBrowsersWaitForTheFirstClick(t *testing.T) {
	for wait, want := range map[Duration]int{"": 201, "1s": 409, "0s": 409} {
		runObserveTest(t, Route{Wait: wait}, func(o *observeTest) {
			o.protect(0)
			go o.send(0, "Takes", "5s")
			synctest.Wait()
			o.want(o.send(0), 409, "request_in_progress", 0)
			if got := o.send(0, "Sec-Fetch-Mode", "navigate", "Accept", "text/html,application/xhtml+xml"); got.Code != want {
				t.Errorf("wait %q: got %d, want %d", wait, got.Code, want)
			}
			time.Sleep(time.Minute)
			o.want(o.send(0), 201, "charge 1", 1)
		})
	}
}

// The recordings in e2e/releases test that the records of the first release match. These tests cover the limits.

// asEarlier completes a key with the fingerprint of another one, and without a Request.
func (gw *testGateway) asEarlier(t *testing.T, key, like string) {
	t.Helper()
	rec := gw.record(like)
	rec.Key = onced.Key(key)
	granted, err := gw.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: rec.ID, Fingerprint: rec.Fingerprint})
	if err == nil {
		_, err = gw.keeper.Complete(t.Context(), onced.CompleteRequest{ID: rec.ID, Token: granted.Record.Token, Response: rec.Response})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestEarlierRuleIsOnlyForEarlierRecords(t *testing.T) {
	const elsewhere = "X-Original-URL: /other"
	u := startBlockingUpstream(t, "slow")
	gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: "1"})
	gw.send(charge("new", "x")).expect(t, 201, "")
	<-u.started
	gw.asEarlier(t, "old", "new")
	gw.send(charge("new", "x", elsewhere)).expect(t, 409, onced.CodeConflict)
	gw.send(charge("old", "x", elsewhere)).expect(t, 201, "").replayed(t, "true")
	gw.send(charge("old", "y", elsewhere)).expect(t, 409, onced.CodeConflict)

	slow := gw.dial(charge("slow", "x"))
	<-u.started
	gw.send(charge("old", "x", elsewhere)).expect(t, 503, onced.CodeUnavailable) // A full route must not report a conflict.
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "")
}

func TestEarlierBodiesAreDecodedOneAtATime(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		const brotliOfX = "\x0b\x00\x80x\x03"
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{RequestTimeout: time.Second}, Route{Match: "POST /charge"})
		gw.send(charge("new", "x")).expect(t, 201, "")
		gw.asEarlier(t, "old", "new")
		gw.g.decoding <- struct{}{}
		gw.send(charge("new", brotliOfX, "Content-Encoding: br")).expect(t, 409, onced.CodeConflict)
		gw.send(charge("old", brotliOfX, "Content-Encoding: br")).expect(t, 503, onced.CodeUnavailable)
		<-gw.g.decoding
		gw.send(charge("old", brotliOfX, "Content-Encoding: br")).expect(t, 201, "").replayed(t, "true")
	})
}
