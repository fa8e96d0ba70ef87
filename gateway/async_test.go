package gateway

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/lab/testenv"
)

func TestParsePrefer(t *testing.T) {
	for _, tc := range []struct {
		lines []string
		want  preference
		left  string // what the upstream receives
	}{
		{nil, preference{}, ""},
		{[]string{"respond-async"}, preference{async: true}, ""},
		{[]string{"Respond-Async"}, preference{async: true}, ""},
		{[]string{"respond-async, wait=10"}, preference{async: true, wait: 10 * time.Second}, ""},
		{[]string{"wait=10", "return=minimal , respond-async"}, preference{async: true, wait: 10 * time.Second}, "return=minimal"},
		{[]string{"wait=10"}, preference{}, ""},
		{[]string{"respond-async; a=b, wait = \"5\""}, preference{async: true, wait: 5 * time.Second}, ""},
		{[]string{"respond-async, wait=5, wait=7"}, preference{async: true, wait: 5 * time.Second}, ""},
		{[]string{"respond-async, wait=99999"}, preference{async: true, wait: onced.MaxWait}, ""},
		{[]string{"respond-async, wait=-1"}, preference{async: true}, ""},
		{[]string{"respond-async, wait=soon"}, preference{async: true}, ""},
		{[]string{`note="a, respond-async"`}, preference{}, `note="a, respond-async"`},
		{[]string{`note="a\", b", respond-async`}, preference{async: true}, `note="a\", b"`},
		{[]string{`note="open, respond-async`}, preference{}, `note="open, respond-async`},
		{[]string{"respond-asynchronously"}, preference{}, "respond-asynchronously"},
	} {
		h := http.Header{"Prefer": tc.lines, "X": {"y"}}
		if got := parsePrefer(h); got != tc.want {
			t.Errorf("%q: %+v, want %+v", tc.lines, got, tc.want)
		}
		out := outbound.WithoutAsync(h)
		if got := strings.Join(out["Prefer"], "|"); got != tc.left || out.Get("X") != "y" || len(h["Prefer"]) != len(tc.lines) {
			t.Errorf("%q: %q remains, want %q", tc.lines, got, tc.left)
		}
	}
}

// fetch requests the status of an operation for an account.
func (gw *testGateway) fetch(location, account string) reply {
	gw.t.Helper()
	who := ""
	if account != "" {
		who = "X-Account: " + account + "\r\n"
	}
	return gw.send("GET " + location + " HTTP/1.1\r\nHost: h\r\n" + who + "\r\n")
}

// accepted fails the test unless the response is a 202, and returns its Location.
func (r reply) accepted(t *testing.T) string {
	t.Helper()
	r.expect(t, 202, "")
	if r.header.Get("Retry-After") != "1" || r.header.Get("Cache-Control") != "no-store" || !strings.HasPrefix(r.header.Get("Preference-Applied"), "respond-async") {
		t.Fatalf("got\n%v", r)
	}
	return r.header.Get("Location")
}

// gatedUpstream reports each request in started, and waits for its response in responses, or for the end of
// the test.
type gatedUpstream struct {
	started   chan *http.Request
	responses chan string
	over      <-chan struct{}
}

func newGatedUpstream(t *testing.T) *gatedUpstream {
	return &gatedUpstream{make(chan *http.Request, 20), make(chan string, 20), t.Context().Done()}
}

func (g *gatedUpstream) script(_ int, r *http.Request, c net.Conn) bool {
	g.started <- r
	select {
	case response := <-g.responses:
		io.WriteString(c, response)
	case <-g.over:
	}
	return false
}

const async = "Prefer: respond-async"

// TestAsync verifies that an operation continues after its 202, and that every gateway reports its status and
// its response, but only to the same account.
func TestAsync(t *testing.T) {
	gate := newGatedUpstream(t)
	up := startUpstream(t, gate.script)
	k := newHookedKeeper()
	events := make(chan Event, 20)
	gw := startGateway(t, up, Deps{Keeper: k, Observe: func(e Event) { events <- e }}, Route{Match: "POST /charge"})
	other := startGateway(t, up, Deps{Keeper: k}, Route{Match: "POST /charge"})
	first := gw.send(charge(`"k/1 %"`, "x", async+", return=minimal")).replayed(t, "false")
	location := first.accepted(t)
	if location != "/.onced/operations/k%2F1%20%25" || first.header.Get("Preference-Applied") != "respond-async" {
		t.Fatalf("got\n%v", first)
	}
	if r := <-gate.started; r.Header.Get("Prefer") != "return=minimal" {
		t.Fatalf("the upstream received Prefer %q", r.Header["Prefer"])
	}
	if again := gw.send(charge(`"k/1 %"`, "x", async)); again.accepted(t) != location {
		t.Fatalf("the duplicate received\n%v", again)
	}
	gw.send(charge(`"k/1 %"`, "x")).expect(t, 409, onced.CodeRequestInProgress)
	for _, at := range []*testGateway{gw, other} {
		running := at.fetch(location, "acme").expect(t, 202, "")
		var rec struct{ Key, State, Location string }
		if err := json.Unmarshal([]byte(running.body), &rec); err != nil || rec.Key != "k/1 %" || rec.State != "in_progress" || rec.Location != location || running.header.Get("Retry-After") == "" {
			t.Fatalf("%v in\n%v", err, running)
		}
		at.fetch(location, "").expect(t, 401, onced.CodeUnauthenticated)
		at.fetch(location, "other").expect(t, 404, onced.CodeKeyNotFound)
		at.fetch("/.onced/operations/unused", "acme").expect(t, 404, onced.CodeKeyNotFound)
	}
	waiting := other.dial("GET " + location + "?wait=20s HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\n\r\n")
	gate.responses <- created
	r := other.read(waiting).expect(t, 201, "").replayed(t, "true")
	if r.body != `{"charge":7}` || r.header.Get("Location") != "/charges/7" || len(r.header["Link"]) != 2 || r.header.Get("Cache-Control") != "no-store" {
		t.Fatalf("the response is\n%v", r)
	}
	if again := gw.send(charge(`"k/1 %"`, "x", async)).expect(t, 201, "").replayed(t, "true"); again.body != r.body {
		t.Fatalf("the duplicate received\n%v", again)
	}
	gw.expectRuns(1)
	seen := map[Outcome]int{}
	for range 9 {
		e := <-events
		seen[e.Outcome]++
	}
	// The 202 and the end of the operation, two duplicates and a status request, one 401 and two 404, and a
	// replay.
	if seen[Accepted] != 1 || seen[Executed] != 1 || seen[InProgress] != 3 || seen[Refused] != 3 || seen[Replayed] != 1 {
		t.Fatalf("the events are %v", seen)
	}
}

func TestAsyncScope(t *testing.T) {
	gate := newGatedUpstream(t)
	gw := startGateway(t, startUpstream(t, gate.script), Deps{}, Route{Match: "POST /pay/{id}", Scope: "route"})
	location := gw.send(post("/pay/4%202", "k", "x", async)).accepted(t)
	if location != "/.onced/operations/k?scope=POST+%2Fpay%2F4%252"+"02" {
		t.Fatalf("the location is %q", location)
	}
	gw.fetch(location, "acme").expect(t, 202, "")
	gw.fetch("/.onced/operations/k", "acme").expect(t, 404, onced.CodeKeyNotFound)
	gate.responses <- created
	gw.fetch(location+"&wait=20s", "acme").expect(t, 201, "").replayed(t, "true")
}

// TestAsyncReleasedKey verifies that the latest response is available on every gateway even though the
// operation was not executed, and that the key is unused.
func TestAsyncReleasedKey(t *testing.T) {
	gate := newGatedUpstream(t)
	up := startUpstream(t, gate.script)
	k := newHookedKeeper()
	gw := startGateway(t, up, Deps{Keeper: k}, Route{Match: "POST /charge"})
	other := startGateway(t, up, Deps{Keeper: k}, Route{Match: "POST /charge"})
	for n := range 12 {
		location := gw.send(charge("k", "x", async)).accepted(t)
		<-gate.started
		other.fetch(location, "acme").expect(t, 202, "")
		body := fmt.Sprintf("no %d", n)
		gate.responses <- fmt.Sprintf("HTTP/1.1 429 Slow Down\r\nRetry-After: 7\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		r := other.fetch(location+"?wait=20s", "acme").expect(t, 429, "").replayed(t, "true")
		if r.body != body || r.header.Get("Retry-After") != "7" {
			t.Fatalf("got\n%v", r)
		}
		other.fetch(location, "other").expect(t, 404, onced.CodeKeyNotFound)
	}
	if rec := gw.record("k"); rec.State != onced.StateAbsent {
		t.Fatalf("the record is %+v", rec)
	}
	location := gw.send(charge("k", "x", async)).accepted(t)
	<-gate.started
	gate.responses <- created
	other.fetch(location+"?wait=20s", "acme").expect(t, 201, "")
	gw.expectRuns(13)
	k.clockAhead.Store((25 * time.Hour).Milliseconds())
	other.fetch(location, "acme").expect(t, 404, onced.CodeKeyNotFound)
}

func TestAsyncNotSent(t *testing.T) {
	dial := func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("connection refused") }
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{Dial: dial}, Route{Match: "POST /charge"})
	location := gw.send(charge("k", "x", async)).accepted(t)
	r := gw.fetch(location+"?wait=20s", "acme").expect(t, 503, onced.CodeUpstreamUnavailable).replayed(t, "true")
	if !strings.Contains(r.body, "nothing was started") || r.header.Get("Retry-After") != "1" {
		t.Fatalf("got\n%v", r)
	}
}

// TestAsyncResponseIsStoredBeforeRelease verifies that a client always finds either the record or the response.
func TestAsyncResponseIsStoredBeforeRelease(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith("HTTP/1.1 429 No\r\nContent-Length: 2\r\n\r\nno")), Deps{}, Route{Match: "POST /charge"})
	freeing, free := make(chan struct{}), make(chan struct{})
	gw.keeper.hook(&gw.keeper.release, func() error { close(freeing); <-free; return nil })
	location := gw.send(charge("k", "x", async)).accepted(t)
	<-freeing
	if rec, err := (&operation{g: gw.g, id: onced.ID{Tenant: "acme", Key: "k"}}).releasedResponse(t.Context()); err != nil || rec.Response.Status != 429 {
		t.Fatalf("%+v, %v", rec, err)
	}
	gw.fetch(location, "acme").expect(t, 202, "")
	close(free)
	gw.fetch(location+"?wait=20s", "acme").expect(t, 429, "")
}

func TestAsyncUnknownOutcome(t *testing.T) {
	for policy, advice := range map[string]onced.Advice{"hold": onced.RetryStop, "probe": onced.RetrySameKey, "retry": onced.RetrySameKey} {
		t.Run(policy, func(t *testing.T) {
			gate := newGatedUpstream(t)
			gw := startGateway(t, startUpstream(t, gate.script), Deps{}, Route{Match: "POST /charge", OnUnknown: policy, Probe: probing.Probe})
			location := gw.send(charge("k", "x", async)).accepted(t)
			<-gate.started
			completing := make(chan struct{})
			gw.keeper.hook(&gw.keeper.complete, func() error { close(completing); return nil })
			gate.responses <- failed
			<-completing
			drain(t, gw.g)
			r := gw.fetch(location, "acme").expect(t, 409, onced.CodeOutcomeUnknown)
			if !strings.Contains(r.body, `"retry":"`+string(advice)+`"`) {
				t.Fatalf("got\n%v", r)
			}
		})
	}
}

// drain waits until everything is recorded.
func drain(t *testing.T, g *Gateway) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if err := g.Drain(ctx); err != nil {
		t.Fatal(err)
	}
}

// TestAsyncWait verifies that an operation that ends within the client's wait has an ordinary response.
func TestAsyncWait(t *testing.T) {
	gate := newGatedUpstream(t)
	gw := startGateway(t, startUpstream(t, gate.script), Deps{}, Route{Match: "POST /charge", Wait: "60s"})
	gate.responses <- created
	gw.send(charge("quick", "x", async+", wait=20")).expect(t, 201, "").replayed(t, "false")
	slow := gw.send(charge("slow", "x", async+", wait=1"))
	slow.accepted(t)
	if slow.header.Get("Preference-Applied") != "respond-async, wait=1" {
		t.Fatalf("got\n%v", slow)
	}
	gw.send(charge("slow", "x", async)).accepted(t) // the client's preference overrides the route's wait
	c := gw.dial(charge("slow", "x", async+", wait=20"))
	gate.responses <- created
	gw.read(c).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(2)
}

func TestAsyncWaitTruncatedResponse(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n186a0\r\n"+strings.Repeat("x", 100000)+"\r\n")), Deps{}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
	if r := gw.send(charge("k", "x", async+", wait=20")); r.status != 200 || r.bodyErr == nil {
		t.Fatalf("got\n%v", r)
	}
	gw.send(charge("k", "x", async)).expect(t, 409, onced.CodeOutcomeUnknown)
	location := gw.send(charge("l", "x", async)).accepted(t)
	gw.fetch(location+"?wait=20s", "acme").expect(t, 409, onced.CodeOutcomeUnknown)
}

// TestMaxAsync verifies that the preference is ignored if too many asynchronous operations are running.
func TestMaxAsync(t *testing.T) {
	gate := newGatedUpstream(t)
	gw := startGateway(t, startUpstream(t, gate.script), Deps{MaxAsync: 1}, Route{Match: "POST /charge"})
	gw.send(charge("one", "x", async)).accepted(t)
	<-gate.started
	c := gw.dial(charge("two", "x", async))
	if r := <-gate.started; r.Header.Get("Prefer") != "respond-async" {
		t.Fatal("the upstream did not receive the preference, which the gateway has not applied")
	}
	gate.responses <- created
	gate.responses <- created
	gw.read(c).expect(t, 201, "").replayed(t, "false")
}

// TestDrainWaitsForAsync verifies that a shutdown waits for asynchronous operations, but not for clients that
// wait for their status.
func TestDrainWaitsForAsync(t *testing.T) {
	gate := newGatedUpstream(t)
	gw := startGateway(t, startUpstream(t, gate.script), Deps{}, Route{Match: "POST /charge"})
	location := gw.send(charge("k", "x", async)).accepted(t)
	<-gate.started
	gw.contexts = make(chan context.Context, 1)
	waiting := gw.dial("GET " + location + "?wait=60s HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\n\r\n")
	<-gw.contexts
	stopped := make(chan error, 1)
	go func() { stopped <- gw.server.Shutdown(context.Background()) }()
	gw.read(waiting).expect(t, 202, "")
	if err := <-stopped; err != nil {
		t.Fatal(err)
	}
	end := make(chan error, 1)
	go func() { end <- gw.g.Drain(context.Background()) }()
	select {
	case err := <-end:
		t.Fatalf("the gateway drained while an operation was running: %v", err)
	case <-time.After(20 * time.Millisecond):
	}
	gate.responses <- created
	if err := <-end; err != nil {
		t.Fatal(err)
	}
	if rec := gw.record("k"); rec.State != onced.StateCompleted || rec.Response.Status != 201 {
		t.Fatalf("the record is %+v", rec)
	}
}

// TestPanicInBackground verifies that an operation that panics after its client has received 202 does not end
// the process.
func TestPanicInBackground(t *testing.T) {
	log := newLogBuffer()
	observe := func(e Event) {
		if e.Outcome == Executed {
			panic("scripted")
		}
	}
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{Logger: slog.New(slog.NewTextHandler(log, nil)), Observe: observe}, Route{Match: "POST /charge"})
	gw.send(charge("k", "x", async)).accepted(t)
	log.await("an operation ended in a panic")
}

// TestReservedPaths verifies that requests below /.onced/ are never forwarded, regardless of the method and of
// how the path is escaped.
func TestReservedPaths(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /*"}, Route{Match: "DELETE /{a}/*", Key: "off"})
	for _, tc := range []struct {
		line   string
		status int
	}{
		{"GET /.onced", 404}, {"GET /.onced/", 404}, {"GET /.onced/other", 404}, {"GET /.onced/operations", 404}, {"GET /.onced/operations/", 404},
		{"GET /.onced/operations/a/b", 404}, {"GET /.ONCED/operations/k", 404}, {"GET /%2eonced/operations/k", 404}, {"GET /.onced/Operations/k", 404},
		{"POST /.onced/operations/k", 405}, {"DELETE /.onced/operations/k", 405}, {"OPTIONS /.onced/operations/k", 405}, {"POST /.onced/x", 404},
		{"GET //.onced/operations/k", 400}, {"GET /x/../.onced/operations/k", 400}, {"GET /.%6fnced;a/operations/k", 400}, {"DELETE /./.onced/x", 400}, {`GET /\.onced/x`, 400},
		{"GET /.onced/operations/k?stale=true", 400}, {"GET /.onced/operations/k?wait=61s", 400}, {"GET /.onced/operations/k?wait=1", 400},
		{"GET /.onced/operations/k?wait=-1s", 400}, {"GET /.onced/operations/k?wait=", 400}, {"GET /.onced/operations/k?scope=a&scope=b", 400}, {"GET /.onced/operations/k?scope=%ff", 400},
		{"GET /.onced/operations/k?scope=onced:gateway", 404}, {"GET /.onced/operations/%01", 400}, {"GET /.onced/operations/" + strings.Repeat("k", 256), 400},
		{"HEAD /.onced/operations/k", 404}, {"GET /.onced/operations/k", 404},
	} {
		r := gw.send(tc.line + " HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nConnection: close\r\n\r\n")
		if r.status != tc.status || tc.line[:4] != "HEAD" && r.header.Get("Content-Type") != "application/problem+json" || tc.status == 405 && r.header.Get("Allow") != "GET, HEAD" {
			t.Errorf("%s: got\n%v\nwant %d", tc.line, r, tc.status)
		}
	}
	gw.expectRuns(0)
	gw.send("GET /onced/.onced HTTP/1.1\r\nHost: h\r\n\r\n").expect(t, 201, "")
	gw.send("GET /.oncedd HTTP/1.1\r\nHost: h\r\n\r\n").expect(t, 201, "")
	gw.expectRuns(2)
	for _, match := range []string{"POST /.onced", "POST /.Onced/x", "POST /%2eonced/*"} {
		if err := (Config{Upstream: "http://h", Tenant: "single", Routes: []Route{{Match: match}}}).Validate(); err == nil || !strings.Contains(err.Error(), "match") {
			t.Errorf("%s: got %v", match, err)
		}
	}
}

func TestStatusWithoutMajority(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge"})
	gw.keeper.SetDown("no majority")
	gw.fetch("/.onced/operations/k", "acme").expect(t, 503, onced.CodeUnavailable)
}

func TestStatusExpired(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge", Retention: "1s", Tombstone: "1h", KeepHeaders: []string{"Date"}})
		location := gw.send(charge("k", "x", async)).accepted(t)
		gw.fetch(location+"?wait=20s", "acme").expect(t, 201, "")
		gw.keeper.clockAhead.Store(2_000)
		gw.fetch(location, "acme").expect(t, 409, onced.CodeKeyExpired)
	})
}

// TestAsyncLeavesConnectionAlone verifies that an asynchronous operation does not use its client's
// connection, which may have other requests by then.
func TestAsyncLeavesConnectionAlone(t *testing.T) {
	events, answered := make(chan Event, 10), make(chan struct{})
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{
		Observe: func(e Event) { events <- e },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			<-answered
			return nil, errors.New("refused")
		},
	}, Route{Match: "POST /charge"})
	client := &deadlineWriter{}
	r, err := http.ReadRequest(bufio.NewReader(strings.NewReader(charge("k", "x", async))))
	if err != nil {
		t.Fatal(err)
	}
	gw.g.ServeHTTP(client, r)
	client.over.Store(true)
	close(answered)
	for _, want := range []Outcome{Accepted, Refused} {
		if e := <-events; e.Outcome != want {
			t.Fatalf("the outcome is %s, want %s", e.Outcome, want)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if err := gw.g.Drain(ctx); err != nil {
		t.Fatal(err)
	}
	if n := client.late.Load(); n > 0 {
		t.Fatalf("%d calls used the connection after the handler had returned", n)
	}
}

// deadlineWriter is a ResponseWriter that counts the calls after its handler has returned.
type deadlineWriter struct {
	header http.Header
	over   atomic.Bool
	late   atomic.Int64
}

func (d *deadlineWriter) record() {
	if d.over.Load() {
		d.late.Add(1)
	}
}

func (d *deadlineWriter) Header() http.Header {
	d.record()
	if d.header == nil {
		d.header = http.Header{}
	}
	return d.header
}

func (d *deadlineWriter) Write(b []byte) (int, error)      { d.record(); return len(b), nil }
func (d *deadlineWriter) WriteHeader(int)                  { d.record() }
func (d *deadlineWriter) SetReadDeadline(time.Time) error  { d.record(); return nil }
func (d *deadlineWriter) SetWriteDeadline(time.Time) error { d.record(); return nil }

// TestStatusContract verifies that the status of an operation has the format of its contract. If the routes
// have different contracts, the location names the contract.
func TestStatusContract(t *testing.T) {
	for _, tc := range []struct {
		name, path, query string
		routes            []Route
	}{
		{"one contract for all", "/charge", "", []Route{{Match: "POST /charge", Contract: "realtime"}, {Match: "POST /pay", Contract: "realtime"}, {Match: "POST /off", Key: "off"}}},
		{"named in the location", "/charge", "?contract=realtime", []Route{{Match: "POST /charge", Contract: "realtime"}, {Match: "POST /pay"}}},
		{"determined by the scope", "/charge/7", "?scope=POST+%2Fcharge%2F7", []Route{{Match: "POST /charge/{id}", Scope: "route", Contract: "realtime"}, {Match: "POST /pay"}}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			gate := newGatedUpstream(t)
			gw := startGateway(t, startUpstream(t, gate.script), Deps{}, tc.routes...)
			location := gw.send(post(tc.path, "k", "x", async)).accepted(t)
			if location != "/.onced/operations/k"+tc.query {
				t.Fatalf("the location is %s", location)
			}
			<-gate.started
			gate.responses <- created
			more := "?"
			if tc.query != "" {
				more = "&"
			}
			if r := gw.fetch(location+more+"wait=20s", "acme").expect(t, 201, "").replayed(t, "true"); r.body != `{"replayed":true,"charge":7}` {
				t.Fatalf("the response is\n%v", r)
			}
			gw.fetch(location+more+"contract=none", "acme").expect(t, 400, onced.CodeInvalidRequest)
		})
	}
	gate := newGatedUpstream(t)
	gw := startGateway(t, startUpstream(t, gate.script), Deps{}, Route{Match: "POST /charge", Contract: "stripe"}, Route{Match: "POST /pay"})
	location := gw.send(charge("k", "x", async)).accepted(t)
	<-gate.started
	gate.responses <- created
	if r := gw.fetch(location+"&wait=20s", "acme").expect(t, 201, ""); r.header.Get("Idempotent-Replayed") != "true" {
		t.Fatalf("the response is\n%v", r)
	}
	if r := gw.fetch("/.onced/operations/none?contract=stripe", "acme").expect(t, 404, ""); !strings.Contains(r.body, `"error"`) {
		t.Fatalf("the error is\n%v", r)
	}
	gw.send(post("/pay", "other", "x", async))
	<-gate.started
	gate.responses <- created
	if r := gw.fetch("/.onced/operations/other?wait=20s", "acme").expect(t, 201, "").replayed(t, "true"); r.body != `{"charge":7}` {
		t.Fatalf("the response is\n%v", r)
	}
}

// TestAsyncRedirect verifies that a client that follows redirects does not mistake another resource for the result of
// its operation. The service redirects the POST request to a URL that returns a list for GET.
func TestAsyncRedirect(t *testing.T) {
	service := func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			http.Redirect(w, r, "/charges/", http.StatusTemporaryRedirect)
		}
	}
	for _, scope := range []string{"account", "route"} {
		testInMemory(t, service, func(t *testing.T, c *http.Client) {
			r, err := http.NewRequest(http.MethodPost, "http://gateway/charges", strings.NewReader("x"))
			if err != nil {
				t.Fatal(err)
			}
			r.Header = http.Header{onced.KeyHeader: {"k"}, "Prefer": {"respond-async"}}
			resp, err := c.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			time.Sleep(time.Second)
			resp, err = c.Get("http://gateway" + resp.Header.Get("Location"))
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != 400 || !strings.Contains(string(body), "to /charges/") {
				t.Errorf("with scope: %s, got %d, %s, %v", scope, resp.StatusCode, body, err)
			}
		}, Route{Match: "POST /charges", Scope: scope})
	}
}
