package gateway

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced"
)

func webhookRoute(onUnknown string, release ...string) Route {
	return Route{Match: "POST /charge", Contract: "webhook", OnUnknown: onUnknown, Release: release, MaxResponse: "64"}
}

// failsOnce returns a script that sends a response to the first request, and created to all others.
func failsOnce(first string) func(int, *http.Request, net.Conn) bool {
	return func(n int, r *http.Request, c net.Conn) bool {
		if n == 1 {
			return respondWith(first)(n, r, c)
		}
		return respondWith(created)(n, r, c)
	}
}

// TestWebhookOutcomes delivers an event twice, with each kind of body, because the gateway streams some of them.
func TestWebhookOutcomes(t *testing.T) {
	bodies := map[string]string{
		"small":  "Content-Length: 2\r\n\r\nno",
		"large":  "Content-Length: 100\r\n\r\n" + strings.Repeat("x", 100),
		"stream": "Content-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n9\r\ndata: 1\n\n\r\n0\r\n\r\n",
	}
	for _, tc := range []struct {
		status  int
		outcome string // in Onced-Outcome
		release []string
		want    int         // the status of the first delivery
		state   onced.State // after it, with on_unknown: hold
	}{
		{status: 200, want: 200, state: onced.StateCompleted},
		{status: 500, outcome: "executed", want: 200, state: onced.StateCompleted},
		{status: 303, outcome: "executed", want: 200, state: onced.StateCompleted},
		{status: 302, want: 503, state: onced.StateUnknown},
		{status: 307, want: 503, state: onced.StateUnknown},
		{status: 400, want: 503, state: onced.StateUnknown},
		{status: 404, want: 503, state: onced.StateUnknown},
		{status: 500, want: 500, state: onced.StateUnknown},
		{status: 200, outcome: "unknown", want: 503, state: onced.StateUnknown},
		{status: 401, want: 401},
		{status: 429, want: 503},
		{status: 400, outcome: "not-executed", want: 400},
		{status: 200, outcome: "not-executed", want: 503},
		{status: 302, release: []string{"302"}, want: 503},
		{status: 307, release: []string{"3xx"}, want: 503},
		{status: 404, release: []string{"4xx"}, want: 404},
	} {
		for kind, body := range bodies {
			t.Run(fmt.Sprint(tc.status, tc.outcome, tc.release, kind), func(t *testing.T) {
				head := fmt.Sprintf("HTTP/1.1 %d X\r\nLocation: /login\r\n", tc.status)
				if tc.outcome != "" {
					head += "Onced-Outcome: " + tc.outcome + "\r\n"
				}
				gw := startGateway(t, startUpstream(t, failsOnce(head+body)), Deps{}, webhookRoute("hold", tc.release...))
				first := gw.send(charge("k", "x")).expect(t, tc.want, "")
				if tc.want == 503 && first.header.Get("Retry-After") == "" {
					t.Errorf("no Retry-After in\n%v", first)
				}
				if got := gw.record("k").State; got != tc.state {
					t.Fatalf("the key is %s, want %s", got, tc.state)
				}
				switch second := gw.send(charge("k", "x")); tc.state {
				case onced.StateCompleted:
					second.expect(t, 200, "").replayed(t, "true")
					gw.expectRuns(1)
				case onced.StateUnknown:
					second.expect(t, 503, onced.CodeOutcomeUnknown)
					gw.expectRuns(1)
				default:
					second.expect(t, 201, "")
					gw.expectRuns(2)
				}
			})
		}
	}
}

func TestWebhookIgnoresRespondAsync(t *testing.T) {
	received, end := make(chan struct{}), make(chan struct{})
	gw := startGateway(t, startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		close(received)
		<-end
		io.WriteString(c, "HTTP/1.1 500 X\r\nContent-Length: 0\r\n\r\n")
		return false
	}), Deps{}, webhookRoute("retry"))
	first := gw.dial(charge("k", "x", async))
	<-received
	second := gw.send(charge("k", "x", async))
	close(end)
	second.expect(t, 503, onced.CodeRequestInProgress)
	gw.read(first).expect(t, 500, "")
}

// TestWebhookWithOlderRecords adds the contract to a route that has stored other statuses.
func TestWebhookWithOlderRecords(t *testing.T) {
	for stored, want := range map[int]int{200: 200, 302: 503, 400: 503} {
		up, log := startUpstream(t, failsOnce(fmt.Sprintf("HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", stored))), newLogBuffer()
		before := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
		before.send(charge("k", "x")).expect(t, stored, "")
		gw := startGateway(t, up, Deps{Keeper: before.keeper, Logger: slog.New(slog.NewTextHandler(log, nil))}, webhookRoute("retry"))
		gw.send(charge("k", "x")).expect(t, want, "")
		gw.expectRuns(1)
		if warned := log.count("onced keys forget") == 1; warned != (want == 503) {
			t.Errorf("after a stored %d, the log is\n%s", stored, log)
		}
	}
}

func TestWebhookLookupWithOriginalStatus(t *testing.T) {
	route := webhookRoute("probe")
	route.Probe = "GET /events/{key}"
	gw := startGateway(t, startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		switch r.URL.Path {
		case "/charge":
		case "/events/k":
			io.WriteString(c, "HTTP/1.1 200 OK\r\nOnced-Original-Status: 303\r\nContent-Length: 0\r\n\r\n")
		default:
			io.WriteString(c, "HTTP/1.1 404 X\r\nContent-Length: 0\r\n\r\n")
		}
		return false
	}), Deps{}, route)
	gw.send(charge("k", "x")).expect(t, 503, onced.CodeOutcomeUnknown)
	gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "true")
}
