package gateway

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// observeTest is a service behind two gateways whose route observes. It runs in virtual time.
type observeTest struct {
	t                *testing.T
	route            Route
	keeper           *hookedKeeper
	gateways         [2]*Gateway
	charges, lookups atomic.Int32
}

// ServeHTTP implements the service. The headers of a request determine how long it takes, and its status.
func (o *observeTest) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		o.lookups.Add(1)
		notExecuted(w, r)
		return
	}
	io.Copy(io.Discard, r.Body)
	takes, _ := time.ParseDuration(r.Header.Get("Takes"))
	time.Sleep(takes)
	switch r.Header.Get("Status") {
	case "401":
		w.WriteHeader(http.StatusUnauthorized)
	case "500":
		w.WriteHeader(http.StatusInternalServerError)
	default:
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, "charge ", o.charges.Add(1))
	}
}

func runObserveTest(t *testing.T, route Route, test func(*observeTest)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T) {
		route.Match, route.Mode = "POST /charge", "observe"
		o, listener := &observeTest{t: t, route: route, keeper: newHookedKeeper()}, memnet.Listen()
		service := &http.Server{Handler: o}
		go service.Serve(listener)
		defer service.Close()
		for i := range o.gateways {
			g, err := New(o.config(route), Deps{Keeper: o.keeper, Dial: listener.Dial, Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			o.gateways[i] = g
			defer func() {
				err := g.Drain(t.Context())
				synctest.Wait() // Drain waits for the records, but not for the handlers of observed requests.
				if err != nil || g.bodies.Used() != 0 || len(g.observer.byID) > 0 {
					t.Errorf("after the shutdown: error %v, %d bytes of bodies, observations %v", err, g.bodies.Used(), g.observer.byID)
				}
			}()
		}
		test(o)
	})
}

func (o *observeTest) config(route Route) Config {
	return Config{Upstream: "http://service", Tenant: "single", ProbeHeaders: map[string]string{}, Routes: []Route{route}}
}

// protect switches a gateway to mode: protect.
func (o *observeTest) protect(gateway int) {
	route := o.route
	route.Mode = ""
	if err := o.gateways[gateway].Reload(o.config(route)); err != nil {
		o.t.Fatal(err)
	}
}

// send sends a charge with the key k to a gateway. headers are names and values. The header Body replaces the body.
func (o *observeTest) send(gateway int, headers ...string) *httptest.ResponseRecorder {
	return o.sendIn(o.t.Context(), gateway, headers...)
}

func (o *observeTest) sendIn(ctx context.Context, gateway int, headers ...string) *httptest.ResponseRecorder {
	h := http.Header{onced.KeyHeader: {"k"}}
	for i := 0; i < len(headers); i += 2 {
		h.Set(headers[i], headers[i+1])
	}
	w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/charge", strings.NewReader(cmp.Or(h.Get("Body"), "x")))
	r.Header = h
	defer func() {
		if p := recover(); p != nil && p != http.ErrAbortHandler {
			panic(p)
		}
	}()
	o.gateways[gateway].ServeHTTP(w, r)
	return w
}

// want verifies the status and the end of the body of a response, and the number of charges so far.
func (o *observeTest) want(w *httptest.ResponseRecorder, status int, body string, charges int32) {
	o.t.Helper()
	if n := o.charges.Load(); w.Code != status || !strings.Contains(w.Body.String(), body) || n != charges {
		o.t.Fatalf("got %d %s after %d charges, want %d %s after %d", w.Code, w.Body, n, status, body, charges)
	}
}

func (o *observeTest) wantCounts(want string) {
	o.t.Helper()
	synctest.Wait()
	if got := observedCounts(o.gateways[0]); got != want {
		o.t.Fatalf("got the counts %s, want %s", got, want)
	}
}

func observedCounts(g *Gateway) string {
	var counts []string
	for _, c := range g.RecentCounts().Observed {
		if c.Count > 0 {
			counts = append(counts, fmt.Sprint(c.Result, "=", c.Count))
		}
	}
	return strings.Join(counts, " ")
}

func TestObserveThenProtect(t *testing.T) {
	runObserveTest(t, Route{Timeout: "1s", Lease: "1s", MaxConcurrent: "1"}, func(o *observeTest) {
		go o.send(0, "Takes", "1m") // longer than the timeout and the lease
		time.Sleep(30 * time.Second)
		o.want(o.send(0), 201, "charge 1", 1)
		time.Sleep(time.Minute)
		o.want(o.send(0), 201, "charge 3", 3)
		o.want(o.send(0, "Body", "other"), 201, "charge 4", 4)
		o.want(o.send(0, "Status", "401"), 401, "", 4)
		o.want(o.send(0, onced.KeyHeader, "failed", "Status", "500"), 500, "", 4)
		o.want(o.send(0, onced.KeyHeader, "failed", "Status", "401"), 401, "", 4)
		o.want(o.send(0, onced.KeyHeader, "unauthorized", "Status", "401"), 401, "", 4)
		o.wantCounts("first=3 refused=1 replayed=2 running=1 unknown=1")

		o.protect(0)
		o.want(o.send(0), 201, "charge 2", 4)
		o.want(o.send(0, "Body", "other"), 409, "idempotency_conflict", 4)
		o.want(o.send(0, onced.KeyHeader, "failed"), 409, "outcome_unknown", 4)
		o.want(o.send(0, onced.KeyHeader, "unauthorized"), 201, "charge 5", 5)
		if observing := o.gateways[0].RecentCounts().Observing; observing != nil {
			t.Errorf("%q still observe", observing)
		}
	})
}

// TestObservedDuplicateKeepsKey lets a duplicate charge while the first request is being rejected.
func TestObservedDuplicateKeepsKey(t *testing.T) {
	for name, c := range map[string]struct {
		gateway      int // of the duplicate
		takes, body  string
		status       int // of a retry after the switch
		waitingRetry bool
	}{
		"a retry waits for the key": {takes: "0s", status: 201, waitingRetry: true},
		"the duplicate ends later":  {takes: "5m", status: 201},
		"another gateway":           {gateway: 1, takes: "0s", status: 201},
		"another gateway, later":    {gateway: 1, takes: "5m", status: 201},
		"another body":              {takes: "0s", body: "other", status: 409},
	} {
		t.Run(name, func(t *testing.T) {
			runObserveTest(t, Route{Wait: "1m"}, func(o *observeTest) {
				go o.send(0, "Takes", "3m", "Status", "401")
				time.Sleep(time.Second)
				o.want(o.send(c.gateway, "Takes", c.takes, "Body", c.body), 201, "charge 1", 1)
				o.protect(0)
				if c.waitingRetry {
					o.keeper.hook(&o.keeper.get, func() error { time.Sleep(time.Second); return nil }) // so that watching loses
					time.Sleep(150 * time.Second)
				} else {
					time.Sleep(10 * time.Minute)
				}
				o.want(o.send(0), c.status, "", 1)
			})
		})
	}
}

func TestRejectedDuplicatesLeaveKeyUnused(t *testing.T) {
	runObserveTest(t, Route{}, func(o *observeTest) {
		go o.send(0, "Takes", "1m", "Status", "401")
		time.Sleep(time.Second)
		o.send(0, "Status", "401")
		o.send(1, "Status", "401")
		time.Sleep(2 * time.Minute)
		o.protect(0)
		o.want(o.send(0), 201, "charge 1", 1)
	})
}

var observedLookup = Route{OnUnknown: "probe", Probe: "GET /charges/{key}"}

func TestObserveSendsNoLookups(t *testing.T) {
	runObserveTest(t, observedLookup, func(o *observeTest) {
		o.send(0, "Status", "500")
		time.Sleep(time.Hour)
		o.want(o.send(0), 201, "charge 1", 1)
		time.Sleep(time.Hour)
		o.wantCounts("first=1 unknown=1")
		if n := o.lookups.Load(); n > 0 {
			t.Errorf("the service received %d lookups", n)
		}
	})
}

// TestLookupDuringObservedDuplicate lets a gateway that already protects release the key while a duplicate is running.
func TestLookupDuringObservedDuplicate(t *testing.T) {
	runObserveTest(t, observedLookup, func(o *observeTest) {
		o.protect(1)
		o.send(1, "Status", "500")
		o.want(o.send(0, "Takes", "10m"), 201, "charge 1", 1)
		synctest.Wait()
		o.want(o.send(1), 201, "charge 1", 1)
		if o.lookups.Load() == 0 {
			t.Error("the service received no lookup")
		}
	})
}

// TestNoLookupOfKeyThatWasNotSent disconnects a client while the service, which goes on to charge, has a key in quotes.
func TestNoLookupOfKeyThatWasNotSent(t *testing.T) {
	runObserveTest(t, observedLookup, func(o *observeTest) {
		ctx, cancel := context.WithTimeout(o.t.Context(), time.Second)
		defer cancel()
		o.sendIn(ctx, 0, onced.KeyHeader, `"k"`, "Takes", "2s")
		o.protect(0)
		time.Sleep(time.Hour)
		o.want(o.send(0, onced.KeyHeader, `"k"`), 409, "outcome_unknown", 1)
	})
}

func TestObserveWithoutCluster(t *testing.T) {
	runObserveTest(t, Route{}, func(o *observeTest) {
		o.keeper.hook(&o.keeper.reserve, func() error { time.Sleep(DefaultRequestTimeout); return unavailable() })
		start := time.Now()
		for i := range int32(maxObservations + 10) {
			o.want(o.send(0, onced.KeyHeader, fmt.Sprint(i)), 201, "", i+1)
		}
		if took := time.Since(start); took != patience {
			t.Errorf("all requests together were delayed by %s, want %s", took, patience)
		}
		o.wantCounts("unrecorded=10")
		time.Sleep(DefaultRequestTimeout)
		o.wantCounts(fmt.Sprint("unrecorded=", maxObservations+10))

		// A slow cluster records the key after the response.
		o.charges.Store(0)
		o.keeper.hook(&o.keeper.reserve, func() error { time.Sleep(5 * time.Second); return nil })
		o.want(o.send(0), 201, "charge 1", 1)
		time.Sleep(6 * time.Second)
		o.protect(0)
		o.want(o.send(0), 201, "charge 1", 1)
	})
}

// TestObservePassesUnchanged compares the bytes that the service and the client receive with those of key: off.
func TestObservePassesUnchanged(t *testing.T) {
	const response = "HTTP/1.1 201 Created\r\nConnection: close\r\nDate: today\r\nSet-Cookie: a=b\r\nOnced-Outcome: executed\r\nContent-Length: 12\r\n\r\n{\"charge\":7}"
	off := startGateway(t, startUpstream(t, respondWith(response)), Deps{}, Route{Match: "POST /charge", Key: "off"})
	on := startGateway(t, startUpstream(t, respondWith(response)), Deps{}, Route{Match: "POST /charge", Mode: "observe", MaxRequest: "8", MaxResponse: "4"})
	chunked := strings.Replace(charge("chunked", ""), "Content-Length: 0", "Transfer-Encoding: chunked", 1)
	for i, request := range []string{
		charge(`"quoted"`, "x", "Prefer: respond-async"), charge("empty", ""), chunked + "1\r\nx\r\n0\r\n\r\n", // recorded
		charge("", "x"), charge("a b\"", "x"), strings.Replace(charge("k", "x"), "X-Account: acme\r\n", "", 1),
		charge("k", "more than 8 bytes"), chunked + "9\r\n123456789\r\n0\r\n\r\n",
		post("//charge", "k", "x"), post("/other", "", "x", "X-Original-URL: /charge"),
	} {
		if got, want := on.send(request), off.send(request); got.String() != want.String() || got.status != 201 {
			t.Errorf("%q: the client received\n%v\nwant\n%v", request, got, want)
		}
		if got, want := on.upstream.request(i+1), off.upstream.request(i+1); got != want {
			t.Errorf("the service received %q, want %q", got, want)
		}
	}
	on.send(post("/charge?"+"_method=A&_method=B&_method=C&_method=D&_method=E&_method=F&_method=G&_method=H&_method=I", "k", "x")).expect(t, 201, "")
	if err := cmp.Or(on.server.Shutdown(t.Context()), on.g.Drain(t.Context())); err != nil {
		t.Fatal(err)
	}
	if got := observedCounts(on.g); got != "first=3 refused=8" {
		t.Errorf("got the counts %s", got)
	}
	if rec := on.record("chunked"); rec.State != onced.StateCompleted || !rec.Response.BodyOmitted {
		t.Errorf("got the record %+v", rec)
	}
}

func TestObserveDoesNotWeakenOtherRoutes(t *testing.T) {
	gw := startGateway(t, startUpstream(t, respondWith(created)), Deps{}, Route{Match: "POST /charge"}, Route{Match: "POST /*", Mode: "observe"})
	gw.send(post("/other/../charge", "k", "x")).expect(t, 400, onced.CodeInvalidRequest)
	gw.send(post("/other", "k", "x", "X-Original-URL: /charge")).expect(t, 400, onced.CodeInvalidRequest)
	gw.expectRuns(0)
}

// TestObserveStreams exchanges pieces of both bodies before either has ended.
func TestObserveStreams(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		rc.EnableFullDuplex()
		io.CopyN(w, r.Body, 4)
		rc.Flush()
		io.Copy(w, r.Body)
	}))
	defer service.Close()
	gw := startGatewayWith(t, nil, Config{Upstream: service.URL, Tenant: "header:X-Account", Routes: []Route{{Match: "/charge", Mode: "observe"}}}, Deps{})
	conn := gw.dial(strings.TrimSuffix(charge("k", "pingpong"), "pong"))
	awaitStreamed(t, conn, "ping")
	io.WriteString(conn, "pong")
	awaitStreamed(t, conn, "pong\r\n0\r\n\r\n")
	if err := gw.g.Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	if rec := gw.record("k"); rec.State != onced.StateCompleted || string(rec.Response.Body) != "pingpong" {
		t.Errorf("got the record %+v", rec)
	}
}

func awaitStreamed(t *testing.T, conn net.Conn, want string) {
	t.Helper()
	for text, piece := "", make([]byte, 1); !strings.HasSuffix(text, want); text += string(piece) {
		if _, err := conn.Read(piece); err != nil {
			t.Fatalf("%v after %q", err, text)
		}
	}
}
