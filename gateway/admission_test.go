package gateway

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/lab/testenv"
)

// blockingUpstream responds to some keys only when the test provides the response.
type blockingUpstream struct {
	upstream  *fakeUpstream
	started   chan string            // the key of each request
	responses map[string]chan string // by key; other keys receive a response immediately
}

func startBlockingUpstream(t *testing.T, keys ...string) *blockingUpstream {
	g := &blockingUpstream{started: make(chan string, 100), responses: map[string]chan string{}}
	for _, k := range keys {
		g.responses[k] = make(chan string)
	}
	over := make(chan struct{})
	g.upstream = startUpstream(t, func(_ int, r *http.Request, c net.Conn) bool {
		key, response := r.Header.Get("Idempotency-Key"), created
		g.started <- key
		if gate := g.responses[key]; gate != nil {
			select {
			case response = <-gate:
			case <-over:
			}
		}
		io.WriteString(c, response)
		return true // an unprotected request fails if its kept-alive connection closes
	})
	t.Cleanup(func() { close(over) }) // runs before the upstream waits for its connections
	return g
}

func TestMaxConcurrent(t *testing.T) {
	u, m := startBlockingUpstream(t, "slow"), &countingMeter{}
	gw := startGateway(t, u.upstream, Deps{Meter: m}, Route{Match: "POST /charge", MaxConcurrent: "1"}, Route{Match: "POST /refund"})
	gw.send(charge("done", "x")).expect(t, 201, "")
	<-u.started
	slow := gw.dial(charge("slow", "x"))
	<-u.started
	refused := gw.send(charge("new", "x")).expect(t, 503, onced.CodeUnavailable)
	if refused.header.Get("Retry-After") != "1" || !strings.Contains(refused.body, "limit of 1 concurrent requests") {
		t.Fatalf("the error has no advice:\n%v", refused)
	}
	if rec := gw.record("new"); rec.State != onced.StateAbsent {
		t.Fatalf("the refused request has a record: %+v", rec)
	}
	// Replays and conflicts do not need the upstream, and other routes are not affected.
	gw.send(charge("done", "x")).expect(t, 201, "").replayed(t, "true")
	if conflict := gw.send(charge("done", "other")).expect(t, 409, onced.CodeConflict); !strings.Contains(conflict.body, "(POST /charge)") {
		t.Fatalf("the error does not name the first request:\n%v", conflict)
	}
	gw.send(charge("slow", "x")).expect(t, 503, onced.CodeUnavailable)
	gw.send(post("/refund", "r", "x")).expect(t, 201, "")
	if m.count("in flight POST /charge") != 1 || m.count("max_concurrent POST /charge") != 2 {
		t.Fatalf("the meter says %v", m)
	}
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "")
	gw.send(charge("new", "x")).expect(t, 201, "").replayed(t, "false")
	if m.count("in flight POST /charge") != 0 || m.count("in flight POST /refund") != 0 {
		t.Fatalf("the meter says %v", m)
	}
}

// TestMaxConcurrentExpiredRecord verifies that a busy route does not replay a record that has expired by the
// cluster's clock.
func TestMaxConcurrentExpiredRecord(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		u := startBlockingUpstream(t, "slow")
		gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: "1", Retention: "1s"})
		gw.send(charge("done", "x")).expect(t, 201, "")
		slow := gw.dial(charge("slow", "x"))
		<-u.started
		<-u.started
		gw.keeper.clockAhead.Store(2_000) // expired by the cluster's clock
		gw.send(charge("done", "x")).expect(t, 503, onced.CodeUnavailable)
		gw.keeper.clockAhead.Store(0)
		u.responses["slow"] <- created
		gw.read(slow).expect(t, 201, "")
	})
}

// TestMaxConcurrentExpiredByOwnClock does the same for the gateway's own clock.
func TestMaxConcurrentExpiredByOwnClock(t *testing.T) {
	u := startBlockingUpstream(t, "slow")
	k := newHookedKeeper()
	k.clockAhead.Store(-60_000)
	gw := startGateway(t, u.upstream, Deps{Keeper: k}, Route{Match: "POST /charge", MaxConcurrent: "1", Retention: "10s"})
	gw.send(charge("done", "x")).expect(t, 201, "")
	slow := gw.dial(charge("slow", "x"))
	<-u.started
	<-u.started
	gw.send(charge("done", "x")).expect(t, 503, onced.CodeUnavailable)
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "")
}

func TestMaxConcurrentUnprotected(t *testing.T) {
	u, m := startBlockingUpstream(t, "slow"), &countingMeter{}
	gw := startGateway(t, u.upstream, Deps{Meter: m}, Route{Match: "POST /off", Key: "off", MaxConcurrent: "1"}, Route{Match: "POST /maybe", Key: "optional", MaxConcurrent: "1"})
	slow := gw.dial(post("/off", "slow", "x"))
	<-u.started
	gw.send(post("/off", "k", "x")).expect(t, 503, onced.CodeUnavailable)
	gw.send(post("/maybe", "", "x")).expect(t, 201, "")
	gw.send(post("/nowhere", "", "x")).expect(t, 201, "")
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "")
	m.waitIdle("POST /off") // A streamed response can arrive before its slot is free.
	gw.send(post("/off", "k", "x")).expect(t, 201, "")
	if m.count("max_concurrent POST /off") != 1 {
		t.Fatalf("the meter says %v", m)
	}
}

// TestWaitingDuplicatesTakeNoSlot verifies that waiting duplicates do not prevent other operations from
// running.
func TestWaitingDuplicatesTakeNoSlot(t *testing.T) {
	u, m := startBlockingUpstream(t, "slow"), &countingMeter{}
	gw := startGateway(t, u.upstream, Deps{Meter: m}, Route{Match: "POST /charge", MaxConcurrent: "2", Wait: "20s"})
	waits := make(chan struct{}, 100)
	gw.keeper.hook(&gw.keeper.get, func() error { waits <- struct{}{}; return nil })
	slow := gw.dial(charge("slow", "x"))
	<-u.started
	var duplicates []net.Conn
	for range 5 {
		duplicates = append(duplicates, gw.dial(charge("slow", "x")))
		<-waits
	}
	gw.send(charge("new", "x")).expect(t, 201, "").replayed(t, "false")
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "").replayed(t, "false")
	for _, c := range duplicates {
		gw.read(c).expect(t, 201, "").replayed(t, "true")
	}
	gw.expectRuns(2)
	if m.count("in flight POST /charge") != 0 {
		t.Fatalf("the meter says %v", m)
	}
}

// TestWaitingDuplicateTakesOver verifies that a waiting duplicate takes over when the lease expires, but not
// while it is renewed.
func TestWaitingDuplicateTakesOver(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		u := startBlockingUpstream(t)
		gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: "1", Wait: "60s", OnUnknown: "retry", Lease: "1s"})
		id := onced.ID{Tenant: "acme", Key: "k"} // reserved by a gateway that has crashed
		print := fingerprintOf(t, gw)
		granted, err := gw.keeper.Keeper.Reserve(t.Context(), onced.ReserveRequest{ID: id, Fingerprint: print, Lease: time.Second, OnLapse: onced.Retry})
		if err != nil {
			t.Fatal(err)
		}
		looks := 0
		gw.keeper.hook(&gw.keeper.get, func() error {
			if looks++; looks <= 3 {
				_, err := gw.keeper.Keeper.Renew(context.Background(), onced.RenewRequest{ID: id, Token: granted.Record.Token})
				return err
			}
			return nil
		})
		gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
		if looks < 4 || !strings.Contains(u.upstream.request(1), "Onced-Attempt: 2\r\n") {
			t.Fatalf("after %d status calls, the upstream received\n%s", looks, u.upstream.request(1))
		}
		gw.expectRuns(1)
	})
}

// fingerprintOf returns the fingerprint of charge(key, "x").
func fingerprintOf(t *testing.T, gw *testGateway) string {
	t.Helper()
	return gw.g.config.Load().Policies[0].Digester.Sum(fingerprint.Request{Method: "POST", Path: "/charge", Body: []byte("x"), Raw: []byte("x")})
}

func TestReloadWithRunningOperations(t *testing.T) {
	u, m := startBlockingUpstream(t, "slow"), &countingMeter{}
	c := Config{Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge", MaxConcurrent: "1"}}}
	gw := startGatewayWith(t, u.upstream, c, Deps{Meter: m})
	c.Upstream = "http://" + u.upstream.ln.Addr().String()
	slow := gw.dial(charge("slow", "x"))
	<-u.started
	reload := func(limit routes.Count) {
		t.Helper()
		c.Routes[0].MaxConcurrent = limit
		if err := gw.g.Reload(c); err != nil {
			t.Fatal(err)
		}
	}
	reload("1")
	gw.send(charge("new", "x")).expect(t, 503, onced.CodeUnavailable)
	reload("2")
	gw.send(charge("new", "x")).expect(t, 201, "")
	c.Routes[0].Match = "POST /elsewhere" // removes the route while its operation runs
	reload("1")
	u.responses["slow"] <- created
	gw.read(slow).expect(t, 201, "").replayed(t, "false")
	if rec := gw.record("slow"); rec.State != onced.StateCompleted || rec.Response.Status != 201 {
		t.Fatalf("the record is %+v", rec)
	}
	c.Routes[0].Match = "POST /charge"
	reload("1")
	gw.send(charge("slow", "x")).expect(t, 201, "").replayed(t, "true")
	if m.count("in flight POST /charge") != 0 {
		t.Fatalf("the meter says %v", m)
	}
}

func TestMaxBodyMemory(t *testing.T) {
	u, m := startBlockingUpstream(t, "slow"), &countingMeter{}
	c := Config{Tenant: "header:X-Account", MaxBodyMemory: "1000", Routes: []Route{{Match: "POST /charge", MaxRequest: "800", MaxResponse: "1MiB"}}}
	gw := startGatewayWith(t, u.upstream, c, Deps{Meter: m})
	body := strings.Repeat("x", 600)
	slow := gw.dial(charge("slow", body))
	<-u.started
	for _, request := range []string{
		charge("new", body),
		"POST /charge HTTP/1.1\r\nHost: h\r\nX-Account: acme\r\nIdempotency-Key: new\r\nTransfer-Encoding: chunked\r\n\r\n258\r\n" + body + "\r\n0\r\n\r\n",
	} {
		refused := gw.send(request).expect(t, 503, onced.CodeUnavailable)
		if refused.header.Get("Retry-After") != "1" || !strings.Contains(refused.body, "max_body_memory") {
			t.Fatalf("the error has no advice:\n%v", refused)
		}
	}
	if rec := gw.record("new"); rec.State != onced.StateAbsent {
		t.Fatalf("the refused request has a record: %+v", rec)
	}
	gw.send(strings.Replace(charge("small", "x"), "acme", "other", 1)).expect(t, 201, "")
	// A response is stored even if it exceeds the limit.
	u.responses["slow"] <- "HTTP/1.1 200 OK\r\nContent-Length: 50000\r\n\r\n" + strings.Repeat("y", 50_000)
	gw.read(slow).expect(t, 200, "")
	awaitRelease := func() { // A handler can continue for a moment after the client has received the response.
		for m.count("bodies") != 0 {
			runtime.Gosched()
		}
	}
	awaitRelease()
	gw.send(charge("slow", body)).expect(t, 200, "").replayed(t, "true")
	awaitRelease()
	gw.send(charge("new", body)).expect(t, 201, "")
	drain(t, gw.g)
	if m.count("bodies") != 0 || m.maxBodies < 50_600 || m.count("max_body_memory POST /charge") != 2 {
		t.Fatalf("the meter says %v, at most %d", m, m.maxBodies)
	}
}

// TestMaxBodyMemoryPerTenant verifies that a tenant cannot use all the memory for bodies, except with a
// single request.
func TestMaxBodyMemoryPerTenant(t *testing.T) {
	u := startBlockingUpstream(t, "first")
	c := Config{Tenant: "header:X-Account", MaxBodyMemory: "1000", Routes: []Route{{Match: "POST /charge", MaxRequest: "1000"}}}
	gw := startGatewayWith(t, u.upstream, c, Deps{})
	body := strings.Repeat("x", 450)
	first := gw.dial(charge("first", body))
	<-u.started
	gw.send(charge("second", body)).expect(t, 503, onced.CodeUnavailable)
	gw.send(charge("small", "x")).expect(t, 201, "")
	gw.send(strings.Replace(charge("k", body), "acme", "other", 1)).expect(t, 201, "")
	u.responses["first"] <- created
	gw.read(first).expect(t, 201, "")
	gw.send(charge("large", body+body)).expect(t, 201, "")
	gw.g.Drain(t.Context())
	if gw.g.bodies.Used() != 0 {
		t.Errorf("tenants without requests are still counted: %v", gw.g.bodies.Used())
	}
}

// TestMaxBodyMemoryDecoded verifies that decoded bodies count, too.
func TestMaxBodyMemoryDecoded(t *testing.T) {
	u, m := startBlockingUpstream(t), &countingMeter{}
	c := Config{Tenant: "header:X-Account", MaxBodyMemory: "1000", Routes: []Route{{Match: "POST /charge", MaxRequest: "1000"}}}
	gw := startGatewayWith(t, u.upstream, c, Deps{Meter: m})
	for size, status := range map[int]int{900: 201, 995: 503} {
		body := encode(t, strings.Repeat("x", size), "gzip")
		gw.send(charge(fmt.Sprint("k", size), body, "Content-Encoding: gzip")).expect(t, status, "")
	}
	if m.count("bodies") != 0 {
		t.Fatalf("the meter says %v", m)
	}
}

func TestSlowBody(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		u, m := startBlockingUpstream(t), &countingMeter{}
		c := Config{Tenant: "header:X-Account", BodyTimeout: "1s", Routes: []Route{{Match: "POST /charge"}}}
		gw := startGatewayWith(t, u.upstream, c, Deps{Meter: m})
		request := charge("k", "0123456789")
		r := gw.send(request[:len(request)-1]).expect(t, 400, onced.CodeInvalidRequest)
		if !strings.Contains(r.body, "too slowly") || !strings.Contains(r.body, `"retry":"same_key"`) || m.count("slow_body POST /charge") != 1 || m.count("bodies") != 0 {
			t.Fatalf("%v; the meter says %v", r, m)
		}
		if rec := gw.record("k"); rec.State != onced.StateAbsent {
			t.Fatalf("the record is %+v", rec)
		}
		gw.expectRuns(0)
		gw.send(request).expect(t, 201, "")
	})
}

// TestStalledProtectedUpload verifies that a client that sends most of a body quickly cannot occupy memory for
// a long time.
func TestStalledProtectedUpload(t *testing.T) {
	testInMemory(t, echo, func(t *testing.T, c *http.Client) {
		body, in := io.Pipe()
		var sender sync.WaitGroup
		defer sender.Wait()
		defer in.Close()
		sender.Go(func() {
			_, err := in.Write(make([]byte, 900<<10))
			for err == nil { // sending a few bytes in time does not help
				time.Sleep(10*time.Second - time.Second)
				_, err = in.Write([]byte("x"))
			}
		})
		r, _ := http.NewRequest("POST", "http://gateway/charge", body)
		r.Header.Set(onced.KeyHeader, "k")
		start := time.Now()
		resp, err := c.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		if resp.StatusCode != 400 || !strings.Contains(string(text), "too slowly") || time.Since(start).Round(time.Second) != 10*time.Second {
			t.Fatalf("after %v: %d %s", time.Since(start), resp.StatusCode, text)
		}
	}, Route{Match: "POST /charge"})
}

func TestExtendDeadline(t *testing.T) {
	s := &routes.Settings{BodyTimeout: 10 * time.Second, BodyRate: 16 << 10}
	start := time.Unix(1000, 0)
	for _, tc := range []struct {
		left time.Duration // until the old deadline
		n    int           // bytes that have arrived
		want time.Duration // until the new one
	}{
		{10 * time.Second, 0, 10 * time.Second}, {0, 8 << 10, 500 * time.Millisecond}, {5 * time.Second, 32 << 10, 7 * time.Second}, {9 * time.Second, 1 << 20, 10 * time.Second},
	} {
		if got := extendDeadline(s, start.Add(tc.left), start, tc.n).Sub(start); got != tc.want {
			t.Errorf("%v left, %d bytes: %v left, want %v", tc.left, tc.n, got, tc.want)
		}
	}
}

// TestGrowBody verifies that the memory for a body depends on the data received, and not on the Content-Length.
func TestGrowBody(t *testing.T) {
	for _, announced := range []int64{-1, 0, 1, 100, 1 << 30} {
		body := growBody(nil, announced)
		if cap(body) < 1 || cap(body) > maxPiece || announced >= 0 && int64(cap(body)) > announced+1 {
			t.Errorf("length %d, nothing sent: the capacity is %d", announced, cap(body))
		}
		if announced < 1 {
			continue
		}
		sent := int(min(announced, 1<<20))
		for len(body) < sent {
			body = growBody(body, announced)
			body = body[:min(cap(body), sent)]
		}
		if cap(body) > 2*len(body)+maxPiece {
			t.Errorf("length %d, %d sent: the capacity is %d", announced, len(body), cap(body))
		}
	}
}

// TestSlowBodiesTakeNoSlot verifies that a thousand clients that stop sending do not count toward
// max_concurrent.
func TestSlowBodiesTakeNoSlot(t *testing.T) {
	u, m := startBlockingUpstream(t), &countingMeter{}
	gw := startGateway(t, u.upstream, Deps{Meter: m}, Route{Match: "POST /charge", MaxConcurrent: "16"})
	request := charge("slow", strings.Repeat("x", 100_000))
	const slow = 1000
	for i := range slow {
		gw.dial(request[:[]int{20, 120, len(request) - 50_000, len(request) - 1}[i%4]]) // at different points of the request
	}
	m.waitFor("bodies", slow/2*40_000) // the bodies have arrived
	for i := range 200 {
		gw.send(charge(fmt.Sprint("k", i/2), "x", "Connection: close")).expect(t, 201, "")
		if i%2 == 0 {
			<-u.started
		}
	}
	gw.expectRuns(100)
	if m.count("max_concurrent POST /charge") != 0 {
		t.Fatalf("the meter says %v", m)
	}
}

func TestFullRouteAndAnotherAccount(t *testing.T) {
	for name, c := range map[string]struct {
		limit    routes.Count
		accounts int // that hold the slots
		served   bool
	}{
		"one account has filled the default":    {"", 1, true},
		"a few accounts have":                   {"", 8, true},
		"each slot has an account of its own":   {"", 1024, false},
		"an explicit limit equals that default": {"1024", 1, false},
	} {
		t.Run(name, func(t *testing.T) {
			u := startBlockingUpstream(t, "first")
			gw := startGateway(t, u.upstream, Deps{}, Route{Match: "POST /charge", MaxConcurrent: c.limit})
			slots := gw.g.config.Load().limiters["POST /charge"]
			for i := range 1024 {
				slots.acquire(fmt.Sprint(i % c.accounts))
			}
			if !c.served {
				gw.send(charge("new", "x")).expect(t, 503, onced.CodeUnavailable)
				return
			}
			gw.send(charge("new", "x")).expect(t, 201, "")
			<-u.started
			first := gw.dial(charge("first", "x"))
			<-u.started
			gw.send(charge("second", "x")).expect(t, 503, onced.CodeUnavailable)
			u.responses["first"] <- created
			gw.read(first).expect(t, 201, "")
		})
	}
}

// strainedKeeper decides 200 reserves per second, in order.
type strainedKeeper struct {
	onced.Keeper
	turn  chan struct{}
	reads atomic.Int64
}

func (k *strainedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	k.turn <- struct{}{}
	time.Sleep(5 * time.Millisecond)
	<-k.turn
	return k.Keeper.Reserve(ctx, r)
}

func (k *strainedKeeper) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	k.reads.Add(1)
	time.Sleep(time.Millisecond)
	return k.Keeper.Get(ctx, r)
}

func TestOverloadedClusterIsLeftAlone(t *testing.T) {
	route := with(plainRoute, func(r *Route) { r.MaxConcurrent = "200" })
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		k := &strainedKeeper{Keeper: s.g.Keeper, turn: make(chan struct{}, 1)}
		s.g.Keeper, s.g.gated.Keeper = k, k
		s.pay("paid").want(201)
		paid, _ := s.g.gated.place("paid")

		var flood sync.WaitGroup
		for i := range 1800 {
			key := fmt.Sprint("new-", i)
			if place, _ := s.g.gated.place(onced.Key(key)); place == paid {
				continue
			}
			flood.Go(func() {
				if r := s.pay(key); i > 1200 && r.took > 400*time.Millisecond {
					s.t.Errorf("%s took %v", key, r.took)
				}
			})
			if i == 500 {
				flood.Go(func() { s.pay("paid").want(201) })
			}
			time.Sleep(time.Second / 600)
		}
		flood.Wait()
		s.locked(func() {
			if s.runs < 600 || k.reads.Load() > 5 {
				s.t.Errorf("%d of 600 possible requests ran, and the refusals called the cluster %d times", s.runs, k.reads.Load())
			}
		})
	})
}

func TestFullRouteLimitsItsReads(t *testing.T) {
	runTill(t, Config{Routes: []Route{plainRoute}}, func(s *till) {
		s.pay("paid").want(201)
		k := &strainedKeeper{Keeper: s.g.Keeper}
		s.g.Keeper = k
		s.g.config.Load().limiters[plainRoute.Match].limit.Store(0)
		var refused []<-chan tillReply
		for i := range 100 {
			refused = append(refused, s.begin(func() tillReply { return s.pay(fmt.Sprint("new-", i)) }))
		}
		s.pay("paid").want(201)
		for _, reply := range refused {
			(<-reply).want(503)
		}
		if got := k.reads.Load(); got != 33 {
			s.t.Errorf("the gateway read %d keys, want 32 new ones and the retry", got)
		}
	})
}
