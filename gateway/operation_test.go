package gateway

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/lab/testenv"
)

func TestForwardAndReplay(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	request := charge("k1", `{"amount":5}`, "Content-Type: application/json", "Onced-Token: 99", "onced_attempt: 7",
		"Connection: X-Private, Idempotency-Key, X-Account", "X-Private: 1", "X-Forwarded-For: 10.0.0.9", "TE: trailers", "Expect: 100-continue", "X-Request-Id: r-1")
	c := gw.dial(request)
	first := gw.read(c)
	first.expect(t, 201, "").replayed(t, "false")
	want := "POST /charge HTTP/1.1\r\nHost: pay.example\r\nContent-Length: 12\r\nContent-Type: application/json\r\n" +
		"Idempotency-Key: k1\r\nOnced-Attempt: 1\r\nOnced-Token: 1\r\nX-Account: acme\r\nX-Forwarded-For: 10.0.0.9, 127.0.0.1\r\n" +
		"X-Forwarded-Host: pay.example\r\nX-Forwarded-Proto: http\r\nX-Request-Id: r-1\r\n\r\n{\"amount\":5}"
	if diff := cmp.Diff(want, up.request(1)); diff != "" {
		t.Fatal(diff)
	}
	second := gw.send(charge("k1", "{ \"amount\": 5 }", "Content-Type: application/json")).expect(t, 201, "").replayed(t, "true")
	if second.body != first.body {
		t.Fatalf("the replay is %q, want %q", second.body, first.body)
	}
	drop := func(h http.Header) http.Header {
		h = h.Clone()
		h.Del("Idempotency-Replayed")
		h.Del("Date")
		h.Del("X-Request-Id")
		return h
	}
	if diff := cmp.Diff(drop(first.header), drop(second.header)); diff != "" {
		t.Fatal(diff)
	}
	if got := second.header["Link"]; len(got) != 2 || got[0] != "<a>; rel=x" {
		t.Fatalf("the Link lines are %q", got)
	}
	if _, err := time.Parse("2006-01-02T15:04:05.000Z", second.header.Get("Idempotency-Expires")); err != nil {
		t.Fatal(err)
	}
	gw.expectRuns(1)
}

func TestDuplicateWhileRunning(t *testing.T) {
	started, finish := make(chan struct{}), make(chan struct{})
	up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		close(started)
		<-finish
		io.WriteString(c, created)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	c := gw.dial(charge("k", "one"))
	<-started
	running := gw.send(charge("k", "one")).expect(t, 409, onced.CodeRequestInProgress)
	if running.header.Get("Retry-After") == "" || !strings.Contains(running.body, `"retry":"same_key"`) {
		t.Fatalf("the error has no advice:\n%v", running)
	}
	gw.send(charge("k", "two")).expect(t, 409, onced.CodeConflict)
	close(finish)
	gw.read(c).expect(t, 201, "").replayed(t, "false")
	gw.send(charge("k", "two")).expect(t, 409, onced.CodeConflict)
	gw.send(charge("k", "one")).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(1)
}

func TestWait(t *testing.T) {
	started, finish := make(chan struct{}), make(chan struct{})
	up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		close(started)
		<-finish
		io.WriteString(c, created)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Wait: "10s"})
	c := gw.dial(charge("k", ""))
	<-started
	waiting := gw.dial(charge("k", ""))
	close(finish)
	gw.read(waiting).expect(t, 201, "").replayed(t, "true")
	gw.read(c).expect(t, 201, "").replayed(t, "false")
	gw.expectRuns(1)
}

func TestFailClosed(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	gw.keeper.SetDown("no majority")
	r := gw.send(charge("k", "x")).expect(t, 503, onced.CodeUnavailable)
	if r.header.Get("Retry-After") == "" {
		t.Fatalf("no Retry-After in\n%v", r)
	}
	gw.keeper.SetDown("")
	gw.keeper.hook(&gw.keeper.reserve, func() error { return fmt.Errorf("scripted") })
	gw.send(charge("k", "x")).expect(t, 503, onced.CodeUnavailable)
	gw.expectRuns(0)
}

func TestHoldAfterExpiredLease(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, respondWith(created))
		gw := startGateway(t, up, Deps{RequestTimeout: time.Second}, Route{Match: "POST /charge"})
		gw.keeper.hook(&gw.keeper.complete, unavailable)
		first := gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown).replayed(t, "false")
		if !strings.Contains(first.body, `"retry":"same_key"`) {
			t.Fatalf("the error has no advice:\n%v", first)
		}
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress)
		gw.keeper.clockAhead.Store(31_000)
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
		// The gateway continues to record the response in the background.
		gw.keeper.hook(&gw.keeper.complete, nil)
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := gw.g.Drain(ctx); err != nil {
			t.Fatal(err)
		}
		if rec := gw.record("k"); rec.State != onced.StateCompleted || rec.Response.Status != 201 {
			t.Fatalf("the record is %+v", rec)
		}
		gw.send(charge("k", "x")).expect(t, 503, onced.CodeUnavailable) // draining
		gw.expectRuns(1)
	})
}

func TestClientDisconnects(t *testing.T) {
	started, finish := make(chan struct{}), make(chan struct{})
	up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		close(started)
		<-finish
		io.WriteString(c, created)
		return false
	})
	events := make(chan Event, 10)
	gw := startGateway(t, up, Deps{Observe: func(e Event) { events <- e }}, Route{Match: "POST /charge"})
	gw.contexts = make(chan context.Context, 10)
	c := gw.dial(charge("k", "x"))
	<-started
	c.Close()
	<-(<-gw.contexts).Done() // the server has noticed
	close(finish)
	if e := <-events; e.Outcome != Executed || e.Route != "POST /charge" {
		t.Fatalf("the event is %+v", e)
	}
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(1)
}

func TestClientDisconnectsBeforeReserve(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	events := make(chan Event, 10)
	gw := startGateway(t, up, Deps{Observe: func(e Event) { events <- e }}, Route{Match: "POST /charge"})
	gw.contexts = make(chan context.Context, 10)
	reserving, proceed := make(chan struct{}), make(chan struct{})
	gw.keeper.hook(&gw.keeper.reserve, func() error { close(reserving); <-proceed; return nil })
	c := gw.dial(charge("k", "x"))
	<-reserving
	c.Close()
	<-(<-gw.contexts).Done()
	close(proceed)
	if e := <-events; e.Outcome != Executed {
		t.Fatalf("the event is %+v", e)
	}
	gw.expectRuns(1)
}

func TestDrainGivesUp(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, respondWith(created))
		gw := startGateway(t, up, Deps{RequestTimeout: time.Second}, Route{Match: "POST /charge"})
		gw.keeper.hook(&gw.keeper.complete, unavailable)
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		short, cancel := context.WithTimeout(context.Background(), 30*time.Millisecond)
		defer cancel()
		if err := gw.g.Drain(short); err == nil || !strings.Contains(err.Error(), "still running") {
			t.Fatalf("got %v", err)
		}
		long, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := gw.g.Drain(long); err != nil {
			t.Fatal(err)
		}
		if rec := gw.record("k"); rec.State != onced.StateInProgress {
			t.Fatalf("the record is %+v", rec)
		}
	})
}

func TestLeaseIsRenewed(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		renewed := make(chan struct{}, 100)
		up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
			for range 4 {
				<-renewed
			}
			io.WriteString(c, created)
			return false
		})
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Lease: "1s"})
		gw.keeper.hook(&gw.keeper.renew, func() error { renewed <- struct{}{}; return nil })
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
		gw.expectRuns(1)
	})
}

// TestSlowAttemptIsTakenOver verifies that the client of a slow attempt receives the response of the attempt
// that took over.
func TestSlowAttemptIsTakenOver(t *testing.T) {
	started, finish := make(chan struct{}), make(chan struct{})
	up := startUpstream(t, func(n int, r *http.Request, c net.Conn) bool {
		if n == 1 {
			close(started)
			<-finish
		}
		body := "attempt " + r.Header.Get("Onced-Attempt") + " token " + r.Header.Get("Onced-Token")
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", OnUnknown: "retry"})
	gw.keeper.hook(&gw.keeper.renew, unavailable)
	c := gw.dial(charge("k", "x"))
	<-started
	gw.keeper.clockAhead.Store(31_000)
	second := gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "false")
	if second.body != "attempt 2 token 2" {
		t.Fatalf("the response of the second attempt is %q", second.body)
	}
	close(finish)
	if first := gw.read(c).expect(t, 200, "").replayed(t, "true"); first.body != second.body {
		t.Fatalf("the first client received %q, but the stored response is %q", first.body, second.body)
	}
	gw.expectRuns(2)
}

// TestResponseOfAnotherRequest verifies that a client never receives the response of another request, even if
// an operator has deleted the record and the key was used again.
func TestResponseOfAnotherRequest(t *testing.T) {
	started, finish := make(chan struct{}), make(chan struct{})
	up := startUpstream(t, func(n int, _ *http.Request, c net.Conn) bool {
		if n == 1 {
			close(started)
			<-finish
		}
		io.WriteString(c, created)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	c := gw.dial(charge("k", "one"))
	<-started
	if err := gw.keeper.Forget(t.Context(), onced.ForgetRequest{ID: onced.ID{Tenant: "acme", Key: "k"}, Force: true}); err != nil {
		t.Fatal(err)
	}
	gw.send(charge("k", "two")).expect(t, 201, "").replayed(t, "false")
	close(finish)
	gw.read(c).expect(t, 504, onced.CodeOutcomeUnknown)
	gw.expectRuns(2)
}

// TestLateReservation verifies that a reservation that arrives after its lease is confirmed before anything
// is sent.
func TestLateReservation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		up := startUpstream(t, respondWith(created))
		gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Lease: "1s"})
		gw.keeper.hook(&gw.keeper.reserve, func() error { time.Sleep(1200 * time.Millisecond); return nil })
		gw.keeper.hook(&gw.keeper.renew, func() error { return onced.Problemf(onced.CodeStaleToken, "taken over") })
		gw.send(charge("k", "x")).expect(t, 503, onced.CodeUnavailable)
		gw.expectRuns(0)
		if rec := gw.record("k"); rec.State != onced.StateAbsent {
			t.Fatalf("the record is %+v, want none", rec)
		}
		gw.keeper.hook(&gw.keeper.renew, nil)
		gw.send(charge("k", "x")).expect(t, 201, "")
	})
}

// TestLostReservation verifies that an attempt that was taken over stops renewing its lease, changes nothing,
// and returns the response of the other attempt.
func TestLostReservation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		gate := newGatedUpstream(t)
		k := newHookedKeeper()
		slow := startGateway(t, startUpstream(t, gate.script), Deps{Keeper: k}, Route{Match: "POST /charge", Lease: "3s", OnUnknown: "retry"})
		log := newLogBuffer()
		slow.g.Logger = slog.New(slog.NewTextHandler(log, nil))
		lost := make(chan struct{})
		k.hook(&k.renew, unavailable)
		c := slow.dial(charge("k", "x"))
		<-gate.started
		k.clockAhead.Store(10_000)
		other := startGateway(t, startUpstream(t, respondWith(created)), Deps{Keeper: k}, Route{Match: "POST /charge", OnUnknown: "retry"})
		other.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
		var renewals atomic.Int32
		k.hook(&k.renew, func() error {
			if renewals.Add(1) == 1 {
				close(lost)
			}
			return nil
		})
		<-lost
		log.await("the reservation was lost while its operation runs")
		before := renewals.Load()
		gate.responses <- "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nold"
		if r := slow.read(c).expect(t, 201, "").replayed(t, "true"); r.body != `{"charge":7}` {
			t.Fatalf("got\n%v", r)
		}
		if renewals.Load() != before || before != 1 {
			t.Fatalf("the gateway sent %d renewals for the lost reservation, want 1", renewals.Load())
		}
		if rec := k.recordOf("k"); rec.Attempt != 2 || rec.Response.Status != 201 {
			t.Fatalf("the record is %+v", rec)
		}
	})
}

func (h *hookedKeeper) recordOf(key onced.Key) onced.Record {
	rec, _ := h.Keeper.Get(context.Background(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: key}})
	return rec
}

// TestLostReservationIsNotReleased verifies that an attempt that could not reach the upstream does not
// release the key of the attempt that took over.
func TestLostReservationIsNotReleased(t *testing.T) {
	for _, state := range []onced.State{onced.StateInProgress, onced.StateUnknown} {
		t.Run(state.String(), func(t *testing.T) {
			id := onced.ID{Tenant: "acme", Key: "k"}
			k := newHookedKeeper()
			dial := func(context.Context, string, string) (net.Conn, error) {
				rec := k.recordOf("k")
				k.clockAhead.Store(31_000)
				if _, err := k.Keeper.Reserve(context.Background(), onced.ReserveRequest{ID: id, Fingerprint: rec.Fingerprint, Takeover: rec.Token}); err != nil {
					return nil, err
				}
				if state == onced.StateUnknown {
					if _, err := k.Keeper.Complete(context.Background(), onced.CompleteRequest{ID: id, Token: rec.Token + 1, Unknown: true}); err != nil {
						return nil, err
					}
				}
				return nil, fmt.Errorf("connection refused")
			}
			gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{Keeper: k, Dial: dial}, Route{Match: "POST /charge"})
			code := onced.CodeRequestInProgress
			if state == onced.StateUnknown {
				code = onced.CodeOutcomeUnknown
			}
			gw.send(charge("k", "x")).expect(t, 409, code)
			if rec := gw.record("k"); rec.Attempt != 2 || rec.State != state {
				t.Fatalf("the record is %+v", rec)
			}
			gw.expectRuns(0)
		})
	}
}

// TestFailingRenewals verifies that failing renewals are logged, and repeated until one succeeds.
func TestFailingRenewals(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		gate := newGatedUpstream(t)
		gw := startGateway(t, startUpstream(t, gate.script), Deps{}, Route{Match: "POST /charge", Lease: "1s"})
		log := newLogBuffer()
		gw.g.Logger = slog.New(slog.NewTextHandler(log, nil))
		gw.keeper.hook(&gw.keeper.renew, unavailable)
		c := gw.dial(charge("k", "x"))
		<-gate.started
		log.await("renewing the lease failed; trying again")
		log.await("the lease is about to end and cannot be renewed")
		for gw.record("k").State != onced.StateUnknown {
			time.Sleep(time.Millisecond)
		}
		gw.keeper.hook(&gw.keeper.renew, nil)
		for gw.record("k").State != onced.StateInProgress { // a late renewal revives it
			time.Sleep(time.Millisecond)
		}
		gate.responses <- created
		gw.read(c).expect(t, 201, "").replayed(t, "false")
		if n := log.count("the lease is about to end and cannot be renewed"); n != 1 {
			t.Fatalf("the line occurs %d times, want 1", n)
		}
	})
}

func TestDrainRecordsOutcome(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{RequestTimeout: time.Second}, Route{Match: "POST /charge"})
		refused := make(chan struct{}, 100)
		gw.keeper.hook(&gw.keeper.complete, func() error { refused <- struct{}{}; return unavailable() })
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		end := make(chan error, 1)
		go func() { end <- gw.g.Drain(context.Background()) }()
		for gw.g.closing.Err() == nil {
			<-refused
		}
		<-refused // once more after the shutdown started
		gw.keeper.hook(&gw.keeper.complete, nil)
		if err := <-end; err != nil {
			t.Fatal(err)
		}
		if rec := gw.record("k"); rec.State != onced.StateCompleted || rec.Response.Status != 201 {
			t.Fatalf("the record is %+v", rec)
		}
		gw.expectRuns(1)
	})
}

// TestTenantLimitsAllowCompletion verifies that a tenant that exceeds its rate and its quota can still finish
// its operations, whatever their outcome.
func TestTenantLimitsAllowCompletion(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		started, proceed := make(chan struct{}, 10), make(chan struct{})
		ends := map[string]string{"done": created, "freed": "HTTP/1.1 425 No\r\nContent-Length: 2\r\n\r\nno", "unknown": failed}
		up := startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
			started <- struct{}{}
			<-proceed
			io.WriteString(c, ends[r.Header.Get("Idempotency-Key")])
			return false
		})
		k := newHookedKeeper()
		bounded := intake.LimitedKeeper(k, intake.LimitsConfig{Rate: 0.0001, Burst: 4, MaxKeys: 3})
		route := probing
		route.Lease = "2s"
		gw := startGateway(t, up, Deps{Keeper: bounded, Internal: k}, route)
		renewed := make(chan struct{}, 9)
		k.hook(&k.renew, func() error {
			select {
			case renewed <- struct{}{}:
			default:
			}
			return nil
		})
		location := map[string]string{}
		for key := range ends {
			location[key] = gw.send(charge(key, "x", async)).accepted(t)
			<-started
		}
		gw.send(charge("one-more", "x")).expect(t, 429, onced.CodeQuotaExceeded)
		gw.send(charge("too-fast", "x")).expect(t, 429, onced.CodeRateLimited)
		for range 9 {
			<-renewed
		}
		close(proceed)
		gw.fetch(location["done"]+"?wait=20s", "acme").expect(t, 201, "")
		gw.fetch(location["freed"]+"?wait=20s", "acme").expect(t, 425, "").replayed(t, "true")
		gw.fetch(location["unknown"]+"?wait=20s", "acme").expect(t, 409, onced.CodeOutcomeUnknown)
		if k.recordOf("unknown").ReportedUnknownAt == 0 {
			t.Fatal("the record does not say when its outcome was reported as unknown")
		}
		gw.expectRuns(3)
	})
}

func TestConcurrentDuplicates(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	const keys, copies = 4, 25
	var wg sync.WaitGroup
	for i := range keys * copies {
		wg.Add(1)
		go func() {
			defer wg.Done()
			r := gw.send(charge(fmt.Sprint("k", i%keys), "x", "Connection: close"))
			if r.status != 201 && (r.status != 409 || !r.hasCode(onced.CodeRequestInProgress)) {
				t.Errorf("got\n%v", r)
			}
		}()
	}
	wg.Wait()
	gw.expectRuns(keys)
}

// TestLeaseEndsWhileConnecting verifies that the gateway does not send a request if another attempt takes
// over while it connects to the upstream.
func TestLeaseEndsWhileConnecting(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		for _, reuse := range []bool{false, true} {
			k := newHookedKeeper()
			up := startUpstream(t, respondWith(created))
			taken := false
			dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
				k.hook(&k.renew, unavailable)
				time.Sleep(1200 * time.Millisecond) // longer than the lease
				rec := k.recordOf("k")
				k.clockAhead.Store(10_000)
				_, err := k.Keeper.Reserve(ctx, onced.ReserveRequest{ID: rec.ID, Fingerprint: rec.Fingerprint})
				taken = err == nil
				k.hook(&k.renew, nil)
				return connect(ctx, up.ln)
			}
			gw := startGateway(t, up, Deps{Keeper: k, Dial: dial}, Route{Match: "POST /charge", OnUnknown: "retry", Lease: "1s", ReuseConnections: reuse})
			gw.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress)
			if !taken {
				t.Fatal("no other attempt took over")
			}
			gw.expectRuns(0)
		}
	})
}

func TestKeys(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"}, Route{Match: "POST /strict", KeyPattern: "[0-9a-f]{4}|x"})
	request := func(path string, lines ...string) string {
		return "POST " + path + " HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\n" + strings.Join(append(lines, "Content-Length: 0"), "\r\n") + "\r\n\r\n"
	}
	for _, lines := range [][]string{
		{"Idempotency-Key: a", "Idempotency-Key: a"}, {"Idempotency-Key: a", "idempotency-key: b"}, {"Idempotency-Key: a, b"},
		{`Idempotency-Key: "abc`}, {`Idempotency-Key: "a\b"`}, {`Idempotency-Key: "a";p=1`}, {"Idempotency-Key:"},
		{"Idempotency-Key: " + strings.Repeat("x", 192)}, {"Idempotency-Key: a b"},
	} {
		gw.send(request("/charge", lines...)).expect(t, 400, onced.CodeKeyInvalid)
	}
	gw.send(request("/charge")).expect(t, 400, onced.CodeKeyRequired)
	gw.send(request("/charge", "Idempotency_Key: a")).expect(t, 400, onced.CodeKeyRequired)
	for _, key := range []string{"abcde", "xx", "ABCD", "abcd\tx"} {
		gw.send(request("/strict", "Idempotency-Key: "+key)).expect(t, 400, onced.CodeKeyInvalid)
	}
	gw.expectRuns(0)
	gw.send(request("/charge", `idempotency-KEY: "abc"`)).expect(t, 201, "").replayed(t, "false")
	gw.send(request("/charge", "Idempotency-Key: abc")).expect(t, 201, "").replayed(t, "true")
	gw.send(request("/charge", "Idempotency-Key: Abc")).expect(t, 201, "").replayed(t, "false")
	gw.send(request("/charge", "Idempotency-Key: "+strings.Repeat("x", 191))).expect(t, 201, "")
	gw.send(request("/strict", "Idempotency-Key: beef")).expect(t, 201, "")
	gw.send(request("/charge", `Idempotency-Key: "a\"b"`)).expect(t, 201, "").replayed(t, "false")
	gw.send(request("/charge", `Idempotency-Key: a"b`)).expect(t, 201, "").replayed(t, "true")
	gw.expectRuns(5)
	for i, forged := range []string{"X_Account: evil", "x_account: evil\r\nX-account_: x"} {
		gw.send(request("/charge", fmt.Sprintf("Idempotency-Key: forged-%d", i), forged)).expect(t, 201, "")
		if got := up.request(up.runs()); strings.Contains(got, "evil") || !strings.Contains(got, "X-Account: acme\r\n") {
			t.Errorf("the upstream received another account: %q", got)
		}
	}
}

func TestAccounts(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	request := func(lines ...string) string {
		return "POST /charge HTTP/1.1\r\nHost: h\r\nIdempotency-Key: k\r\n" + strings.Join(append(lines, "Content-Length: 0"), "\r\n") + "\r\n\r\n"
	}
	routes := []Route{{Match: "POST /charge"}}
	gw := startGatewayWith(t, up, Config{Tenant: "header:X-Account", Routes: routes}, Deps{})
	for _, lines := range [][]string{nil, {"X-Account:"}, {"X-Account: a", "X-Account: a"}, {"X-Account: a b"}, {"X-Account: a,b"}, {"X-Account: " + strings.Repeat("a", 129)}} {
		gw.send(request(lines...)).expect(t, 401, onced.CodeUnauthenticated)
	}
	gw.expectRuns(0)
	gw.send(request("X-Account: one")).expect(t, 201, "").replayed(t, "false")
	gw.send(request("X-Account: two")).expect(t, 201, "").replayed(t, "false")
	gw.expectRuns(2)

	gw = startGatewayWith(t, up, Config{Tenant: "authorization", Routes: routes}, Deps{})
	gw.send(request()).expect(t, 401, onced.CodeUnauthenticated)
	gw.send(request("Authorization: Bearer a", "Authorization: Bearer a")).expect(t, 401, onced.CodeUnauthenticated)
	gw.send(request("Authorization: Bearer a")).expect(t, 201, "").replayed(t, "false")
	gw.send(request("Authorization: Bearer a")).expect(t, 201, "").replayed(t, "true")
	gw.send(request("Authorization: bearer  a")).expect(t, 201, "").replayed(t, "true")
	gw.send(request("Authorization: Bearer b")).expect(t, 201, "").replayed(t, "false")
	gw.expectRuns(4)
	if !strings.Contains(up.request(4), "\r\nAuthorization: Bearer b\r\n") {
		t.Fatalf("the upstream did not receive the credential:\n%s", up.request(4))
	}

	gw = startGatewayWith(t, up, Config{Tenant: "single", Routes: routes}, Deps{})
	gw.send(request()).expect(t, 201, "").replayed(t, "false")
	gw.send(request("X-Account: x")).expect(t, 201, "").replayed(t, "true")
}

func TestScope(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /pay/{id}", Scope: "route"}, Route{Match: "/refund/*"})
	gw.send(post("/pay/1", "k", "x")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/pay/2", "k", "x")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/pay/1", "k", "x")).expect(t, 201, "").replayed(t, "true")
	gw.send(post("/PAY/1/", "k", "x")).expect(t, 409, onced.CodeConflict) // same scope, another path
	gw.send(post("/refund/1", "k", "x")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/refund/2", "k", "x")).expect(t, 409, onced.CodeConflict)
	rec, err := gw.keeper.Keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Scope: "POST /pay/1", Key: "k"}})
	if err != nil || rec.State != onced.StateCompleted {
		t.Fatalf("%+v, %v", rec, err)
	}
}

func TestRequestTooLarge(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxRequest: "1KiB"})
	large := strings.Repeat("x", 1025)
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	z.Write([]byte(large))
	z.Close()
	gw.send(charge("k", large)).expect(t, 413, onced.CodeRequestTooLarge)
	gw.send("POST /charge HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nTransfer-Encoding: chunked\r\n\r\n"+
		fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(large), large)).expect(t, 413, onced.CodeRequestTooLarge)
	gw.send(charge("k", compressed.String(), "Content-Encoding: gzip")).expect(t, 413, onced.CodeRequestTooLarge)
	// If the length is announced, the client does not have to send the body.
	asking := gw.dial("POST /charge HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nExpect: 100-continue\r\nContent-Length: 1025\r\n\r\n")
	if line, _ := bufio.NewReader(asking).ReadString('\n'); !strings.HasPrefix(line, "HTTP/1.1 413 ") {
		t.Fatalf("got %q", line)
	}
	if rec := gw.record("k"); rec.State != onced.StateAbsent {
		t.Fatalf("the record is %+v", rec)
	}
	gw.expectRuns(0)
	gw.send(charge("k", large[:1024])).expect(t, 201, "")
}

func TestIncompleteRequest(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	events := make(chan Event, 10)
	gw := startGateway(t, up, Deps{Observe: func(e Event) { events <- e }}, Route{Match: "POST /charge"})
	for _, request := range []string{
		"POST /charge HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nContent-Length: 9\r\n\r\nshort",
		"POST /charge HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nTransfer-Encoding: chunked\r\n\r\n9\r\nshort",
	} {
		gw.dial(request).Close()
		if e := <-events; e.Outcome != Refused {
			t.Fatalf("the event is %+v", e)
		}
	}
	gw.expectRuns(0)
	if rec := gw.record("k"); rec.State != onced.StateAbsent {
		t.Fatalf("the record is %+v", rec)
	}
}

func TestChunkedRequest(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	gw.send("POST /charge HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: k\r\nTrailer: X-T\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nX-T: 1\r\n\r\n").expect(t, 201, "")
	got := up.request(1)
	if !strings.Contains(got, "\r\nContent-Length: 3\r\n") || strings.Contains(got, "X-T") || strings.Contains(got, "chunked") || !strings.HasSuffix(got, "\r\n\r\nabc") {
		t.Fatalf("the upstream received\n%s", got)
	}
	gw.send(charge("k", "abc")).expect(t, 201, "").replayed(t, "true")
}

func TestFingerprintOptions(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"},
		Route{Match: "POST /none", Fingerprint: routes.Fingerprint{Body: "none"}},
		Route{Match: "POST /some", Fingerprint: routes.Fingerprint{Headers: []string{"x-mode"}, IgnoreFields: []string{"/sent_at"}}})
	gw.send(post("/charge?a=1&b=2", "q", "x")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/charge?b=2&a=1", "q", "x")).expect(t, 201, "").replayed(t, "true")
	gw.send(post("/charge", "q", "x")).expect(t, 409, onced.CodeConflict)
	gw.send(post("/none", "n", "x")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/none", "n", "y")).expect(t, 201, "").replayed(t, "true")
	json := "Content-Type: application/json"
	gw.send(post("/some", "s", `{"a":1,"sent_at":1}`, json, "X-Mode: a")).expect(t, 201, "").replayed(t, "false")
	gw.send(post("/some", "s", `{"sent_at":2,"a":1}`, json, "X-Mode: a")).expect(t, 201, "").replayed(t, "true")
	gw.send(post("/some", "s", `{"sent_at":2,"a":1}`, json, "X-Mode: b")).expect(t, 409, onced.CodeConflict)
	if fp := gw.record("s").Fingerprint; !strings.HasPrefix(fp, "f1:") || len(fp) != 46 {
		t.Fatalf("the fingerprint is %q", fp)
	}
}

// TestConflictNamesFirstRequest verifies that the error names the method and the route of the first request, but
// nothing that only its sender may know.
func TestConflictNamesFirstRequest(t *testing.T) {
	for _, contract := range []string{"default", "ietf", "stripe", "realtime"} {
		gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{},
			Route{Match: "/accounts/{account}/charge", Contract: contract}, Route{Match: "POST /refund", Contract: contract})
		gw.send(post("/accounts/s3cret/charge?to=s3cret", "k", "s3cret")).expect(t, 201, "")
		for _, request := range []string{
			post("/refund", "k", "s"),                 // a client that keeps a key for its next call
			post("/accounts/s3cret/charge", "k", "s"), // a changed amount
		} {
			conflict := gw.send(request)
			if conflict.status/100 != 4 || !strings.Contains(conflict.body, "(POST /accounts/{account}/charge)") || strings.Contains(conflict.String(), "s3cret") {
				t.Errorf("%s: %v", contract, conflict)
			}
		}
		gw.expectRuns(1)
	}
}
