package gateway

import (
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
