package gateway

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/testenv"
)

// paymentService is an upstream with a lookup. It does not find decoys, and does not count them as lookups.
type paymentService struct {
	*fakeUpstream
	charge, lookUp atomic.Pointer[func(r *http.Request, c net.Conn)]
	decoys         atomic.Int32
}

// isDecoy reports whether a lookup is for a decoy. The keys of most tests are shorter.
func isDecoy(r *http.Request) bool {
	return r.Method == http.MethodGet && len(r.Header.Get(onced.KeyHeader)) > 8
}

func startPaymentService(t *testing.T) *paymentService {
	l := &paymentService{}
	l.fakeUpstream = startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		script := l.charge.Load()
		if isDecoy(r) {
			l.decoys.Add(1)
			script = respondOnce(chargeNotFound)
		} else if r.Method == http.MethodGet {
			script = l.lookUp.Load()
		}
		(*script)(r, c)
		return false
	})
	l.setCharge("")
	l.setLookUp("HTTP/1.1 500 Unexpected\r\nContent-Length: 0\r\n\r\n")
	return l
}

func respondOnce(text string) *func(*http.Request, net.Conn) {
	f := func(_ *http.Request, c net.Conn) { io.WriteString(c, text) }
	return &f
}

// setCharge sets the response to charges. "" closes the connection after the charge.
func (l *paymentService) setCharge(text string) { l.charge.Store(respondOnce(text)) }
func (l *paymentService) setLookUp(text string) { l.lookUp.Store(respondOnce(text)) }

// charges returns the number of charges.
func (l *paymentService) charges() int { return l.count("POST ") }
func (l *paymentService) lookUps() int { return l.count("GET ") - int(l.decoys.Load()) }

func (l *paymentService) count(method string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := 0
	for _, request := range l.requests {
		if strings.HasPrefix(request, method) {
			n++
		}
	}
	return n
}

func (l *paymentService) expect(charges, lookUps int) {
	l.t.Helper()
	if c, a := l.charges(), l.lookUps(); c != charges || a != lookUps {
		l.t.Fatalf("%d charges and %d lookups, want %d and %d", c, a, charges, lookUps)
	}
}

var probing = Route{Match: "POST /charge", OnUnknown: "probe", Probe: "GET /charges?key={key}"}

const (
	chargeNotFound = "HTTP/1.1 404 Not Found\r\nOnced-Outcome: not-executed\r\nContent-Length: 4\r\n\r\nnone"
	chargeFound    = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nOnced-Original-Status: 201\r\nLocation: /charges/7\r\nSet-Cookie: a=1\r\nContent-Length: 12\r\n\r\n{\"charge\":7}"
	failed         = "HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\noops"
)

// TestProbeFound verifies that the response to a lookup is stored and replayed with the operation's original
// status.
func TestProbeFound(t *testing.T) {
	l := startPaymentService(t)
	l.setLookUp(chargeFound)
	events := make(chan Event, 10)
	route := probing
	route.RetentionByStatus = map[string]Duration{"201": "10s"}
	gw := startGateway(t, l.fakeUpstream, Deps{Observe: func(e Event) { events <- e }}, route)
	more := []string{"Authorization: Bearer abc", "Accept: application/json", "Accept-Encoding: gzip", "Content-Type: text/plain", "If-None-Match: *", "Range: bytes=0-1", "Cache-Control: only-if-cached",
		"Prefer: return=minimal", "Connection: X-Private", "X-Private: 1", "Onced-Token: 99"}
	gw.send(charge("k 1", "x")).expect(t, 400, onced.CodeKeyInvalid)
	gw.send(charge(`"k 1"`, "x", more...)).expect(t, 504, onced.CodeOutcomeUnknown)
	first := gw.send(charge(`"k 1"`, "x", more...)).expect(t, 201, "").replayed(t, "true")
	if first.body != `{"charge":7}` || first.header.Get("Location") != "/charges/7" || first.header.Get("Onced-Original-Status") != "" || first.header.Get("Set-Cookie") != "" {
		t.Fatalf("got\n%v", first)
	}
	want := "GET /charges?key=k%201 HTTP/1.1\r\nHost: pay.example\r\nAccept: application/json\r\nAuthorization: Bearer abc\r\nCache-Control: no-cache\r\nForwarded: for=127.0.0.1;host=pay.example;proto=http\r\nIdempotency-Key: k 1\r\nOnced-Attempt: 1\r\nOnced-Token: 1\r\n" +
		"X-Account: acme\r\nX-Forwarded-For: 127.0.0.1\r\nX-Forwarded-Host: pay.example\r\nX-Forwarded-Proto: http\r\n\r\n"
	if diff := cmp.Diff(want, l.request(2)); diff != "" {
		t.Fatal(diff)
	}
	second := gw.send(charge(`"k 1"`, "x", more...)).expect(t, 201, "").replayed(t, "true")
	if second.body != first.body || second.header.Get("Idempotency-Expires") != first.header.Get("Idempotency-Expires") || first.header.Get("Idempotency-Expires") == "" {
		t.Fatalf("the two replays are\n%v\n%v", first, second)
	}
	if rec := gw.record("k 1"); rec.Retention != 10*time.Second {
		t.Fatalf("the record is %+v", rec)
	}
	l.expect(1, 1)
	for _, want := range []Event{{Outcome: Refused}, {Outcome: Unknown}, {Outcome: Replayed, Probe: ProbeFound}, {Outcome: Replayed}} {
		if e := <-events; e.Outcome != want.Outcome || e.Probe != want.Probe {
			t.Fatalf("the event is %+v, want %+v", e, want)
		}
	}
}

// TestProbeNotFound verifies that "not found" counts only after probe_after, because the service may still be
// working on the request. Then the duplicate takes over.
func TestProbeNotFound(t *testing.T) {
	for name, first := range map[string]struct {
		says   string
		status int
	}{"answered": {failed, 500}, "timed out": {"", 504}} {
		runInVirtualTime(t, name, func(t *testing.T) {
			l := startPaymentService(t)
			l.setCharge(first.says)
			if first.says == "" {
				hang := func(_ *http.Request, c net.Conn) { io.Copy(io.Discard, c) }
				l.charge.Store(&hang)
			}
			l.setLookUp(chargeNotFound)
			route := probing
			route.Timeout, route.ProbeAfter = "300ms", "1m"
			gw := startGateway(t, l.fakeUpstream, Deps{}, route)
			gw.send(charge("k", "x")).expect(t, first.status, "")
			l.setCharge(created)
			gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
			l.expect(1, 1)
			gw.keeper.clockAhead.Store(61_000)
			gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
			l.expect(2, 2)
			if got := l.request(4); !strings.Contains(got, "\r\nOnced-Attempt: 2\r\n") || strings.Contains(got, "Onced-Token: 1\r\n") {
				t.Fatalf("the second attempt was\n%s", got)
			}
			gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
			l.expect(2, 2)
		})
	}
}

// TestProbeTooEarly verifies that the cluster's time before the lookup, and not after it, determines whether
// "not found" counts.
func TestProbeTooEarly(t *testing.T) {
	l := startPaymentService(t)
	l.setLookUp(chargeNotFound)
	events := make(chan Event, 10)
	gw := startGateway(t, l.fakeUpstream, Deps{Observe: func(e Event) { events <- e }}, probing)
	gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	<-events
	r := gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	if r.header.Get("Retry-After") != "1" || !strings.Contains(r.body, `"retry":"same_key"`) {
		t.Fatalf("got\n%v", r)
	}
	if e := <-events; e.Probe != ProbeTooEarly || e.Outcome != Unknown {
		t.Fatalf("the event is %+v", e)
	}
	late := func(_ *http.Request, c net.Conn) {
		gw.keeper.clockAhead.Store(31_500)
		io.WriteString(c, chargeNotFound)
	}
	l.lookUp.Store(&late)
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	l.expect(1, 2)
	l.setCharge(created)
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
	l.expect(2, 3)
}

// TestProbeAfterExpiredLease verifies that an operation whose gateway has crashed is looked up as soon as its
// lease has expired.
func TestProbeAfterExpiredLease(t *testing.T) {
	for _, found := range []bool{true, false} {
		runInVirtualTime(t, fmt.Sprint(found), func(t *testing.T) {
			l := startPaymentService(t)
			l.setLookUp(chargeNotFound)
			route := probing
			route.Timeout = "60s"
			gw := startGateway(t, l.fakeUpstream, Deps{RequestTimeout: time.Second}, route)
			gw.keeper.hook(&gw.keeper.complete, unavailable)
			gw.keeper.hook(&gw.keeper.renew, unavailable)
			gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
			gw.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress)
			l.expect(1, 0)
			gw.keeper.clockAhead.Store(31_000)
			gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
			l.expect(1, 1)
			gw.keeper.clockAhead.Store(123_000)
			if !found {
				gw.keeper.hook(&gw.keeper.complete, func() error {
					if gw.record("k").Attempt == 1 { // its gateway has crashed
						return unavailable()
					}
					return nil
				})
				l.setCharge(created)
				gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
				l.expect(2, 2)
				return
			}
			l.setLookUp(chargeFound)
			gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown) // the response cannot be stored
			gw.keeper.hook(&gw.keeper.complete, nil)
			gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
			l.expect(1, 3)
		})
	}
}

// TestProbeFails verifies that the outcome remains unknown unless the response to the lookup is a valid 200
// or 404.
func TestProbeFails(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		with := func(line string) string { return strings.Replace(chargeFound, "Onced-Original-Status: 201", line, 1) }
		l := startPaymentService(t)
		l.setCharge(failed)
		route := probing
		route.Timeout, route.MaxResponse = "1s", "1KiB"
		gw := startGateway(t, l.fakeUpstream, Deps{}, route)
		gw.send(charge("k", "x")).expect(t, 500, "")
		lookUps := 0
		compressed := encode(t, "[]", "gzip")
		for name, text := range map[string]string{
			"compressed empty list": fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s", len(compressed), compressed),
			"404":                   strings.Replace(chargeNotFound, "Onced-Outcome: not-executed\r\n", "", 1), "404 with two outcomes": strings.Replace(chargeNotFound, "Onced", "Onced-Outcome: not-executed\r\nOnced", 1),
			"empty list": "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n[]\n", "null": "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nnull",
			"200 not executed": with("Onced-Outcome: not-executed"), "200 unknown": with("Onced-Outcome: unknown"),
			"500": failed, "204": "HTTP/1.1 204 No Content\r\n\r\n", "410": "HTTP/1.1 410 Gone\r\nContent-Length: 0\r\n\r\n", "401": "HTTP/1.1 401 No\r\nContent-Length: 0\r\n\r\n",
			"redirect": "HTTP/1.1 302 Found\r\nLocation: /\r\nContent-Length: 0\r\n\r\n", "206": strings.Replace(chargeFound, "200 OK", "206 Partial", 1),
			"no response": "", "invalid HTTP": "hello", "truncated": chargeFound[:len(chargeFound)-1], "truncated 404": chargeNotFound[:len(chargeNotFound)-1], "truncated headers": chargeFound[:30],
			"404 too large":  "HTTP/1.1 404 No\r\nContent-Length: 1025\r\n\r\n" + strings.Repeat("x", 1025),
			"invalid status": with("Onced-Original-Status: 600"), "informational status": with("Onced-Original-Status: 199"), "text instead of a status": with("Onced-Original-Status: created"),
			"empty status": with("Onced-Original-Status:"), "two statuses": with("Onced-Original-Status: 201\r\nOnced-Original-Status: 201"), "signed status": with("Onced-Original-Status: +20"),
		} {
			l.setLookUp(text)
			gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
			if lookUps++; l.lookUps() != lookUps || gw.record("k").State != onced.StateUnknown {
				t.Fatalf("%s: %d lookups, and the record is %+v", name, l.lookUps(), gw.record("k"))
			}
		}
		slow := func(_ *http.Request, c net.Conn) { io.Copy(io.Discard, c) }
		l.lookUp.Store(&slow)
		began := time.Now()
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
		if took := time.Since(began); took > 5*time.Second {
			t.Fatalf("a lookup without a response took %v", took)
		}
		l.setLookUp(chargeFound)
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
		l.expect(1, lookUps+2)
	})
}

// TestLargeLookup verifies that an operation is settled if its response is too large for the record.
func TestLargeLookup(t *testing.T) {
	l := startPaymentService(t)
	l.setLookUp("HTTP/1.1 200 OK\r\nOnced-Original-Status: 201\r\nContent-Length: 1025\r\n\r\n" + strings.Repeat("x", 1025))
	route := probing
	route.MaxResponse = "1KiB"
	gw := startGateway(t, l.fakeUpstream, Deps{}, route)
	gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	if r := gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept); !strings.Contains(r.body, `"original_status":201`) {
		t.Errorf("got\n%v", r)
	}
	l.expect(1, 1)
}

func TestNoProbeForConflict(t *testing.T) {
	l := startPaymentService(t)
	l.setLookUp(chargeFound)
	gw := startGateway(t, l.fakeUpstream, Deps{}, probing, Route{Match: "POST /held"})
	gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	gw.send(charge("k", "y")).expect(t, 409, onced.CodeConflict)
	gw.send(post("/held", "h", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	gw.send(post("/held", "h", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	l.expect(2, 0)
}

// TestNoProbeForAmbiguousPath verifies that the gateway does not send a lookup if the key would change its path.
func TestNoProbeForAmbiguousPath(t *testing.T) {
	l := startPaymentService(t)
	l.setLookUp(chargeFound)
	gw := startGateway(t, l.fakeUpstream, Deps{}, Route{Match: "POST /charge", OnUnknown: "probe", Probe: "GET /by/{key}"})
	gw.send(charge("a/../../b", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	gw.send(charge("a/../../b", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	l.expect(1, 0)
}

// TestProbeStoresNothing verifies that the response of a lookup is not stored if the route does not store
// responses.
func TestProbeStoresNothing(t *testing.T) {
	l := startPaymentService(t)
	l.setLookUp(chargeFound)
	route := probing
	route.Store = []string{}
	gw := startGateway(t, l.fakeUpstream, Deps{}, route)
	gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	r := gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	if rec := gw.record("k"); !strings.Contains(r.body, `"original_status":201`) || len(rec.Response.Body) > 0 || len(rec.Response.Headers) > 0 {
		t.Fatalf("got\n%v\nthe stored response is %+v", r, rec.Response)
	}
}

func TestOneProbeAtATime(t *testing.T) {
	l := startPaymentService(t)
	l.setCharge(failed)
	k := newHookedKeeper()
	one := startGateway(t, l.fakeUpstream, Deps{Keeper: k}, probing)
	two := startGateway(t, l.fakeUpstream, Deps{Keeper: k}, probing)
	one.send(charge("k", "x")).expect(t, 500, "")
	k.clockAhead.Store(31_000)
	started, finish := make(chan struct{}), make(chan struct{})
	slow := func(_ *http.Request, c net.Conn) {
		close(started)
		<-finish
		io.WriteString(c, chargeNotFound)
	}
	l.lookUp.Store(&slow)
	c := one.dial(charge("k", "x"))
	<-started
	r := two.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	if r.header.Get("Retry-After") != "1" {
		t.Fatalf("got\n%v", r)
	}
	l.expect(1, 1)
	l.setCharge(created)
	close(finish)
	one.read(c).expect(t, 201, "").replayed(t, "false")
	two.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
	l.expect(2, 1)
}

// TestProbeAfterExpiredLock verifies that only one gateway takes over if a lookup takes longer than its lock.
func TestProbeAfterExpiredLock(t *testing.T) {
	l := startPaymentService(t)
	l.setCharge(failed)
	k := newHookedKeeper()
	one := startGateway(t, l.fakeUpstream, Deps{Keeper: k}, probing)
	two := startGateway(t, l.fakeUpstream, Deps{Keeper: k}, probing)
	one.send(charge("k", "x")).expect(t, 500, "")
	k.clockAhead.Store(31_000)
	started, finish := make(chan struct{}), make(chan struct{})
	slow := func(_ *http.Request, c net.Conn) {
		l.setLookUp(chargeNotFound)
		close(started)
		<-finish
		io.WriteString(c, chargeNotFound)
	}
	l.lookUp.Store(&slow)
	c := one.dial(charge("k", "x"))
	<-started
	k.clockAhead.Store(44_000) // the lock has expired
	l.setCharge(created)
	two.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
	close(finish)
	one.read(c).expect(t, 201, "").replayed(t, "true")
	l.expect(2, 2)
}

// TestProbeAndLateResponse verifies that the response that is stored first counts: that of the late original,
// or that of the lookup.
func TestProbeAndLateResponse(t *testing.T) {
	id := onced.ID{Tenant: "acme", Key: "k"}
	t.Run("original first", func(t *testing.T) {
		l := startPaymentService(t)
		gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		late := func(_ *http.Request, c net.Conn) {
			response := &onced.Response{Status: 200, Body: []byte("original")}
			if _, err := gw.keeper.Keeper.Complete(context.Background(), onced.CompleteRequest{ID: id, Token: 1, Response: response}); err != nil {
				t.Error(err)
			}
			io.WriteString(c, chargeFound)
		}
		l.lookUp.Store(&late)
		if r := gw.send(charge("k", "x")).expect(t, 200, "").replayed(t, "true"); r.body != "original" {
			t.Fatalf("got\n%v", r)
		}
		l.expect(1, 1)
	})
	t.Run("found first", func(t *testing.T) {
		l := startPaymentService(t)
		l.setLookUp(chargeFound)
		started, finish := make(chan struct{}), make(chan struct{})
		slow := func(_ *http.Request, c net.Conn) {
			close(started)
			<-finish
			io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\noriginal")
		}
		l.charge.Store(&slow)
		gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
		gw.keeper.hook(&gw.keeper.renew, unavailable)
		c := gw.dial(charge("k", "x"))
		<-started
		gw.keeper.clockAhead.Store(31_000)
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
		close(finish)
		if r := gw.read(c).expect(t, 201, "").replayed(t, "true"); r.body != `{"charge":7}` {
			t.Fatalf("got\n%v", r)
		}
		l.expect(1, 1)
	})
	t.Run("freed meanwhile", func(t *testing.T) { // the lookup says that it happened, so nothing runs
		l := startPaymentService(t)
		gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		late := func(_ *http.Request, c net.Conn) {
			if err := gw.keeper.Keeper.Release(context.Background(), onced.ReleaseRequest{ID: id, Token: 1}); err != nil {
				t.Error(err)
			}
			io.WriteString(c, chargeFound)
		}
		l.lookUp.Store(&late)
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
		l.expect(1, 1)
	})
	t.Run("taken over and running", func(t *testing.T) {
		l := startPaymentService(t)
		gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
		gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
		late := func(_ *http.Request, c net.Conn) {
			fingerprint := gw.record("k").Fingerprint
			if _, err := gw.keeper.Keeper.Reserve(context.Background(), onced.ReserveRequest{ID: id, Fingerprint: fingerprint, Takeover: 1}); err != nil {
				t.Error(err)
			}
			io.WriteString(c, chargeFound)
		}
		l.lookUp.Store(&late)
		gw.send(charge("k", "x")).expect(t, 409, onced.CodeRequestInProgress)
		l.expect(1, 1)
	})
}

func TestRecordChangesDuringProbe(t *testing.T) {
	id := onced.ID{Tenant: "acme", Key: "k"}
	for name, tc := range map[string]struct {
		meanwhile func(k *hookedKeeper) error
		status    int
		code      onced.Code
		charges   int
	}{
		"taken over and running": {func(k *hookedKeeper) error {
			_, err := k.Keeper.Reserve(context.Background(), onced.ReserveRequest{ID: id, Fingerprint: k.recordOf("k").Fingerprint, Takeover: 1})
			return err
		}, 409, onced.CodeRequestInProgress, 1},
		"settled by an operator": {func(k *hookedKeeper) error {
			_, err := k.Keeper.Resolve(context.Background(), onced.ResolveRequest{ID: id, Response: &onced.Response{Status: 202}, Reason: "called the bank"})
			return err
		}, 202, "", 1},
		"freed": {func(k *hookedKeeper) error {
			return k.Keeper.Release(context.Background(), onced.ReleaseRequest{ID: id, Token: 1})
		}, 201, "", 2},
	} {
		t.Run(name, func(t *testing.T) {
			l := startPaymentService(t)
			l.setCharge(failed)
			gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
			gw.send(charge("k", "x")).expect(t, 500, "")
			gw.keeper.clockAhead.Store(31_000)
			l.setCharge(created)
			late := func(_ *http.Request, c net.Conn) {
				if err := tc.meanwhile(gw.keeper); err != nil {
					t.Error(err)
				}
				io.WriteString(c, chargeNotFound)
			}
			l.lookUp.Store(&late)
			gw.send(charge("k", "x")).expect(t, tc.status, tc.code)
			l.expect(tc.charges, 1)
		})
	}
}

// TestProbeResponseTooLarge verifies that the outcome is recorded even if the cluster does not accept the
// whole response.
func TestProbeResponseTooLarge(t *testing.T) {
	l := startPaymentService(t)
	l.setLookUp(chargeFound)
	gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
	gw.send(charge("k", "x")).expect(t, 504, onced.CodeOutcomeUnknown)
	var calls atomic.Int32
	gw.keeper.hook(&gw.keeper.complete, func() error {
		if calls.Add(1) == 1 {
			return onced.Problemf(onced.CodeResponseTooLarge, "too large for this node")
		}
		return nil
	})
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
	if rec := gw.record("k"); rec.State != onced.StateCompleted || !rec.Response.BodyOmitted || rec.Response.Status != 201 {
		t.Fatalf("the record is %+v", rec)
	}
	l.expect(1, 1)
}

// TestProbeWithShorterTimeout verifies that "not found" does not count while an attempt of another gateway may still be
// running, even if the route has a shorter timeout here.
func TestProbeWithShorterTimeout(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		l := startPaymentService(t)
		l.setCharge(failed)
		l.setLookUp(chargeNotFound)
		patient, hasty := probing, probing
		patient.Timeout, patient.ProbeAfter = "60s", "50s"
		hasty.Timeout, hasty.ProbeAfter = "1s", "0s"
		k := newHookedKeeper()
		one, two := startGateway(t, l.fakeUpstream, Deps{Keeper: k}, patient), startGateway(t, l.fakeUpstream, Deps{Keeper: k}, hasty)
		one.send(charge("k", "x")).expect(t, 500, "")
		k.clockAhead.Store(49_000)
		two.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
		l.expect(1, 1)
		k.clockAhead.Store(51_000)
		l.setCharge(created)
		two.send(charge("k", "x")).expect(t, 201, "")
		l.expect(2, 2)
	})
}

// expectSettled checks the outcome of each attempt, and who has settled it.
func expectSettled(t *testing.T, attempts []onced.Attempt, want ...string) {
	t.Helper()
	var got []string
	for _, a := range attempts {
		got = append(got, a.Outcome+" by "+a.SettledBy)
	}
	if !slices.Equal(got, want) {
		t.Errorf("the attempts are %q, want %q", got, want)
	}
}

func TestAttemptsAfterLookupOfDuplicate(t *testing.T) {
	for lookUp, want := range map[string][]string{
		chargeFound:    {"executed by lookup"},
		chargeNotFound: {"not_executed by lookup", "executed by holder"},
	} {
		l := startPaymentService(t)
		l.setCharge(failed)
		l.setLookUp(lookUp)
		route := probing
		route.ProbeAfter = "1m"
		gw := startGateway(t, l.fakeUpstream, Deps{}, route)
		gw.send(charge("k", "x")).expect(t, 500, "")
		l.setCharge(created)
		gw.keeper.clockAhead.Store(61_000)
		gw.send(charge("k", "x")).expect(t, 201, "")
		expectSettled(t, gw.record("k").Attempts, want...)
	}
}

func TestAttemptsAfterLookupInBackground(t *testing.T) {
	for want, c := range map[string]struct {
		lookUp http.HandlerFunc
		state  onced.State
	}{"executed by lookup": {found, onced.StateCompleted}, "not_executed by lookup": {notExecuted, onced.StateAbsent}} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			a := &adviceTest{fail: breaks, lookUp: c.lookUp}
			defer a.start(t, policy("probe"))()
			a.send()
			a.settles(t, c.state)
			next := onced.ReserveRequest{ID: onced.ID{Tenant: "default", Key: "k"}}
			_, _ = a.gateways[1].Keeper.Reserve(t.Context(), next) // An unused key has no record.
			expectSettled(t, a.recordOf(t).Attempts[:1], want)
		})
	}
}

func TestAttemptsAfterLookupInGap(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.expect("a", "201", 1)
		s.restore()
		s.expect("a", "200", 1)
		expectSettled(s.T, s.expectRecord("a", onced.StateCompleted).Attempts, "executed by lookup")
	})
}

func (gw *testGateway) importKey(t *testing.T, state onced.State, response *onced.Response) {
	t.Helper()
	item := admin.Item{ID: onced.ID{Tenant: "acme", Key: "old"}, State: state, Response: response, Request: "POST /charge"}
	if _, err := gw.keeper.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{item}}); err != nil {
		t.Fatal(err)
	}
}

// TestLookupOfImportedKey verifies that a lookup can complete an imported record, but cannot run its operation again.
func TestLookupOfImportedKey(t *testing.T) {
	l := startPaymentService(t)
	gw := startGateway(t, l.fakeUpstream, Deps{}, probing)
	gw.importKey(t, onced.StateUnknown, nil)
	gw.keeper.clockAhead.Store(time.Hour.Milliseconds())
	l.setLookUp(chargeNotFound)
	gw.send(charge("old", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
	l.setLookUp(chargeFound)
	gw.send(charge("old", "x")).expect(t, 201, "").replayed(t, "true")
	l.expect(0, 2)
}

// TestImportedKeyOnBusyRoute verifies that the first retry is not a conflict, which would advise a new key.
func TestImportedKeyOnBusyRoute(t *testing.T) {
	u := startBlockingUpstream(t, "slow")
	gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: "1"})
	gw.importKey(t, onced.StateCompleted, &onced.Response{Status: 201})
	slow := gw.dial(charge("slow", "x"))
	<-u.started
	gw.send(charge("old", "x")).expect(t, 503, onced.CodeUnavailable)
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "")
	gw.send(charge("old", "x")).expect(t, 201, "").replayed(t, "true")
}

func TestImportedKeyOnAnotherRoute(t *testing.T) {
	u := startBlockingUpstream(t)
	gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge"}, Route{Match: "POST /refund"})
	gw.importKey(t, onced.StateCompleted, &onced.Response{Status: 201})
	gw.send(strings.Replace(charge("old", "x"), "/charge", "/refund", 1)).expect(t, 409, onced.CodeConflict)
	gw.send(charge("old", "x")).expect(t, 201, "").replayed(t, "true")
}

func TestRejectionsAreLookedUp(t *testing.T) {
	webhook := func(r *Route) { r.Contract = "webhook" }
	for _, c := range []struct {
		name          string
		change        func(*Route)
		headers       []string
		first, retry  int
		runs, lookups int
	}{
		{"429 after an effect", nil, []string{"Status", "429"}, 200, 200, 1, 1},
		{"401 after an effect", nil, []string{"Status", "401"}, 200, 200, 1, 1},
		{"429 without an effect", nil, []string{"Status", "429", "Charges", "no"}, 429, 201, 2, 1},
		{"401 without an effect", nil, []string{"Status", "401", "Charges", "no"}, 401, 201, 2, 1},
		{"an expired login", nil, []string{"Status", "401", "Charges", "no", "Lookup-Status", "401"}, 401, 201, 2, 1},
		{"a failed lookup after an effect", nil, []string{"Status", "401", "Lookup-Status", "500"}, 504, 200, 1, 2},
		{"a throttled lookup after an effect", nil, []string{"Status", "429", "Lookup-Status", "429"}, 429, 200, 1, 2},
		{"a throttled lookup without an effect", nil, []string{"Status", "429", "Charges", "no", "Lookup-Status", "429"}, 429, 201, 2, 2},
		{"a response that is streamed", nil, []string{"Status", "429", "Size", "2000000"}, 429, 200, 1, 1},
		{"the service's report", nil, []string{"Status", "429", "Outcome", "not-executed"}, 429, 201, 2, 0},
		{"another rejection", nil, []string{"Status", "421"}, 421, 201, 2, 0},
		{"no lookup", func(r *Route) { *r = plainRoute }, []string{"Status", "429"}, 429, 201, 2, 0},
		{"a forged delivery", webhook, []string{"Status", "401", "Charges", "no", "Lookup-Status", "500"}, 401, 201, 2, 0},
		{"a throttled delivery after an effect", webhook, []string{"Status", "429"}, 200, 200, 1, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			route := with(plainRoute, addLookup)
			if c.change != nil {
				c.change(&route)
			}
			runTill(t, Config{Routes: []Route{route}}, func(s *till) {
				s.pay("k", c.headers...).want(c.first)
				time.Sleep(time.Second) // less than lookup_after
				s.pay("k").want(c.retry)
				s.want(c.runs, c.lookups)
			})
		})
	}
}

func TestLongRateLimit(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(plainRoute, addLookup)}}, func(s *till) {
		throttled := []string{"Status", "429", "Charges", "no", "Lookup-Status", "429"}
		for i := range 30 {
			if r := s.pay(fmt.Sprint(i), throttled...).want(429); r.took > 0 {
				t.Fatalf("the breaker has delayed request %d", i)
			}
		}
		time.Sleep(time.Hour)
		s.pay("0", throttled...).want(409, "outcome_unknown", `"retry":"same_key"`)
		s.pay("0").want(201)
	})
}

func TestRejectionOfAnotherAccountsKey(t *testing.T) {
	for name, lookupStatus := range map[string]string{"at once": "", "after a throttled lookup": "429"} {
		t.Run(name, func(t *testing.T) {
			runTill(t, Config{Routes: []Route{with(plainRoute, addLookup)}}, func(s *till) {
				s.pay("k").want(201)
				s.pay("k", "X-Account", "bob", "Status", "429", "Lookup-Status", lookupStatus) // The lookup ignores this header.
				s.pay("k", "X-Account", "bob").want(409, "outcome_unknown", `"retry":"stop"`)
				s.config.Routes[0].ProbeByAccount = true
				s.restart()
				s.pay("k", "X-Account", "bob").want(200)
			})
		})
	}
}

// TestLookupsLeaveRoomInRateLimit has a limiter that also counts the lookups, and clients that all return when its window begins.
func TestLookupsLeaveRoomInRateLimit(t *testing.T) {
	const keys, limit, window = 12, 4, 3 * time.Second
	runTill(t, Config{Routes: []Route{with(plainRoute, addLookup)}}, func(s *till) {
		s.stop() // The new gateway also has lookups in the background.
		used := map[int64]int{}
		s.admits = func() bool {
			n := time.Now().UnixNano() / int64(window)
			used[n]++
			return used[n] <= limit
		}
		var err error
		if s.g, err = New(s.config, Deps{Keeper: s.keeper, Dial: s.listener.Dial, Logger: slog.New(slog.DiscardHandler)}); err != nil {
			t.Fatal(err)
		}
		start := time.Now()
		var clients sync.WaitGroup
		for i := range keys {
			clients.Go(func() {
				for s.pay(fmt.Sprint(i)).Code >= 400 && time.Since(start) < time.Hour {
					time.Sleep(window - time.Duration(time.Now().UnixNano())%window)
				}
			})
		}
		clients.Wait()
		if took := time.Since(start); took > 2*keys/limit*window+2*window || s.runs != keys {
			t.Errorf("%d operations took %s, want %d at two requests each", s.runs, took, keys)
		}
	})
}
