package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/lab/testenv"
)

// TestStatusOutcomes verifies what each status means for the key (docs/gateway.md#outcomes).
func TestStatusOutcomes(t *testing.T) {
	lists := Route{Store: []string{"2xx", "422"}, Release: []string{"404"}}
	for _, tc := range []struct {
		route  Route
		status int
		second int // status of the duplicate
		code   onced.Code
		runs   int
	}{
		{Route{}, 200, 200, "", 1},
		{Route{}, 303, 303, "", 1},
		{Route{}, 400, 400, "", 1},
		{Route{}, 422, 422, "", 1},
		{Route{}, 401, 401, "", 2},
		{Route{}, 408, 409, onced.CodeOutcomeUnknown, 1},
		{Route{}, 421, 421, "", 2},
		{Route{}, 425, 425, "", 2},
		{Route{}, 429, 429, "", 2},
		{Route{}, 503, 409, onced.CodeOutcomeUnknown, 1},
		{Route{}, 500, 409, onced.CodeOutcomeUnknown, 1},
		{Route{}, 502, 409, onced.CodeOutcomeUnknown, 1},
		{Route{}, 504, 409, onced.CodeOutcomeUnknown, 1},
		{lists, 201, 201, "", 1},
		{lists, 302, 409, onced.CodeResponseNotKept, 1},
		{lists, 422, 422, "", 1},
		{lists, 404, 404, "", 2},
		{lists, 400, 400, "", 2},
		{lists, 503, 409, onced.CodeOutcomeUnknown, 1},
		{Route{Store: []string{"2xx", "3xx", "4xx", "500"}}, 500, 500, "", 1},
		{Route{Release: []string{"5xx"}, Store: []string{"2xx"}}, 500, 500, "", 2},
		{Route{Store: []string{}, Release: []string{}}, 200, 409, onced.CodeResponseNotKept, 1},
	} {
		t.Run(fmt.Sprint(tc.status, tc.route.Store, tc.route.Release), func(t *testing.T) {
			up := startUpstream(t, respondWith(fmt.Sprintf("HTTP/1.1 %d Whatever\r\nContent-Length: 2\r\n\r\nno", tc.status)))
			tc.route.Match = "POST /charge"
			gw := startGateway(t, up, Deps{}, tc.route)
			if tc.code == onced.CodeOutcomeUnknown && tc.status < 500 { // clients would take the status for the final result
				gw.send(charge("k", "x")).expect(t, 504, tc.code).replayed(t, "false")
			} else if first := gw.send(charge("k", "x")).expect(t, tc.status, "").replayed(t, "false"); first.body != "no" {
				t.Fatalf("the first response is\n%v", first)
			}
			second := gw.send(charge("k", "x")).expect(t, tc.second, tc.code)
			gw.expectRuns(tc.runs)
			if tc.code == onced.CodeResponseNotKept && !strings.Contains(second.body, fmt.Sprintf(`"original_status":%d`, tc.status)) {
				t.Fatalf("no original status in\n%v", second)
			}
		})
	}
}

// TestIncompleteResponse verifies that the outcome is unknown without a complete response, and that the
// operation does not run again.
func TestIncompleteResponse(t *testing.T) {
	hang := func(_ int, _ *http.Request, c net.Conn) bool { io.Copy(io.Discard, c); return false }
	for name, script := range map[string]func(int, *http.Request, net.Conn) bool{
		"no response": hang,
		"no response after half of the body": func(n int, r *http.Request, c net.Conn) bool {
			io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nab")
			return hang(n, r, c)
		},
		"connection closed":             respondWith(""),
		"invalid HTTP":                  respondWith("220 smtp.example ESMTP\r\n"),
		"truncated headers":             respondWith("HTTP/1.1 200 OK\r\nContent-Le"),
		"truncated body":                respondWith("HTTP/1.1 201 Created\r\nContent-Length: 9\r\n\r\nshort"),
		"space after Content-Length":    respondWith("HTTP/1.1 201 Created\r\nContent-Length : 9\r\n\r\nshort"),
		"space after Transfer-Encoding": respondWith("HTTP/1.1 201 Created\r\ntransfer-encoding : chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n"),
		"truncated chunk":               respondWith("HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nab"),
		"last chunk missing":            respondWith("HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n"),
		"invalid chunk size":            respondWith("HTTP/1.1 201 Created\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\nab\r\n0\r\n\r\n"),
		"truncated 429":                 respondWith("HTTP/1.1 429 Too Many Requests\r\nContent-Length: 9\r\n\r\nshort"),
		"switching protocols":           respondWith("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: Upgrade\r\n\r\n"),
		"invalid status":                respondWith("HTTP/1.1 700 Odd\r\nContent-Length: 0\r\n\r\n"),
		"headers too large":             respondWith("HTTP/1.1 200 OK\r\nX: " + strings.Repeat("x", 300<<10) + "\r\n\r\n"),
	} {
		runInVirtualTime(t, name, func(t *testing.T) {
			up := startUpstream(t, script)
			route, hangs := Route{Match: "POST /charge"}, strings.HasPrefix(name, "no response")
			if hangs {
				route.Timeout, route.ProbeAfter = "1s", "0s"
			}
			gw := startGateway(t, up, Deps{}, route)
			r := gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown).replayed(t, "false")
			if r.bodyErr != nil {
				t.Fatal(r.bodyErr)
			}
			rec := gw.record("k")
			if rec.State != onced.StateUnknown || rec.Response != nil {
				t.Fatalf("the record is %+v", rec)
			}
			if hangs != strings.Contains(rec.UnknownReason, errTimeout.Error()) {
				t.Fatalf("the reason is %q", rec.UnknownReason)
			}
			gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
			gw.expectRuns(1)
		})
	}
}

func TestRetryTakesOver(t *testing.T) {
	up := startUpstream(t, func(n int, _ *http.Request, c net.Conn) bool {
		if n == 1 {
			io.WriteString(c, "HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\noops")
			return false
		}
		io.WriteString(c, created)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", OnUnknown: "retry"})
	gw.send(charge("k", "x")).expect(t, 500, "").replayed(t, "false")
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
	gw.expectRuns(2)
	if got := up.request(2); !strings.Contains(got, "\r\nOnced-Attempt: 2\r\nOnced-Token: 2\r\n") {
		t.Fatalf("the second attempt was\n%s", got)
	}
}

// TestRefusedConnection verifies that the key is released if the upstream refuses the connection, in the
// background if necessary.
func TestRefusedConnection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, respondWith(created))
		var refuse atomic.Bool
		refuse.Store(true)
		dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
			if refuse.Load() {
				return nil, &net.OpError{Op: "dial", Net: network, Err: errors.New("connection refused")}
			}
			return connect(ctx, up.ln)
		}
		gw := startGateway(t, up, Deps{Dial: dial, RequestTimeout: time.Second}, Route{Match: "POST /charge"})
		gw.send(charge("k", "x")).expect(t, 503, onced.CodeUpstreamUnavailable)
		if rec := gw.record("k"); rec.State != onced.StateAbsent {
			t.Fatalf("the record is %+v", rec)
		}
		// If the release fails, it continues in the background.
		gw.keeper.hook(&gw.keeper.release, unavailable)
		gw.send(charge("k", "x")).expect(t, 503, onced.CodeUpstreamUnavailable)
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress)
		freed := make(chan struct{}, 10)
		gw.keeper.hook(&gw.keeper.release, func() error { freed <- struct{}{}; return nil })
		<-freed
		refuse.Store(false)
		for gw.record("k").State != onced.StateAbsent { // the release follows immediately
			time.Sleep(time.Millisecond)
		}
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
		gw.expectRuns(1)
	})
}

func TestConnectionTimeout(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, respondWith(created))
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() }
		gw := startGateway(t, up, Deps{Dial: dial}, Route{Match: "POST /charge", Timeout: "50ms"})
		gw.send(charge("k", "x")).expect(t, 503, onced.CodeUpstreamUnavailable)
		if rec := gw.record("k"); rec.State != onced.StateAbsent {
			t.Fatalf("the record is %+v", rec)
		}
	})
}

// TestNeverSentTwice verifies that a request is not repeated if its connection fails. Go's transport repeats
// requests with an Idempotency-Key on kept-alive connections.
func TestNeverSentTwice(t *testing.T) {
	for _, body := range []string{"x", ""} {
		for _, reuse := range []bool{true, false} {
			t.Run(fmt.Sprintf("body %q reuse %v", body, reuse), func(t *testing.T) {
				from := make(chan string, 2)
				up := startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
					from <- c.RemoteAddr().String()
					if r.Header.Get("Idempotency-Key") == "fails" {
						return false // the connection breaks after the request
					}
					io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
					return true
				})
				gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", ReuseConnections: reuse})
				gw.send(charge("warm", "warms the connection up")).expect(t, 200, "")
				gw.send(charge("fails", body)).expect(t, 504, onced.CodeOutcomeUnknown)
				gw.expectRuns(2)
				first, second := <-from, <-from
				if alone := first != second; alone != (!reuse || body == "") {
					t.Fatalf("with reuse %v and body %q, the request has its own connection: %v", reuse, body, alone)
				}
			})
		}
	}
}

func TestNeverSentTwiceUnprotected(t *testing.T) {
	up := startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		if r.Header.Get("Idempotency-Key") == "fails" {
			return false
		}
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
		return true
	})
	gw := startGateway(t, up, Deps{})
	for _, body := range []string{"x", ""} {
		before := up.runs()
		gw.send(charge("warm", "x")).expect(t, 200, "")
		gw.send(charge("fails", body)).expect(t, 502, "")
		gw.expectRuns(before + 2)
	}
}

func TestRetentionByStatus(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 422 No\r\nContent-Length: 0\r\n\r\n"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", RetentionByStatus: map[string]Duration{"4xx": "10s"}})
	for range 5 {
		gw.send(charge("k", "x")).expect(t, 422, "")
	}
	gw.expectRuns(1)
	gw.keeper.clockAhead.Store(11_000)
	gw.send(charge("k", "x")).expect(t, 422, "").replayed(t, "false")
	gw.expectRuns(2)
}

// TestRetentionOfReportedOutcome verifies that a short retention for 4xx responses does not apply if the service
// reports that the charge happened.
func TestRetentionOfReportedOutcome(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 422 No\r\nOnced-Outcome: executed\r\nContent-Length: 0\r\n\r\n"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", RetentionByStatus: map[string]Duration{"4xx": "10s"}})
	gw.send(charge("k", "x")).expect(t, 422, "")
	gw.keeper.clockAhead.Store(11_000)
	gw.send(charge("k", "x")).expect(t, 422, "").replayed(t, "true")
	gw.expectRuns(1)
}

func TestTombstone(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Retention: "1s", Tombstone: "1h"})
	gw.send(charge("k", "x")).expect(t, 201, "")
	gw.keeper.clockAhead.Store(2_000)
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeKeyExpired)
	gw.expectRuns(1)
}

// TestResponseTooLargeForCluster verifies that the outcome is recorded without the response if the cluster
// does not accept it.
func TestResponseTooLargeForCluster(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	var calls atomic.Int32
	gw.keeper.hook(&gw.keeper.complete, func() error {
		if calls.Add(1) == 1 {
			return onced.Problemf(onced.CodeResponseTooLarge, "too large for this node")
		}
		return nil
	})
	first := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
	if first.body != `{"charge":7}` {
		t.Fatalf("the first response is\n%v", first)
	}
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept).replayed(t, "true")
	gw.expectRuns(1)
}

// TestLostReplyToComplete verifies that a response counts as recorded if the reply was lost, even if a later
// call is refused.
func TestLostReplyToComplete(t *testing.T) {
	for _, second := range []onced.Code{onced.CodeUnavailable, onced.CodeStaleToken} {
		up := startUpstream(t, respondWith(created))
		k := &lostReplyKeeper{hookedKeeper: newHookedKeeper(), code: second}
		gw := startGateway(t, up, Deps{Keeper: k}, Route{Match: "POST /charge"})
		first := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
		again := gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
		if first.header.Get("Idempotency-Expires") != again.header.Get("Idempotency-Expires") {
			t.Fatalf("the end of retention differs:\n%v\n%v", first, again)
		}
		gw.expectRuns(1)
	}
}

// lostReplyKeeper records a response, but returns an error for the first call.
type lostReplyKeeper struct {
	*hookedKeeper
	code  onced.Code
	calls atomic.Int32
}

func (k *lostReplyKeeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	rec, err := k.hookedKeeper.Complete(ctx, r)
	if k.calls.Add(1) == 1 {
		return onced.Record{}, onced.Problemf(k.code, "scripted")
	}
	return rec, err
}

// TestSameOutcomesAsMiddleware verifies that the gateway without options and the Go middleware draw the same
// conclusions from a status.
func TestSameOutcomesAsMiddleware(t *testing.T) {
	s, err := routes.Compile(Config{Upstream: "http://h", Tenant: "single", Routes: []Route{{Match: "POST /charge"}}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	for status := 200; status <= 599; status++ {
		want := protect.StatusOutcome(status)
		if got, _ := s.Policies[0].Outcome(status, nil); got != want {
			t.Errorf("status %d means %d to the gateway and %d to the middleware", status, got, want)
		}
	}
}

// TestReportedOutcome verifies that Onced-Outcome overrides the status (docs/gateway.md#outcomes).
func TestReportedOutcome(t *testing.T) {
	const executed, not, unknown = "Onced-Outcome: executed\r\n", "Onced-Outcome: not-executed\r\n", "Onced-Outcome: unknown\r\n"
	for _, tc := range []struct {
		contract string
		status   int
		lines    string
		second   int // status of the duplicate
		code     onced.Code
		runs     int
	}{
		{"", 503, not, 503, "", 2},
		{"", 500, not, 500, "", 2},
		{"", 408, not, 408, "", 2},
		{"", 201, not, 201, "", 2},
		{"", 500, executed, 500, "", 1},
		{"", 429, executed, 429, "", 1},
		{"", 201, unknown, 409, onced.CodeOutcomeUnknown, 1},
		{"", 429, unknown, 409, onced.CodeOutcomeUnknown, 1},
		{"", 503, not + not, 409, onced.CodeOutcomeUnknown, 1},
		{"", 503, not + executed, 409, onced.CodeOutcomeUnknown, 1},
		{"", 429, "Onced-Outcome: failed\r\n", 409, onced.CodeOutcomeUnknown, 1},
		{"", 429, "Onced-Outcome:\r\n", 409, onced.CodeOutcomeUnknown, 1},
		{"realtime", 500, executed, 409, onced.CodeResponseNotKept, 1},
	} {
		t.Run(fmt.Sprint(tc.contract, tc.status, tc.lines), func(t *testing.T) {
			up := startUpstream(t, respondWith(fmt.Sprintf("HTTP/1.1 %d Whatever\r\n%sContent-Length: 2\r\n\r\nno", tc.status, tc.lines)))
			gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Contract: tc.contract})
			status := tc.status
			if tc.code == onced.CodeOutcomeUnknown && status < 500 { // clients would take the status for the final result
				status = 504
			}
			first := gw.send(charge("k", "x")).expect(t, status, "")
			second := gw.send(charge("k", "x")).expect(t, tc.second, tc.code)
			gw.expectRuns(tc.runs)
			if strings.Contains(first.head+second.head, "Onced-Outcome") {
				t.Fatal("the client receives Onced-Outcome")
			}
		})
	}
}

// TestOutcomeHeaderIsRemoved verifies that neither a client nor another service can set Onced-Outcome.
func TestOutcomeHeaderIsRemoved(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nOnced-Outcome: executed\r\nContent-Length: 2\r\n\r\nok"))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for _, request := range []string{charge("k", "x", "Onced-Outcome: not-executed", "Onced_Outcome: not-executed"), post("/open", "", "x", "Onced-Outcome: not-executed")} {
		if r := gw.send(request).expect(t, 200, ""); r.header.Get("Onced-Outcome") != "" {
			t.Fatalf("the client receives it:\n%v", r)
		}
		if got := up.request(up.runs()); strings.Contains(strings.ToLower(got), "outcome") {
			t.Fatalf("the upstream receives it:\n%s", got)
		}
	}
}

// TestWarnings verifies that the log mentions responses that need an operator's attention.
func TestWarnings(t *testing.T) {
	for name, tc := range map[string]struct{ says, line string }{
		"unknown outcome":     {"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n", "the outcome of the operation is unknown"},
		"misspelled outcome":  {"HTTP/1.1 201 OK\r\nOnced-Outcome: Not-Executed\r\nContent-Length: 0\r\n\r\n", "Onced-Outcome: Not-Executed"},
		"redirect to nowhere": {"HTTP/1.1 308 Moved\r\nLocation: /v2/charge\r\nContent-Length: 0\r\n\r\n", "to a path that no route protects"},
	} {
		t.Run(name, func(t *testing.T) {
			log := newLogBuffer()
			gw := startGateway(t, startUpstream(t, respondWith(tc.says)), Deps{Logger: slog.New(slog.NewTextHandler(log, nil))}, Route{Match: "POST /charge"})
			gw.send(charge("k", "x"))
			if log.count(tc.line) != 1 {
				t.Fatalf("the log does not have one line with %q:\n%s", tc.line, log)
			}
		})
	}
}

// TestResponseWithoutLength verifies that a response that ends when its connection closes is replayed only if
// it is certainly complete, because the upstream may have crashed.
func TestResponseWithoutLength(t *testing.T) {
	const json, text = "Content-Type: application/json\r\n", "Content-Type: text/plain\r\n"
	packed := encode(t, `{"charge":7}`, "gzip")
	for name, tc := range map[string]struct {
		head, body string
		kept       bool
	}{
		"complete JSON":            {json, `{"charge":7}`, true},
		"complete JSON, new line":  {json, "{\"charge\":7}\r\n", true},
		"truncated JSON":           {json, `{"charge":7`, false},
		"JSON number":              {json, `12`, false}, // the start of 123
		"JSON number and new line": {json, "12\n", true},
		"no JSON":                  {json, ``, false},
		"compressed JSON":          {json + "Content-Encoding: gzip\r\n", packed, true},
		"truncated compressed":     {json + "Content-Encoding: gzip\r\n", packed[:len(packed)-9], false},
		"text":                     {text, "done", false},
		"JSON without a type":      {"", `{"charge":7}`, true},
		"text without a type":      {"", `charged`, false},
		"nothing announced":        {"Location: /charges/7\r\n", "", true},
		"chunked text":             {text + "Transfer-Encoding: chunked\r\n", "4\r\ndone\r\n0\r\n\r\n", true},
	} {
		for _, proto := range []string{"HTTP/1.0", "HTTP/1.1"} {
			if proto == "HTTP/1.0" && strings.Contains(tc.head, "chunked") {
				continue
			}
			for _, reuse := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/reuse=%t", name, proto, reuse), func(t *testing.T) {
					up := startUpstream(t, respondWith(proto+" 201 Created\r\n"+tc.head+"\r\n"+tc.body))
					gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", ReuseConnections: reuse})
					first := gw.send(charge("k", "x", "Accept-Encoding: gzip")).expect(t, 201, "").replayed(t, "false")
					if !strings.Contains(tc.head, "chunked") && first.body != tc.body {
						t.Fatalf("the first client received %q", first.body)
					}
					gw.expectSecond(tc.kept, first)
				})
			}
		}
	}
	for _, status := range []string{"204 No Content", "304 Not Modified"} {
		gw := startGateway(t, startUpstream(t, respondWith("HTTP/1.1 "+status+"\r\n\r\n")), Deps{}, Route{Match: "POST /charge"})
		gw.expectSecond(true, gw.send(charge("k", "x")))
	}
}

// expectSecond repeats the request for key k. The duplicate gets the first response if it is kept, and
// otherwise learns the status.
func (gw *testGateway) expectSecond(kept bool, first reply) {
	gw.t.Helper()
	again := gw.send(charge("k", "x", "Accept-Encoding: gzip"))
	gw.expectRuns(1)
	if kept {
		if again.replayed(gw.t, "true"); again.status != first.status || again.body != first.body {
			gw.t.Fatalf("the duplicate received\n%v", again)
		}
		return
	}
	again.expect(gw.t, 409, onced.CodeResponseNotKept)
	if !strings.Contains(again.body, fmt.Sprintf(`"original_status":%d`, first.status)) {
		gw.t.Fatalf("the duplicate received\n%v", again)
	}
}

// TestResponseWithoutLengthOverTLS verifies that close_notify marks the end of a response.
func TestResponseWithoutLengthOverTLS(t *testing.T) {
	certs := newCertificate(t, 1)
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		for _, closed := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s/closed=%t", tls.VersionName(version), closed), func(t *testing.T) {
				up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
					io.WriteString(c, "HTTP/1.1 201 Created\r\nContent-Type: text/plain\r\n\r\ndone")
					if !closed {
						c.(*tls.Conn).NetConn().Close()
					}
					return false
				})
				config := certs.server.Clone()
				config.NextProtos, config.MaxVersion = nil, version
				up.setWrapConn(func(c net.Conn) net.Conn { return tls.Server(c, config) })
				gw := startGatewayWith(t, up, Config{
					Upstream: "https://" + up.ln.Addr().String(), UpstreamCA: certs.cert, Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}},
				}, Deps{})
				gw.expectSecond(closed, gw.send(charge("k", "x")).expect(t, 201, ""))
			})
		}
	}
}

// TestLargeResponseWithoutLength verifies that the blob store has only responses that are certainly complete.
func TestLargeResponseWithoutLength(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 201 Created\r\nContent-Type: application/pdf\r\n\r\n"+randomBody(8<<10)))
	gw, dir := startBlobGateway(t, up, nil, "")
	gw.expectSecond(false, gw.send(charge("k", "x")).expect(t, 201, ""))
	if blobs := blobFiles(t, dir); len(blobs) > 0 {
		t.Fatalf("the blob store has %q", blobs)
	}
}

// TestAsyncResponseWithoutLength verifies the same for a client that fetches its response later.
func TestAsyncResponseWithoutLength(t *testing.T) {
	for _, status := range []string{"201 Created", "429 Too Many Requests"} {
		up := startUpstream(t, respondWith("HTTP/1.1 "+status+"\r\nContent-Type: text/plain\r\n\r\ndone"))
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
		location := gw.send(charge("k", "x", "Prefer: respond-async")).expect(t, 202, "").header.Get("Location")
		gw.send("GET "+location+"?wait=10s HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\n\r\n").expect(t, 409, onced.CodeResponseNotKept)
	}
}

// TestProbeResponseWithoutLength verifies that a lookup shows that the operation happened even if its
// response may be truncated.
func TestProbeResponseWithoutLength(t *testing.T) {
	for body, kept := range map[string]bool{`{"charge":7}`: true, `{"charge":`: false} {
		l := startPaymentService(t)
		gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		l.setLookUp("HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nOnced-Original-Status: 201\r\n\r\n" + body)
		for range 2 {
			if r := gw.send(charge("k", "x")).replayed(t, "true"); kept {
				r.expect(t, 201, "")
			} else {
				r.expect(t, 409, onced.CodeResponseNotKept)
			}
		}
		l.expect(1, 1)
	}
}

// runLate runs a test on a route that listens from the second 10 to the second 30.
func runLate(t *testing.T, route Route, test func(*till)) {
	route.Timeout, route.ProbeAfter, route.Lease = "10s", "20s", "3s"
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		test(s)
		time.Sleep(time.Hour) // until the service has finished
		limits := s.g.config.Load().limiters[route.Match]
		if limits.used.Load() != 0 || limits.listeners.used.Load() != 0 || s.g.bodies.Used() != 0 {
			s.t.Error("a slot, a listener, or a body is still counted")
		}
	})
}

func (s *till) wantState(key onced.Key, want onced.State) onced.Record {
	s.t.Helper()
	synctest.Wait()
	rec, _ := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: key}})
	if rec.State != want {
		s.t.Fatalf("the key %s is %s, want %s", key, rec.State, want)
	}
	return rec
}

func TestLateResponse(t *testing.T) {
	for _, c := range []struct {
		name        string
		headers     []string
		state       onced.State
		retry, runs int
	}{
		{"a success", []string{"Takes", "29s"}, onced.StateCompleted, 201, 1},
		{"too large", []string{"Takes", "29s", "Size", "2000000"}, onced.StateCompleted, 409, 1},
		{"not executed", []string{"Takes", "29s", "Status", "429"}, onced.StateAbsent, 201, 2},
		{"an error", []string{"Takes", "29s", "Status", "500"}, onced.StateUnknown, 409, 1},
		{"too late", []string{"Takes", "31s"}, onced.StateUnknown, 409, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			runLate(t, payOnce, func(s *till) {
				if r := s.pay("k", c.headers...).want(504, `"retry":"same_key"`); r.took != 10*time.Second {
					s.t.Errorf("the client waited for %s", r.took)
				}
				time.Sleep(18 * time.Second)
				s.pay("k").want(409, "request_in_progress")
				s.pay("new").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
				if rec := s.wantState("k", onced.StateInProgress); rec.Timeout != 30*time.Second || rec.ProbeAfter != 20*time.Second {
					s.t.Errorf("the record has the times %s and %s", rec.Timeout, rec.ProbeAfter)
				}
				time.Sleep(2 * time.Second)
				s.wantState("k", c.state)
				s.pay("k").want(c.retry)
				s.want(c.runs, 0)
			})
		})
	}
}

func TestLateResponseAfter202(t *testing.T) {
	for prefer, status := range map[string]int{"respond-async": 202, "respond-async, wait=12": 504} {
		runLate(t, with(plainRoute, func(r *Route) { r.Wait = "30s" }), func(s *till) {
			s.pay("k", "Takes", "15s", "Prefer", prefer).want(status)
			s.pay("k").want(201, "receipt")
			s.want(1, 0)
		})
	}
}

func TestNoListenerWithALookup(t *testing.T) {
	for _, route := range []Route{with(plainRoute, addLookup), paysRoute()} {
		runLate(t, route, func(s *till) {
			s.pay("k", "Takes", "15s").want(504)
			if rec := s.wantState("k", onced.StateUnknown); rec.Timeout != 10*time.Second {
				s.t.Errorf("the record has the timeout %s", rec.Timeout)
			}
		})
	}
}

func TestListenersAreBoundedAndDelayNothing(t *testing.T) {
	runLate(t, with(plainRoute, func(r *Route) { r.MaxConcurrent = "1" }), func(s *till) {
		s.pay("first", "Takes", "1m").want(504, "same_key")
		s.pay("quick").want(201)
		s.pay("second", "Takes", "1m").want(504, "stop")
		s.wantState("first", onced.StateInProgress)
		s.wantState("second", onced.StateUnknown)
		began := time.Now()
		s.stop()
		if rec := s.wantState("first", onced.StateUnknown); time.Since(began) > 0 || rec.ReportedUnknownAt != onced.InstantOf(began) {
			s.t.Errorf("the shutdown took %s, and reported the key at %v", time.Since(began), rec.ReportedUnknownAt)
		}
	})
}

func TestNoListenerWithoutAConnection(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		hangs := func(ctx context.Context, _, _ string) (net.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{Dial: hangs}, Route{Match: "POST /charge", Timeout: "1s"})
		gw.send(charge("k", "x")).expect(t, 503, onced.CodeUpstreamUnavailable)
	})
}

// TestNoListenerAfterTheHeaders verifies that lookup_after does not extend the time for a body.
func TestNoListenerAfterTheHeaders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
			io.WriteString(c, created[:len(created)-1])
			return true
		})
		gw, began := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Timeout: "1s"}), time.Now()
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		if took := time.Since(began); took != time.Second {
			t.Errorf("the client waited for %s", took)
		}
	})
}

func TestWarningOfAShortTimeLimit(t *testing.T) {
	for times, want := range map[[2]Duration]int{{"2s", ""}: 1, {"2s", "2s"}: 0, {"", ""}: 0} {
		route := with(plainRoute, addLookup)
		route.Timeout, route.ProbeAfter = times[0], times[1]
		runTill(t, Config{Routes: []Route{route}}, func(s *till) {
			if got := s.log.count("as short as the timeout"); got != want {
				s.t.Errorf("%q: got %d warnings, want %d", times, got, want)
			}
		})
	}
}
