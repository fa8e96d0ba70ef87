package gateway

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/upstream"
)

var update = flag.Bool("update", false, "update the transcripts in testdata")

// scenario is a series of requests whose responses depend on the contract.
type scenario struct {
	title string
	route func(*Route) // changes the route; nil means the contract's defaults
	play  func(s *scenarioRun)
}

// scenarioRun is a gateway with a transcript. The upstream's response depends on the X-Status header of the
// request.
type scenarioRun struct {
	*testGateway
	received chan struct{} // receives an element for each request that the upstream does not respond to
	end      chan struct{}
	script   strings.Builder
}

// sendAndLog sends a request and adds the response to the transcript.
func (s *scenarioRun) sendAndLog(what, request string) reply {
	s.t.Helper()
	return s.log(what, s.send(request))
}

func (s *scenarioRun) log(what string, got reply) reply {
	fmt.Fprintf(&s.script, "> %s\n%s\n\n%s\n", what, withoutDate(got.head), instant.ReplaceAllString(got.body, "(a time)"))
	return got
}

var (
	dates   = regexp.MustCompile(`(?m)^Date: .*$`)
	expires = regexp.MustCompile(`(?m)^Idempotency-Expires: (.*)$`)
	instant = regexp.MustCompile(`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z`)
)

// withoutDate returns the headers of a response without the values that differ each time.
func withoutDate(head string) string {
	head = withoutID(head)
	head = dates.ReplaceAllString(strings.ReplaceAll(head, "\r\n", "\n"), "Date: now")
	return expires.ReplaceAllStringFunc(head, func(line string) string {
		at, err := time.Parse("2006-01-02T15:04:05.000Z", strings.TrimPrefix(line, "Idempotency-Expires: "))
		if err != nil {
			return line
		}
		return fmt.Sprintf("Idempotency-Expires: in %.0f h", time.Until(at).Hours())
	})
}

// upstreamScript responds with the status in X-Status, or with 201 by default. If the header is "none", it
// waits for the end of the scenario, and if it is "close", it closes the connection.
func (s *scenarioRun) upstreamScript() func(int, *http.Request, net.Conn) bool {
	return func(_ int, r *http.Request, c net.Conn) bool {
		switch say := r.Header.Get("X-Status"); say {
		case "":
			io.WriteString(c, created)
		case "none":
			s.received <- struct{}{}
			<-s.end
		case "close":
		default:
			fmt.Fprintf(c, "HTTP/1.1 %s X\r\nContent-Type: application/json\r\nContent-Length: 7\r\n\r\n{\"n\":1}", say)
		}
		return false
	}
}

// sendRefused sends a request while the Keeper refuses all reserves.
func (s *scenarioRun) sendRefused(code onced.Code, after time.Duration) {
	s.keeper.hook(&s.keeper.reserve, func() error {
		return &onced.Problem{Code: code, Detail: "not now", RetryAfter: after, Record: &onced.Record{Token: 7, Owner: "somebody"}}
	})
	s.sendAndLog("a charge", charge("k", "x"))
}

// twice sends the same charge twice to an upstream that responds with a status.
func twice(status string) func(*scenarioRun) {
	return func(s *scenarioRun) {
		s.sendAndLog("a charge", charge("k", "x", "X-Status: "+status))
		s.sendAndLog("the same charge", charge("k", "x", "X-Status: "+status))
	}
}

var scenarios = []scenario{
	{title: "a charge and its duplicate", play: func(s *scenarioRun) {
		s.sendAndLog("a charge", charge("k", `{"amount":5}`, "Content-Type: application/json"))
		s.sendAndLog("the same charge", charge("k", `{ "amount": 5 }`, "Content-Type: application/json"))
	}},
	{title: "another request with the same key", play: func(s *scenarioRun) {
		s.send(charge("k", "x")).expect(s.t, 201, "")
		s.sendAndLog("another charge with the same key", charge("k", "y"))
	}},
	{title: "the operation is running", play: func(s *scenarioRun) {
		s.dial(charge("k", "x", "X-Status: none"))
		<-s.received
		s.sendAndLog("the same charge", charge("k", "x"))
		s.sendAndLog("another charge with the same key", charge("k", "y"))
	}},
	{title: "no key", play: func(s *scenarioRun) { s.sendAndLog("a charge", charge("", "x")) }},
	{title: "two keys", play: func(s *scenarioRun) { s.sendAndLog("a charge", charge("a,b", "x")) }},
	{title: "long keys", play: func(s *scenarioRun) {
		for _, n := range []int{191, 192, 255, 256} {
			fmt.Fprintf(&s.script, "> a charge with a key of %d bytes\n%d\n", n, s.send(charge(strings.Repeat("k", n), "x")).status)
		}
	}},
	{title: "no account", play: func(s *scenarioRun) {
		s.sendAndLog("a charge", "POST /charge HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\nContent-Length: 0\r\n\r\n")
	}},
	{title: "the upstream returns 303", play: twice("303")},
	{title: "the upstream returns 401", play: twice("401")},
	{title: "the upstream returns 402", play: twice("402")},
	{title: "the upstream returns 409", play: twice("409")},
	{title: "the upstream returns 429", play: twice("429")},
	{title: "the upstream returns 500", play: twice("500")},
	{title: "the upstream returns 503", play: twice("503")},
	{title: "the upstream closes the connection", play: func(s *scenarioRun) {
		s.sendAndLog("a charge", charge("k", "x", "X-Status: close"))
		s.sendAndLog("the same charge", charge("k", "x"))
	}},
	{title: "the response has expired", route: func(r *Route) { r.Tombstone = "1h" }, play: func(s *scenarioRun) {
		s.send(charge("k", "x")).expect(s.t, 201, "")
		s.keeper.clockAhead.Store((s.g.config.Load().Policies[0].Retention + time.Minute).Milliseconds())
		s.sendAndLog("the same charge", charge("k", "x"))
	}},
	{title: "the response is too large", route: func(r *Route) { r.MaxResponse = "5" }, play: func(s *scenarioRun) {
		s.sendAndLog("a charge", charge("k", "x"))
		s.sendAndLog("the same charge", charge("k", "x"))
	}},
	{title: "the request is too large", route: func(r *Route) { r.MaxRequest = "5" }, play: func(s *scenarioRun) { s.sendAndLog("a charge", charge("k", "larger")) }},
	{title: "the tenant exceeds its rate", play: func(s *scenarioRun) { s.sendRefused(onced.CodeRateLimited, 1500*time.Millisecond) }},
	{title: "the tenant has too many keys", play: func(s *scenarioRun) { s.sendRefused(onced.CodeQuotaExceeded, 0) }},
	{title: "the upstream cannot be reached at first", play: func(s *scenarioRun) {
		s.g.upstream = upstream.NewClient(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no route to host") })
		s.sendAndLog("a charge", charge("k", "x"))
		s.g.upstream = upstream.NewClient(nil)
		s.sendAndLog("the same charge", charge("k", "x"))
	}},
	{title: "an asynchronous operation", play: func(s *scenarioRun) {
		got := s.sendAndLog("a charge with Prefer: respond-async", charge("k", "x", async))
		if s.g.config.Load().Policies[0].Contract.Acknowledges {
			return
		}
		location := got.accepted(s.t)
		separator := "?"
		if strings.Contains(location, "?") { // it contains the scope
			separator = "&"
		}
		s.log("the status of the charge", s.fetch(location+separator+"wait=20s", "acme"))
	}},
	{title: "no majority", play: func(s *scenarioRun) { s.sendRefused(onced.CodeUnavailable, 0) }},
}

// TestContractTranscripts compares everything that clients receive under each contract with the files in
// testdata.
func TestContractTranscripts(t *testing.T) {
	for _, name := range []string{"default", "ietf", "stripe", "realtime", "acp", "webhook"} {
		t.Run(name, func(t *testing.T) {
			var all strings.Builder
			for _, sc := range scenarios {
				route := Route{Match: "POST /charge", Contract: name}
				if name == "webhook" {
					route.OnUnknown = "hold"
				}
				if sc.route != nil {
					sc.route(&route)
				}
				s := &scenarioRun{received: make(chan struct{}, 10), end: make(chan struct{})}
				s.testGateway = startGateway(t, startUpstream(t, s.upstreamScript()), Deps{}, route)
				sc.play(s)
				close(s.end)
				fmt.Fprintf(&all, "=== %s\n%s(requests to the upstream: %d)\n\n", sc.title, s.script.String(), s.upstream.runs())
			}
			file := filepath.Join("testdata", "contracts", name+".txt")
			if *update {
				if err := os.WriteFile(file, []byte(all.String()), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(want), all.String()); diff != "" {
				t.Fatalf("the responses differ from %s (-update writes it again):\n%s", file, diff)
			}
		})
	}
}

// TestACPRequests verifies which requests are the same under the Agentic Commerce Protocol.
func TestACPRequests(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nIdempotent-Replayed: true\r\nIdempotency-Key: other\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /sessions/{id}", Contract: "acp"})
	send := func(path, body, kind string) reply {
		t.Helper()
		got := gw.send(post(path, `"k"`, body, "Content-Type: "+kind))
		if keys := got.header["Idempotency-Key"]; len(keys) != 1 || keys[0] != `"k"` {
			t.Errorf("%s: the response has the keys %q", body, keys)
		}
		return got
	}
	marker := func(r reply) string { return r.expect(t, 201, "").header.Get("Idempotent-Replayed") }
	if got := marker(send("/sessions/1", `{"quantity":1,"total":100}`, "application/json")); got != "" {
		t.Errorf("the first response is marked as a replay: %q", got)
	}
	if got := marker(send("/sessions/1", `{"total":1e2,"quantity":1.0}`, "application/json; charset=utf-8")); got != "true" {
		t.Errorf("a response to the same values is not a replay: %q", got)
	}
	send("/sessions/1", `{"quantity":1,"total":100,"coupon":null}`, "application/json").expect(t, 422, "idempotency_conflict")
	if got := marker(send("/sessions/2", `{"quantity":1,"total":100}`, "application/json")); got != "" {
		t.Errorf("the same key on another path is a replay: %q", got)
	}
	gw.expectRuns(2)
}

func TestACPKeyIsUnusedAfterItsRetention(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge", Contract: "acp"})
	gw.send(charge("k", "x")).expect(t, 201, "")
	gw.keeper.clockAhead.Store((onced.DefaultRetention + time.Second).Milliseconds())
	gw.send(charge("k", "x")).expect(t, 201, "")
	gw.expectRuns(2)
}

func TestACPRemembersOncePer(t *testing.T) {
	route := Route{Match: "POST /charge", Contract: "acp", Labels: map[string]string{"order": "body:/order"}, OncePer: &Guard{Label: "order"}}
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, route)
	gw.send(charge("first", `{"order":"7"}`)).expect(t, 201, "")
	gw.keeper.clockAhead.Store((2 * onced.DefaultRetention).Milliseconds())
	gw.send(charge("second", `{"order":"7"}`)).expect(t, 409, "guard_already_done")
}

func TestACPEchoesTheRequestID(t *testing.T) {
	up := startUpstream(t, respondWith(strings.Replace(created, "\r\n", "\r\nRequest-Id: first\r\n", 1)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Contract: "acp"})
	for _, c := range []struct {
		id, key, body string
		status        int
	}{{"first", "k", "x", 201}, {"replay", "k", "x", 201}, {"conflict", "k", "y", 422}, {"no key", "", "x", 400}} {
		if got := gw.send(charge(c.key, c.body, "Request-Id: "+c.id)).expect(t, c.status, "").header["Request-Id"]; len(got) != 1 || got[0] != c.id {
			t.Errorf("%s: the response has the IDs %q", c.id, got)
		}
	}
	gw.expectRuns(1)
}

func TestACPKeysWithSpaces(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge", Contract: "acp"}, Route{Match: "POST /other"})
	for _, key := range []string{"order 1", "order 1", `"order 1"`} {
		if got := gw.send(charge(key, "x")).expect(t, 201, "").header.Get("Idempotency-Key"); got != key {
			t.Errorf("the response to %s has the key %q", key, got)
		}
	}
	gw.send(charge("order 1, order 2", "x")).expect(t, 400, "idempotency_key_invalid")
	gw.send(post("/other", "order 1", "x")).expect(t, 400, "idempotency_key_invalid")
	gw.expectRuns(1)
}
