package gateway

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// till is a service behind a gateway, in virtual time. The headers of a request determine what it does: Takes, Status,
// Outcome, Location, Sets, Size, Reads, and Lookup-Status. It charges unless Charges is no. Its lookup finds only the charges of the caller's login.
type till struct {
	t        *testing.T
	config   Config
	keeper   *hookedKeeper
	listener *memnet.Listener
	g        *Gateway
	log      *logBuffer
	looksUp  bool // in the background

	mu          sync.Mutex
	runs        int
	charged     map[[2]string]bool // by login and key
	lookups     []http.Header      // for keys that are not decoys
	found       http.Header        // added to the response of a lookup that finds a charge
	lookupFails bool
	outcomes    []Outcome
	order       http.HandlerFunc // responds to the lookup of pays; nil means that any charge has paid every order
	admits      func() bool      // is a rate limiter in front of everything; nil means none
	last        http.Header      // of the last operation
}

var (
	orderLabel = map[string]string{"order": "path:order"}
	payOnce    = Route{Match: "POST /orders/{order}/pay", Labels: orderLabel, OncePer: &Guard{Label: "order"}}
)

// with returns a changed copy of a route.
func with(r Route, change func(*Route)) Route {
	change(&r)
	return r
}

func addLookup(r *Route) {
	r.OnUnknown, r.Probe, r.ProbeAfter = "probe", "GET /charges?key={key}", "5s"
}

func runTill(t *testing.T, c Config, test func(*till)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T) {
		c.Upstream, c.Tenant = "http://service", cmp.Or(c.Tenant, "header:X-Account")
		s := &till{t: t, config: c, log: newLogBuffer(), keeper: newHookedKeeper(), listener: memnet.Listen(), charged: map[[2]string]bool{}}
		service := &http.Server{Handler: s}
		go service.Serve(s.listener)
		defer service.Close()
		s.restart()
		defer s.stop()
		test(s)
	})
}

// restart replaces the gateway, which forgets all requests.
func (s *till) restart() {
	s.stop()
	observe := func(e Event) { s.locked(func() { s.outcomes = append(s.outcomes, e.Outcome) }) }
	var err error
	if s.g, err = New(s.config, Deps{
		Keeper: s.keeper, Lookups: s.keeper, Dial: s.listener.Dial, Logger: slog.New(slog.NewTextHandler(s.log, nil)), Observe: observe,
	}); err != nil {
		s.t.Fatal(err)
	}
	if !s.looksUp {
		s.g.resolver.Suspend()
	}
}

func (s *till) stop() {
	if s.g == nil {
		return
	}
	if err := s.g.Drain(s.t.Context()); err != nil {
		s.t.Error(err)
	}
}

func (s *till) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// ServeHTTP implements the service.
func (s *till) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Header.Get("Reads") != "no" {
		io.Copy(io.Discard, r.Body)
	}
	admitted := true
	if s.locked(func() { admitted = s.admits == nil || s.admits() }); !admitted {
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	charge := [2]string{r.Header.Get("Authorization"), r.Header.Get(onced.KeyHeader)}
	if strings.HasSuffix(r.URL.Path, "/payment") {
		s.lookUpOrder(w, r)
		return
	}
	if r.Method == http.MethodGet {
		s.locked(func() { s.lookUp(w, r, charge) })
		return
	}
	s.locked(func() { s.runs, s.last, s.charged[charge] = s.runs+1, r.Header, r.Header.Get("Charges") != "no" })
	takes, _ := time.ParseDuration(r.Header.Get("Takes"))
	time.Sleep(takes)
	w.Header()[onced.OutcomeHeader], w.Header()["Location"] = r.Header["Outcome"], r.Header["Location"]
	w.Header()["Set-Cookie"] = r.Header["Sets"]
	status, _ := strconv.Atoi(cmp.Or(r.Header.Get("Status"), "201"))
	size, _ := strconv.Atoi(r.Header.Get("Size"))
	w.WriteHeader(status)
	fmt.Fprint(w, "receipt", strings.Repeat(" ", size))
}

func (s *till) lookUp(w http.ResponseWriter, r *http.Request, charge [2]string) {
	if !isDecoy(r) {
		s.lookups = append(s.lookups, r.Header)
	}
	switch {
	case r.Header.Get("Lookup-Status") != "":
		status, _ := strconv.Atoi(r.Header.Get("Lookup-Status"))
		w.WriteHeader(status)
	case s.lookupFails:
		w.WriteHeader(http.StatusBadGateway)
	case s.charged[charge]:
		for name, values := range s.found {
			w.Header()[name] = values
		}
		fmt.Fprint(w, "receipt")
	default:
		notExecuted(w, r)
	}
}

// tillReply is a response of the gateway.
type tillReply struct {
	*httptest.ResponseRecorder
	t    *testing.T
	took time.Duration
}

// pay pays the order 7. headers are names and values.
func (s *till) pay(key string, headers ...string) tillReply {
	return s.post("/orders/7/pay", key, headers...)
}

func (s *till) post(target, key string, headers ...string) tillReply {
	h := http.Header{onced.KeyHeader: {key}, "X-Account": {"acme"}, "Authorization": {"Bearer one"}}
	if key == "" {
		delete(h, onced.KeyHeader)
	}
	for i := 0; i < len(headers); i += 2 {
		h.Set(headers[i], headers[i+1])
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(cmp.Or(h.Get("Method"), http.MethodPost), target, strings.NewReader(cmp.Or(h.Get("Body"), "{}")))
	r.Header = h
	start := time.Now()
	s.g.ServeHTTP(w, r)
	return tillReply{w, s.t, time.Since(start)}
}

// begin starts a request, and returns when it is blocked.
func (s *till) begin(request func() tillReply) <-chan tillReply {
	reply := make(chan tillReply, 1)
	go func() { reply <- request() }()
	synctest.Wait()
	return reply
}

// want verifies the status of a response, and that its body contains the texts. No client may see a mark.
func (r tillReply) want(status int, texts ...string) tillReply {
	r.t.Helper()
	for _, text := range append(texts, "") {
		if r.Code != status || !strings.Contains(r.Body.String(), text) || r.Header()[onced.OutcomeHeader] != nil {
			r.t.Fatalf("got %d %v %.300s, want %d with %q", r.Code, r.Header(), r.Body, status, texts)
		}
	}
	return r
}

// refused verifies that a guard has refused the request, with this advice.
func (r tillReply) refused(code onced.Code, advice onced.Advice) tillReply {
	r.t.Helper()
	r.want(http.StatusConflict, `"code":"`+string(code)+`"`, `"retry":"`+string(advice)+`"`)
	if h := r.Header(); h["Idempotency-Replayed"] != nil || (h["Retry-After"] != nil) != (advice == onced.RetrySameKey) || strings.Contains(r.Body.String(), "receipt") {
		r.t.Fatalf("the refusal is %v %s", h, r.Body)
	}
	return r
}

func (r tillReply) done() tillReply {
	r.t.Helper()
	return r.refused(onced.CodeGuardDone, onced.RetryStop)
}

// want verifies the number of operations and of lookups that the service has received.
func (s *till) want(runs, lookups int) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.runs != runs || len(s.lookups) != lookups {
		s.t.Fatalf("got %d operations and %d lookups, want %d and %d", s.runs, len(s.lookups), runs, lookups)
	}
}

func TestOncePer(t *testing.T) {
	refund := Route{Match: "POST /orders/{order}/refund", Labels: orderLabel, OncePer: payOnce.OncePer}
	runTill(t, Config{Routes: []Route{payOnce, refund}}, func(s *till) {
		first := s.begin(func() tillReply { return s.pay("a", "Takes", "1s", "Status", "402") })
		s.pay("b").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		s.pay("b", "Prefer", "respond-async").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		(<-first).want(402)
		s.pay("b").want(201)
		s.post("/ORDERS/%37/pay/", "c").done()
		s.pay("a").want(402)
		s.post("/orders/7;x/pay", "c").want(400, "invalid_request", "the label order")
		s.want(2, 0)
		if want := []Outcome{Guarded, Guarded, Executed, Executed, Guarded, Replayed, Refused}; !slices.Equal(s.outcomes, want) {
			s.t.Errorf("got the events %v, want %v", s.outcomes, want)
		}
		s.post("/orders/8/pay", "c").want(201)
		s.post("/orders/7/refund", "d").want(201)
		s.pay("e", "X-Account", "other").want(201)
	})
}

func TestIntegerInThePath(t *testing.T) {
	for _, match := range []string{"POST /orders/<int:order>/pay", "POST /orders/{order:int}/pay"} {
		runTill(t, Config{Routes: []Route{with(payOnce, func(r *Route) { r.Match = match })}}, func(s *till) {
			s.post("/orders/007/pay", "a").want(201)
			s.pay("b").done()
			s.post("/orders/+7/pay", "b").done()
			s.post("/orders/7.0/pay", "b").want(400, "not an integer")
			s.want(1, 0)
		})
	}
}

func TestIntegerOnOnlyOneRoute(t *testing.T) {
	card := Route{Match: "POST /cards/{order:int}", Labels: orderLabel, OncePer: &Guard{Label: "order", Name: "POST /orders/{}/pay"}}
	_, err := New(Config{Upstream: "http://service", Tenant: "single", Routes: []Route{payOnce, card}}, Deps{Keeper: newHookedKeeper()})
	if !strings.Contains(fmt.Sprint(err), "int in both") {
		t.Errorf("got %v", err)
	}
}

func TestLabelInACompressedBody(t *testing.T) {
	route := with(payOnce, func(r *Route) { r.Labels = map[string]string{"order": "body:/order", "cart": "query:cart"} })
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		fmt.Fprint(w, `{"order":"7"}`)
		w.Close()
		s.pay("a", "Body", `{"order":7}`).want(201)
		s.pay("b", "Body", packed.String(), "Content-Encoding", "gzip").done()
		s.pay("b").want(400, "JSON field /order")
		s.want(1, 0)
	})
}

func TestMarksDecide(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*Route)
		headers []string
	}{
		"stored":     {func(*Route) {}, nil},
		"not stored": {func(r *Route) { r.Contract = "realtime" }, nil},
		"too large":  {func(r *Route) { r.MaxResponse = "100" }, []string{"Size", "200"}},
		"async":      {func(*Route) {}, []string{"Prefer", "respond-async"}},
		"observed":   {func(r *Route) { r.Mode = "observe" }, nil},
		"webhook":    {func(r *Route) { r.Contract, r.OnUnknown = "webhook", "hold" }, nil},
	} {
		for _, blobs := range []*routes.Blobs{nil, {Dir: t.TempDir()}} {
			for mark, status := range map[string]string{"executed": "402", "declined": "200"} {
				t.Run(fmt.Sprint(name, " ", mark, " ", blobs != nil), func(t *testing.T) {
					runTill(t, Config{Blobs: blobs, Routes: []Route{with(payOnce, c.change)}}, func(s *till) {
						s.pay("a", append([]string{"Outcome", mark, "Status", status}, c.headers...)...)
						synctest.Wait()
						s.config.Routes[0].Mode = ""
						s.restart()
						retry := s.pay("a")
						retry.want(retry.Code)
						s.want(1, 0)
						if mark == "executed" {
							s.pay("b").done()
						} else {
							s.pay("b").want(201)
						}
					})
				})
			}
		}
	}
}

// TestMarkWithoutLabels verifies that the cluster can recognize a decline on any route, because it must not remember one.
func TestMarkWithoutLabels(t *testing.T) {
	runTill(t, Config{Routes: []Route{{Match: payOnce.Match}}}, func(s *till) {
		s.pay("a", "Outcome", "declined", "Status", "500").want(500)
		rec, err := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "a"}})
		if err != nil || !rec.Response.Declines() || rec.Subject != nil {
			s.t.Errorf("got %+v with %+v, and the error %v", rec, rec.Response, err)
		}
	})
}

func TestStoredRedirectLeavesTheGuardToItsTarget(t *testing.T) {
	old := with(payOnce, func(r *Route) { r.Scope, r.OncePer = "route", &Guard{Label: "order", Name: "payment"} })
	both := []Route{old, with(old, func(r *Route) { r.Match = "POST /v2/orders/{order}/pay" }), {Match: "POST /unguarded"}}
	runTill(t, Config{Routes: both}, func(s *till) {
		s.pay("a", "Status", "307", "Location", "/v2/orders/7/pay").want(307)
		s.post("/v2/orders/7/pay", "a").want(201)
		s.pay("a").want(307)
		s.pay("b").done()
		s.post("/orders/8/pay", "c", "Status", "307", "Location", "/unguarded").want(307)
		s.post("/orders/8/pay", "d").done()
	})
}

func TestRefusalsInEachContract(t *testing.T) {
	type form struct {
		status int
		text   string
	}
	for name, c := range map[string]struct {
		headers              []string
		running, stuck, done form
	}{
		"ietf":    {nil, form{409, "guard_in_progress"}, form{409, `"retry":"stop"`}, form{409, "guard_already_done"}},
		"stripe":  {nil, form{409, "api_error"}, form{409, "api_error"}, form{409, "invalid_request_error"}},
		"acp":     {nil, form{409, "idempotency_in_flight"}, form{409, "processing_error"}, form{409, `"processing_error","code":"guard_already_done"`}},
		"webhook": {nil, form{503, "guard_in_progress"}, form{503, `"retry":"same_key"`}, form{409, `"retry":"stop"`}},
		"default": {[]string{"Sec-Fetch-Mode", "navigate"}, form{409, "reload this page"}, form{409, "confirm an earlier request</h1>"}, form{409, "already been done"}},
	} {
		t.Run(name, func(t *testing.T) {
			route := with(payOnce, func(r *Route) { r.Contract, r.OnUnknown = name, "hold" })
			runTill(t, Config{CORSOrigins: []string{"*"}, Routes: []Route{route}}, func(s *till) {
				check := func(order string, want form, waits bool) {
					s.t.Helper()
					h := s.post("/orders/"+order+"/pay", "b", append(c.headers, "Origin", "https://shop.example")...).want(want.status, want.text).Header()
					if (h["Retry-After"] != nil) != waits || h.Get(allowOriginHeader) != "*" || h["Idempotency-Replayed"] != nil || h["Idempotent-Replayed"] != nil {
						s.t.Errorf("%v has the headers %v", want, h)
					}
				}
				first := s.begin(func() tillReply { return s.pay("a", "Takes", "20s") })
				check("7", c.running, true)
				<-first
				check("7", c.done, false)
				s.post("/orders/8/pay", "c", "Status", "502", "Outcome", "unknown")
				check("8", c.stuck, name == "webhook")
				s.want(2, 0)
			})
		})
	}
}

func TestWaitingRequestsTakeTurnsWithoutSlots(t *testing.T) {
	route := with(payOnce, func(r *Route) { r.OncePer, r.OneAtATime, r.Wait, r.MaxConcurrent = nil, r.OncePer, "60s", "2" })
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		var replies []<-chan tillReply
		for i := range 20 {
			replies = append(replies, s.begin(func() tillReply { return s.pay(fmt.Sprint("k", i), "Takes", "1s") }))
		}
		s.want(1, 0)
		s.post("/orders/8/pay", "other").want(201)
		var last time.Duration
		for _, reply := range replies {
			last = max(last, (<-reply).want(201).took)
		}
		if last < 20*time.Second || last > 25*time.Second {
			s.t.Errorf("20 operations of one second took %s", last)
		}
	})
}

func TestWaitForAGuardEnds(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(payOnce, func(r *Route) { r.Wait = "5s" })}}, func(s *till) {
		first := s.begin(func() tillReply { return s.pay("a", "Takes", "7s") })
		if r := s.pay("b").refused(onced.CodeGuardInProgress, onced.RetrySameKey); r.took != 5*time.Second {
			s.t.Errorf("the request waited for %s", r.took)
		}
		duplicate := s.begin(func() tillReply { return s.pay("a") })
		if r := s.pay("b").done(); r.took != 2*time.Second {
			s.t.Errorf("the request waited for %s", r.took)
		}
		(<-first).want(201)
		(<-duplicate).want(201)
		s.want(1, 0)
	})
}

func TestObservedGuard(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(payOnce, func(r *Route) { r.Mode = "observe" })}}, func(s *till) {
		for _, key := range []string{"a", "b", "b"} {
			s.pay(key).want(201)
		}
		s.post("/orders/undefined/pay", "c").want(201)
		synctest.Wait()
		if got := observedCounts(s.g); got != "first=1 guarded=1 refused=1 replayed=1" {
			s.t.Errorf("got the counts %s", got)
		}
		s.config.Routes = []Route{payOnce}
		if err := s.g.Reload(s.config); err != nil {
			s.t.Fatal(err)
		}
		s.pay("b").want(201)
		s.pay("d").done()
		s.want(4, 0)
	})
}

func TestGuardSpansLogins(t *testing.T) {
	route := with(payOnce, func(r *Route) { r.OncePer = &Guard{Label: "order", AcrossAccounts: true} })
	for tenant, header := range map[string]string{"authorization": "Authorization", "cookie:sid": "Cookie"} {
		runTill(t, Config{Tenant: tenant, Routes: []Route{route}}, func(s *till) {
			s.pay("a", header, "sid=1").want(201)
			s.pay("a", header, "sid=2").done()
			s.pay("b", header, "sid=2").done()
			s.pay("a", header, "sid=1").want(201)
			s.want(1, 0)
		})
	}
}

func TestGuardSurvivesANewIssuer(t *testing.T) {
	for _, across := range []bool{false, true} {
		t.Run(fmt.Sprint("across accounts: ", across), func(t *testing.T) {
			p := newProvider(t)
			start := func(issuers ...string) *testGateway {
				c := p.config(issuers...)
				c.Routes = []Route{with(payOnce, func(r *Route) { r.OncePer = &Guard{Label: "order", AcrossAccounts: across} })}
				return startGatewayWith(t, p.up, c, Deps{Keeper: p.keeper})
			}
			start(customDomain).send(post("/orders/7/pay", "a", "x", p.token(customDomain, "alice"))).expect(t, 201, "")
			gw, token := start(domain, customDomain), p.token(domain, "alice")
			gw.send(post("/orders/7/pay", "b", "x", token)).expect(t, 409, onced.CodeGuardDone)
			gw.send(post("/orders/7/pay", "a", "x", token)).expect(t, 201, "").replayed(t, "true")
			gw.send(post("/orders/8/pay", "b", "x", token)).expect(t, 201, "").replayed(t, "false")
			gw.expectRuns(2)
		})
	}
}

var payWithLookup = with(payOnce, addLookup)

func (r tillReply) unknown(advice onced.Advice) tillReply {
	r.t.Helper()
	return r.refused(onced.CodeGuardUnknown, advice)
}

func TestBlockerIsFoundAtOnce(t *testing.T) {
	for _, restart := range []bool{false, true} {
		runTill(t, Config{Routes: []Route{with(payWithLookup, func(r *Route) { r.Wait = "30s" })}}, func(s *till) {
			s.pay("a", "Status", "502").want(502)
			if restart {
				s.restart()
			}
			if r := s.pay("b").done(); r.took != 0 {
				s.t.Errorf("the request waited for %s", r.took)
			}
			s.pay("a").want(200, "receipt")
			s.want(1, 1)
		})
	}
}

func TestBlockerThatNeverHappened(t *testing.T) {
	runTill(t, Config{Routes: []Route{payWithLookup}}, func(s *till) {
		s.pay("a", "Status", "502", "Charges", "no").want(502)
		s.pay("b").unknown(onced.RetrySameKey) // The service may still be working.
		time.Sleep(6 * time.Second)
		s.pay("b").want(201)
		s.pay("a").done()
		s.want(2, 2)
	})
}

func TestBlockerBecomesUnknownDuringTheWait(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(payWithLookup, func(r *Route) { r.Wait = "30s" })}}, func(s *till) {
		first := s.begin(func() tillReply { return s.pay("a", "Takes", "3s", "Status", "502", "Charges", "no") })
		if r := s.pay("b").want(201); r.took < 8*time.Second || r.took > 10*time.Second {
			s.t.Errorf("the request waited for %s, want the first one's 3s and probe_after", r.took)
		}
		(<-first).want(502)
	})
}

// TestBlockerIsSettledByAnotherLookup verifies that a request waits for the lookup of another gateway, and does not repeat it.
func TestBlockerIsSettledByAnotherLookup(t *testing.T) {
	runTill(t, Config{Routes: []Route{payWithLookup}}, func(s *till) {
		s.pay("a", "Status", "502").want(502)
		ctx, id := s.t.Context(), onced.ID{Tenant: "acme", Key: "a"}
		lock, err := s.keeper.Reserve(ctx, onced.ReserveRequest{ID: stored.NoteID("lookup", id), Lease: time.Minute})
		if err != nil {
			s.t.Fatal(err)
		}
		second := s.begin(func() tillReply { return s.pay("b") })
		if _, err := s.keeper.Resolve(ctx, onced.ResolveRequest{ID: id, Response: &onced.Response{Status: 201}, Reason: "found"}); err != nil {
			s.t.Fatal(err)
		}
		if err := s.keeper.Release(ctx, onced.ReleaseRequest{ID: lock.Record.ID, Token: lock.Record.Token}); err != nil {
			s.t.Fatal(err)
		}
		(<-second).done()
		s.want(1, 0)
	})
}

func TestMarkOfALookup(t *testing.T) {
	for _, c := range []struct {
		status, mark string
		want         int
	}{{"402", "", 201}, {"402", "executed", 409}, {"200", "declined", 201}} {
		for _, limit := range []routes.Size{"", "1"} {
			runTill(t, Config{Routes: []Route{with(payWithLookup, func(r *Route) { r.MaxResponse = limit })}}, func(s *till) {
				if s.found = (http.Header{lookup.OriginalStatusHeader: {c.status}}); c.mark != "" {
					s.found.Set(onced.OutcomeHeader, c.mark)
				}
				s.pay("a", "Status", "502").want(502)
				s.pay("b").want(c.want)
				retry := s.pay("a")
				retry.want(retry.Code)
			})
		}
	}
}

func TestBlockerOfAnotherLogin(t *testing.T) {
	route := with(payWithLookup, func(r *Route) { r.OncePer = &Guard{Label: "order", AcrossAccounts: true} })
	runTill(t, Config{Tenant: "authorization", Routes: []Route{route}}, func(s *till) {
		s.pay("a", "Status", "502").want(502)
		s.post("/orders/8/pay", "c", "Status", "502").want(502)
		time.Sleep(6 * time.Second)
		s.pay("b", "Authorization", "Bearer two").done() // with the first login, which is still in memory
		s.restart()
		s.post("/orders/8/pay", "d", "Authorization", "Bearer two").unknown(onced.RetrySameKey)
		time.Sleep(time.Minute)
		s.post("/orders/8/pay", "d", "Authorization", "Bearer two").unknown(onced.RetryStop)
		s.want(2, 1)
		s.post("/orders/8/pay", "d").done()
	})
}

func TestBlockerOfAnotherRoute(t *testing.T) {
	capture := with(payWithLookup, func(r *Route) {
		r.OncePer, r.OneAtATime = nil, &Guard{Label: "order", Name: "order"}
		r.KeyFrom = []routes.KeySource{{"header:X-Key"}, {"header:Idempotency-Key"}}
	})
	cancel := Route{Match: "POST /cancel/{id}", Labels: map[string]string{"id": "path:id"}, OneAtATime: &Guard{Label: "id", Name: "order"}}
	note := with(payWithLookup, func(r *Route) { r.Match = "POST /orders/{order}/note" })
	runTill(t, Config{Routes: []Route{capture, cancel, note}}, func(s *till) {
		s.pay("a", "Status", "502").want(502)
		s.post("/orders/7/note", "n", "Status", "502").want(502)
		s.restart()
		s.post("/cancel/7", "b", "X-Key", "b", "Status", "502").want(502)
		s.want(3, 1)
		if h := s.lookups[0]; h.Get(onced.KeyHeader) != "a" || h["X-Key"] != nil {
			s.t.Errorf("the lookup has the headers %v", h)
		}
		s.pay("c").unknown(onced.RetryStop) // The cancellation has no lookup.
		s.want(3, 1)
	})
}

// TestBlockerOutOfReach covers operations that the headers or the service of the request might not find.
func TestBlockerOutOfReach(t *testing.T) {
	route := with(payWithLookup, func(r *Route) { r.Fingerprint.Headers = []string{"X-Merchant"} })
	runTill(t, Config{Routes: []Route{route}}, func(s *till) {
		s.pay("a", "Status", "502", "X-Merchant", "1").want(502)
		s.config.Upstream = "http://another-machine"
		s.restart()
		s.pay("b", "X-Merchant", "2").unknown(onced.RetrySameKey)
		s.post("http://another.example/orders/7/pay", "b", "X-Merchant", "1").unknown(onced.RetrySameKey)
		s.want(1, 0)
		s.pay("b", "X-Merchant", "1").done()
	})
}

func TestLookupsOfABlockerAreLimited(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(payWithLookup, func(r *Route) { r.Retention = "48h" })}}, func(s *till) {
		s.lookupFails = true
		s.pay("a", "Status", "502").want(502)
		for i := range 50 {
			s.pay(fmt.Sprint("k", i)).unknown(onced.RetrySameKey)
		}
		s.want(1, 1)
		time.Sleep(lookup.MaxAge - time.Minute)
		s.pay("b").unknown(onced.RetrySameKey)
		time.Sleep(2 * time.Minute)
		s.pay("b").unknown(onced.RetryStop)
		s.want(1, 2)
	})
}
