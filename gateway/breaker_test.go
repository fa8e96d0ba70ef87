package gateway

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

var plainRoute = Route{Match: "POST /orders/{order}/pay"}

// failTen sends ten requests of different accounts for different orders.
func (s *till) failTen(status string) {
	for i := range 10 {
		s.post(fmt.Sprint("/orders/f", i, "/pay"), fmt.Sprint("f", i), "Status", status, "Charges", "no", "X-Account", fmt.Sprint("a", i),
			"Body", strings.Repeat("x", i+1))
	}
}

func (r tillReply) stopped() {
	r.t.Helper()
	r.want(503, `"code":"upstream_unavailable"`, `"retry":"same_key"`)
}

func TestWhereTheBreakerIsOn(t *testing.T) {
	for _, c := range []struct {
		name, account, status string
		route                 Route
		stops                 bool
	}{
		{"hold", "", "502", plainRoute, true},
		{"408", "", "408", plainRoute, true},
		{"lookup", "", "502", with(plainRoute, addLookup), true},
		{"guard", "", "502", payOnce, true},
		{"pays", "", "502", paysRoute(), true},
		{"off", "", "502", with(plainRoute, func(r *Route) { r.Breaker = new(false) }), false},
		{"retry", "", "502", with(plainRoute, func(r *Route) { r.OnUnknown = "retry" }), false},
		{"observe", "", "502", with(plainRoute, func(r *Route) { r.Mode, r.Breaker = "observe", new(true) }), false},
		{"single", "single", "502", plainRoute, false},
		{"single, on", "single", "502", with(plainRoute, func(r *Route) { r.Breaker = new(true) }), true},
		{"released", "", "503", with(plainRoute, func(r *Route) { r.Release = []string{"503"} }), false},
		{"an unknown 400", "", "400", with(plainRoute, func(r *Route) { r.Store = []string{"2xx"} }), false},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.route.Wait = "0s"
			runTill(t, Config{Tenant: c.account, Routes: []Route{c.route}}, func(s *till) {
				s.failTen(c.status)
				s.pay("trial", "Status", c.status, "Charges", "no", "X-Account", "a0")
				lookups := len(s.lookups)
				if !c.stops {
					s.post("/orders/8/pay", "new").want(201)
					return
				}
				s.keeper.hook(&s.keeper.reserve, unavailable)
				s.post("/orders/8/pay", "new").stopped()
				s.want(11, lookups)
			})
		})
	}
}

func TestBreakerDelaysWithoutWait(t *testing.T) {
	runTill(t, Config{Routes: []Route{plainRoute}}, func(s *till) {
		for row := range 30 {
			status := http.StatusCreated
			if row < 12 {
				status = http.StatusInternalServerError
			}
			s.post(fmt.Sprint("/orders/", row, "/pay"), fmt.Sprint(row), "Status", fmt.Sprint(status)).want(status)
		}
		running := s.begin(func() tillReply { return s.pay("slow", "Takes", "1s") })
		s.pay("slow").want(409, "request_in_progress") // A duplicate still does not wait.
		(<-running).want(201)
	})
}

func TestBreakerRefusesOnlyNewKeys(t *testing.T) {
	route := with(plainRoute, addLookup)
	route.Wait = "0s"
	runTill(t, Config{Routes: []Route{route, {Match: "POST /refund"}}}, func(s *till) {
		s.pay("done").want(201)
		s.pay("lost", "Status", "500").want(500)
		running := s.begin(func() tillReply { return s.pay("running", "Takes", "1s") })
		s.failTen("502")
		if err := s.g.Reload(s.config); err != nil {
			s.t.Fatal(err)
		}
		s.pay("done").want(201)
		s.pay("done", "Body", "[]").want(409, "conflict")
		s.pay("lost").want(200, "receipt")
		s.pay("running").want(409, "request_in_progress")
		s.post("/refund", "other").want(201)
		(<-running).want(201)
		s.pay("first-trial", "Status", "502").want(502)
		s.pay("new").stopped()

		status := admin.ClusterStatus{Reported: s.g.RecentCounts()}
		status.Assess(time.Now())
		if !strings.Contains(fmt.Sprint(status.Hints), `circuit breaker of "POST /orders/{order}/pay"`) {
			s.t.Errorf("the status has the hints %q", status.Hints)
		}

		time.Sleep(4 * time.Second)
		s.pay("done").want(201) // Neither this nor a 4xx uses up the trial.
		s.pay("invalid", "Status", "400").want(400)
		trial := s.begin(func() tillReply { return s.pay("trial", "Takes", "1s") })
		s.pay("new").stopped()
		(<-trial).want(201)
		s.pay("fails", "Status", "500").want(500)
		s.pay("new").want(201)
	})
}

// stall stops the route, and leaves no trial for the next six seconds.
func (s *till) stall() {
	s.failTen("502")
	time.Sleep(time.Minute)
	s.post("/orders/8/pay", "trial", "Status", "502").want(502)
}

func TestDelayedRequest(t *testing.T) {
	route := with(plainRoute, func(r *Route) { r.Wait, r.MaxConcurrent = "3s", "1" })
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		s.pay("done").want(201)
		s.stall()
		delayed := s.begin(func() tillReply { return s.pay("new") })
		if _, err := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "new"}}); onced.CodeOf(err) != onced.CodeKeyNotFound {
			s.t.Errorf("the delayed request has a record: %v", err)
		}
		if r := s.pay("done").want(201); r.took != 0 {
			s.t.Errorf("the replay took %s", r.took)
		}
		r := <-delayed
		r.stopped()
		if r.took != 3*time.Second {
			s.t.Errorf("the refusal took %s", r.took)
		}
		time.Sleep(2 * time.Second)
		first := s.begin(func() tillReply { return s.pay("new") })
		s.pay("new").want(201)
		(<-first).want(201)
		s.want(13, 0)
	})
}

func TestDelayedRequestEndsWithItsCaller(t *testing.T) {
	for _, leaves := range []string{"while delayed", "while reserving", "never, but the gateway stops"} {
		t.Run(leaves, func(t *testing.T) {
			runTill(t, Config{Routes: []Route{with(plainRoute, func(r *Route) { r.Wait = "30s" })}}, func(s *till) {
				s.stall()
				ctx, leave := context.WithCancel(s.t.Context())
				defer leave()
				w := httptest.NewRecorder()
				r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/orders/7/pay", nil)
				r.Header = http.Header{onced.KeyHeader: {"new"}, "X-Account": {"acme"}}
				delayed := s.begin(func() tillReply {
					s.g.ServeHTTP(w, r)
					return tillReply{w, s.t, 0}
				})
				switch leaves {
				case "while delayed":
					time.Sleep(5 * time.Second)
					leave()
				case "while reserving":
					s.keeper.hook(&s.keeper.reserve, func() error { leave(); return nil })
				default:
					s.restart()
				}
				(<-delayed).want(503, `"retry":"same_key"`)
				time.Sleep(time.Minute)
				s.want(11, 0)
				s.pay("new").want(201)
			})
		})
	}
}

func TestDelayedRequestsLeaveMemoryForReplays(t *testing.T) {
	route := with(plainRoute, func(r *Route) { r.Wait = "3s" })
	runTill(t, Config{MaxBodyMemory: "1MiB", Routes: []Route{route}}, func(s *till) {
		body := strings.Repeat("x", 100<<10)
		s.pay("done", "Body", body).want(201)
		s.stall()
		var replies []<-chan tillReply
		for i, account := range []string{"acme", "acme", "acme", "b", "b", "c"} {
			replies = append(replies, s.begin(func() tillReply { return s.pay(fmt.Sprint("new", i), "Body", body, "X-Account", account) }))
		}
		s.pay("done", "Body", body).want(201)
		var took []time.Duration
		for _, reply := range replies {
			r := <-reply
			r.stopped()
			took = append(took, r.took)
		}
		if got := fmt.Sprint(took); got != "[3s 3s 0s 3s 3s 0s]" {
			s.t.Errorf("the refusals took %s", got)
		}
	})
}

func TestWaitCoversALookup(t *testing.T) {
	for _, c := range []struct {
		name   string
		route  Route
		wait   Duration
		status int
		took   time.Duration
	}{
		{"lookup", with(plainRoute, addLookup), "30s", 201, 5 * time.Second},
		{"guard", with(payOnce, addLookup), "30s", 201, 5 * time.Second},
		{"pays", paysRoute(func(r *Route) { r.ProbeAfter = "5s" }), "30s", 201, 5 * time.Second},
		{"the wait is too short", with(plainRoute, addLookup), "4s", 409, 0},
		{"no lookup", plainRoute, "30s", 409, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.route.Wait, c.route.MaxConcurrent = c.wait, "1"
			runTill(t, Config{Routes: []Route{c.route}}, func(s *till) {
				s.pay("k", "Status", "500", "Charges", "no").want(500)
				retry := s.begin(func() tillReply { return s.pay("k") })
				s.post("/orders/8/pay", "other", "Charges", "no").want(201) // The retry holds no slot.
				if r := (<-retry).want(c.status); r.took < c.took || r.took > 2*c.took || len(s.lookups) > 9 {
					s.t.Errorf("the retry took %s and %d lookups", r.took, len(s.lookups))
				}
			})
		})
	}
}

// outage is a service in trouble behind one gateway with the default settings, in virtual time.
type outage struct {
	rate      int           // of new keys, per second
	lasts     time.Duration // of the traffic
	accounts  int           // 0 means 100
	lookup    bool
	noBreaker bool
	wait      Duration
	timeout   Duration
	patience  time.Duration // after which a client leaves; 0 means an hour
	retries   bool          // a client retries after a 503, as Retry-After says

	// serve returns how long the service takes, and its status. at is the time since the start.
	serve func(at time.Duration, account string, random *rand.Rand) (time.Duration, int)
}

// damage is the result of an outage.
type damage struct {
	keys, succeeded int
	served          int           // clients that got a 201 before they left
	unknown         int           // attempts
	forOperator     int           // keys, when all is quiet
	refused         int           // requests, apart from those of the account 0
	lastFailure     time.Duration // when the last request was sent that got no 201
}

func (c outage) run(t *testing.T) (d damage) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var mu sync.Mutex
		start, random, listener := time.Now(), rand.New(rand.NewPCG(1, 2)), memnet.Listen()
		var charged sync.Map
		service := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				if _, ok := charged.Load(r.FormValue("key")); !ok {
					notExecuted(w, r)
				}
				return
			}
			mu.Lock()
			takes, status := c.serve(time.Since(start), r.Header.Get("X-Account"), random)
			mu.Unlock()
			if status == http.StatusCreated {
				if _, again := charged.Swap(r.Header.Get(onced.KeyHeader), true); again {
					t.Error("a key was charged twice")
				}
			}
			select {
			case <-time.After(takes):
				w.WriteHeader(status)
			case <-r.Context().Done():
			}
		})}
		go service.Serve(listener)
		defer service.Close()

		route, table := Route{Match: "POST /charge", Wait: c.wait, Timeout: c.timeout}, newHookedKeeper()
		if c.lookup {
			route.OnUnknown, route.Probe = "probe", "GET /charges?key={key}"
		}
		if c.noBreaker {
			route.Breaker = new(false)
		}
		g, err := New(Config{Upstream: "http://service", Tenant: "header:X-Account", Routes: []Route{route}}, Deps{
			Keeper: table, Dial: listener.Dial, Logger: slog.New(slog.DiscardHandler),
			Observe: func(e Event) {
				mu.Lock()
				defer mu.Unlock()
				switch {
				case e.Outcome == Executed:
					d.succeeded++
					return
				case e.Outcome == Unknown:
					d.unknown++
				case e.Outcome == Refused && e.Request.Header.Get("X-Account") != "0":
					d.refused++
				}
				if e.Request != nil {
					d.lastFailure = max(d.lastFailure, time.Since(start)-e.Duration)
				}
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer g.Drain(t.Context())

		d.keys = c.rate * int(c.lasts.Seconds())
		account := func(key int) string { return strconv.Itoa(key % cmp.Or(c.accounts, 100)) }
		var clients sync.WaitGroup
		for key := range d.keys {
			clients.Go(func() {
				if c.send(g, account(key), key) {
					mu.Lock()
					defer mu.Unlock()
					d.served++
				}
			})
			time.Sleep(time.Second / time.Duration(c.rate))
		}
		clients.Wait()
		time.Sleep(2 * time.Minute)
		for key := range d.keys {
			if rec, _ := table.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: account(key), Key: onced.Key(strconv.Itoa(key))}}); rec.State == onced.StateUnknown {
				d.forOperator++
			}
		}
	})
	t.Logf("%d keys: %d succeeded, %d served, %d unknown, %d for an operator; %d refusals; the last failure was at %s",
		d.keys, d.succeeded, d.served, d.unknown, d.forOperator, d.refused, d.lastFailure)
	return d
}

// send reports whether the client got a 201 before it left.
func (c outage) send(g *Gateway, account string, key int) bool {
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(c.patience, time.Hour))
	defer cancel()
	for {
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/charge", nil)
		r.Header = http.Header{"X-Account": {account}, onced.KeyHeader: {strconv.Itoa(key)}}
		g.ServeHTTP(w, r)
		if !c.retries || w.Code != http.StatusServiceUnavailable {
			return w.Code == http.StatusCreated && ctx.Err() == nil
		}
		seconds, _ := strconv.Atoi(w.Header().Get("Retry-After"))
		time.Sleep(time.Duration(seconds) * time.Second)
	}
}

const (
	promptly    = 20 * time.Millisecond
	serviceDown = 10 * time.Second // enough to show the breaker how much the service can do
	serviceBack = serviceDown + time.Minute
)

// badMinute returns an outage in which a share of the requests gets 502 after a time.
func badMinute(after time.Duration, share float64) outage {
	return outage{rate: 100, lasts: serviceBack + 11*time.Second, serve: func(at time.Duration, _ string, r *rand.Rand) (time.Duration, int) {
		if at >= serviceDown && at < serviceBack && r.Float64() < share {
			return after, http.StatusBadGateway
		}
		return promptly, http.StatusCreated
	}}
}

// overload returns a minute in which a service with a queue gets three times what it can do.
func overload(rate int) outage {
	var free time.Duration
	return outage{rate: rate, lasts: time.Minute, serve: func(at time.Duration, _ string, r *rand.Rand) (time.Duration, int) {
		free = max(free, at) + time.Duration((1.5+3*r.Float64())*float64(time.Second))/time.Duration(rate)
		return free - at, http.StatusCreated
	}}
}

func testOutage(t *testing.T, long bool) {
	for _, c := range []struct {
		name     string
		after    time.Duration
		share    float64
		accounts int
		lookup   bool
		most     int // keys for an operator
		quick    bool
	}{
		{"502", promptly, 1, 0, false, 40, true},
		{"502 with a lookup", promptly, 1, 0, true, 0, true},
		{"502 for one account", promptly, 1, 1, false, 40, false},
		{"502 for two accounts", promptly, 1, 2, false, 40, false},
		{"502 for three accounts", promptly, 1, 3, false, 40, false},
		{"502 after a second", time.Second, 1, 0, false, 130, false},
		{"half fails", promptly, 0.5, 0, false, 3100, false},
		{"a hang", time.Hour, 1, 0, false, 1050, false},
	} {
		if !c.quick && !long {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			o := badMinute(c.after, c.share)
			o.accounts, o.lookup = c.accounts, c.lookup
			for _, o.wait = range []Duration{"30s", "0s"} {
				if d := o.run(t); d.forOperator > c.most || d.unknown < 10 || d.lastFailure >= serviceBack+10*time.Second {
					t.Errorf("wait %s: want at most %d keys for an operator, and no failure ten seconds after the outage", o.wait, c.most)
				}
			}
			o.noBreaker = true
			if long && !c.lookup && o.run(t).forOperator < 2000 {
				t.Error("the outage is harmless without the breaker")
			}
		})
	}
}

func testOverloadedService(t *testing.T, long bool) {
	rates := []int{15}
	if long {
		rates = []int{6, 15, 30, 100}
	}
	for _, rate := range rates {
		for _, variant := range []string{"plain", "no wait", "lookup", "retries", "one account", "no breaker"} {
			t.Run(fmt.Sprint(rate, " per second, ", variant), func(t *testing.T) {
				o := overload(rate)
				o.lookup, o.retries, o.noBreaker = variant == "lookup", variant == "retries", variant == "no breaker"
				if variant != "no wait" {
					o.wait = "30s"
				}
				if variant == "one account" {
					o.accounts = 1
				}
				switch d := o.run(t); {
				case o.noBreaker:
					if rate < 100 && d.unknown < d.keys/4 { // At 100, max_concurrent limits the queue.
						t.Error("the overload is harmless without the breaker")
					}
				case d.unknown*100 >= d.succeeded:
					t.Error("want under 1 percent unknown")
				case d.succeeded < d.keys/3, o.retries && d.succeeded != d.keys:
					t.Error("the service could have done more")
				}
			})
		}
	}
}

// slowdown returns an outage in which a service that was quick takes as long as slow says, and always succeeds.
func slowdown(rate int, lasts time.Duration, slow func(at time.Duration, r *rand.Rand) time.Duration) outage {
	return outage{rate: rate, lasts: lasts, serve: func(at time.Duration, _ string, r *rand.Rand) (time.Duration, int) {
		if at < serviceDown {
			return promptly, http.StatusCreated
		}
		return slow(at, r), http.StatusCreated
	}}
}

// testPriceOfDelays limits what delays and quick trials may cost, compared with a breaker that only refuses.
func testPriceOfDelays(t *testing.T) {
	const second = time.Second
	mostFail := badMinute(promptly+time.Microsecond, 0.8) // No failure ends just as another request starts.

	hang := badMinute(time.Hour, 1)
	hang.rate = 10
	hang.timeout = "2m"

	var free time.Duration
	oneWorker := slowdown(1, 5*time.Minute, func(at time.Duration, _ *rand.Rand) time.Duration {
		free = max(free, at) + 3*second
		return free - at
	})

	neverQuick := overload(1)
	neverQuick.lasts = 5 * time.Minute

	impatient := overload(15)
	impatient.lasts = 3 * time.Minute
	impatient.patience = 30 * second

	mixedBatch := slowdown(10, 100*second, func(_ time.Duration, r *rand.Rand) time.Duration {
		return 12*second + time.Duration(r.Int64N(int64(17*second)))
	})

	for _, c := range []struct {
		name        string
		outage      outage
		wait        Duration
		leastServed int
		mostUnknown int
	}{
		// The comments have the results of release 1.2.0.
		{"80 percent fail", mostFail, "30s", 4000, 500},                // 1,909 and 184
		{"a hang with a long timeout", hang, "30s", 400, 308},          // 208 and 308
		{"one worker", oneWorker, "30s", 30, 0},                        // 39 and 0
		{"one worker that was never quick", neverQuick, "30s", 13, 59}, // 13 and 59
		{"impatient clients", impatient, "30s", 850, 0},                // 1,027 and 0
		{"a mixed batch without wait", mixedBatch, "0s", 955, 0},       // 961 and 0
	} {
		t.Run(c.name, func(t *testing.T) {
			c.outage.wait = c.wait
			d := c.outage.run(t)
			if d.served < c.leastServed || d.unknown > c.mostUnknown {
				t.Errorf("want at least %d served, and at most %d unknown", c.leastServed, c.mostUnknown)
			}
		})
	}
}

// TestOverloadAfterAStall verifies that a silence, which makes a queue look like slow work, does not start all delayed requests.
func TestOverloadAfterAStall(t *testing.T) {
	o := overload(15)
	o.wait, o.lookup = "30s", true
	serve := o.serve
	o.serve = func(at time.Duration, account string, r *rand.Rand) (time.Duration, int) {
		stall := time.Duration(0)
		if at > 2*time.Second {
			stall = max(11*time.Second-at, 0)
		}
		takes, status := serve(at+stall, account, r)
		return stall + takes, status
	}
	if d := o.run(t); d.unknown*100 >= d.succeeded {
		t.Error("want under 1 percent unknown")
	}
}

// TestSlowerService verifies that refusals end with the first slow response. Until then, the service could also be hanging.
func TestSlowerService(t *testing.T) {
	const slow = 20 * time.Second
	o := outage{rate: 10, lasts: 90 * time.Second, serve: func(at time.Duration, _ string, _ *rand.Rand) (time.Duration, int) {
		if at < serviceDown {
			return promptly, http.StatusCreated
		}
		return slow, http.StatusCreated
	}}
	if d := o.run(t); d.unknown > 0 || d.lastFailure > serviceDown+slow {
		t.Error("want no failure after the first slow response")
	}
}

func testBreakerLeavesAWorkingServiceAlone(t *testing.T, long bool) {
	lasts := 30 * time.Second
	if long {
		lasts = 10 * time.Minute
	}
	for _, c := range []struct {
		name        string
		least, most time.Duration
		errors      float64
		badAccount  time.Duration // after which the account 0 gets 500
	}{
		{"random errors", promptly, promptly, 0.05, 0},
		{"1 to 25 seconds", time.Second, 25 * time.Second, 0, 0},
		{"one account fails", promptly, promptly, 0, promptly},
		{"one account hangs", promptly, promptly, 0, time.Hour},
		{"all at once", time.Second, 25 * time.Second, 0.05, promptly},
		{"always 19 seconds", 19 * time.Second, 19 * time.Second, 0, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := outage{rate: 50, lasts: lasts, accounts: 4, serve: func(_ time.Duration, account string, r *rand.Rand) (time.Duration, int) {
				switch {
				case account == "0" && c.badAccount > 0:
					return c.badAccount, http.StatusInternalServerError
				case r.Float64() < c.errors:
					return promptly, http.StatusInternalServerError
				}
				return c.least + time.Duration(r.Int64N(int64(c.most-c.least+1))), http.StatusCreated
			}}
			d := o.run(t)
			if d.refused > 0 || c.badAccount == 0 && d.succeeded+d.unknown != d.keys {
				t.Error("want no refusal")
			}
		})
	}
}
