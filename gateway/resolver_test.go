package gateway

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// recordOf returns the record of the charge, as the second gateway sees it.
func (a *adviceTest) recordOf(t *testing.T) onced.Record {
	t.Helper()
	rec, err := a.gateways[1].Keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "default", Key: "k"}})
	if err != nil && onced.CodeOf(err) != onced.CodeKeyNotFound {
		t.Fatal(err)
	}
	return rec
}

// settles waits until the record has the state. It returns how long that took, or fails the test after a day.
func (a *adviceTest) settles(t *testing.T, state onced.State) time.Duration {
	t.Helper()
	for start := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		took := time.Since(start)
		if a.recordOf(t).State == state {
			return took
		}
		if took > 24*time.Hour {
			t.Fatalf("the record is still %+v", a.recordOf(t))
		}
	}
}

// TestUnknownOutcomeSettles verifies that an unknown outcome is settled without another request from the client, even if
// its gateway dies.
func TestUnknownOutcomeSettles(t *testing.T) {
	for _, c := range []struct {
		name   string
		fail   func(*adviceTest, http.ResponseWriter, *http.Request)
		lookUp http.HandlerFunc
		state  onced.State
		after  time.Duration // how long it takes, at least
	}{
		{"the charge is found", breaks, found, onced.StateCompleted, time.Second},
		{"there is no charge", breaks, notExecuted, onced.StateAbsent, 20 * time.Second},
		{"the gateway dies, the charge is found", dies, found, onced.StateCompleted, 15 * time.Second},
		{"the gateway dies, there is no charge", dies, notExecuted, onced.StateAbsent, 30 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				a := &adviceTest{fail: c.fail, lookUp: c.lookUp}
				route := policy("probe")
				route.Lease, route.Timeout, route.ProbeAfter = "15s", "10s", "20s"
				defer a.start(t, route)()
				a.send()
				if took := a.settles(t, c.state); took < c.after || took > c.after+15*time.Second {
					t.Errorf("the outcome was settled after %s, want %s or a few seconds more", took, c.after)
				}
				if rec := a.recordOf(t); rec.State == onced.StateCompleted && rec.Response.Status != http.StatusCreated {
					t.Errorf("the stored response is %+v", rec.Response)
				}
				if n := a.charges.Load(); n != 1 {
					t.Errorf("the service received %d charges", n)
				}
			})
		})
	}
}

// TestLookupCredentials verifies that a lookup has the client's headers, or those in probe_headers if the client's gateway
// has died.
func TestLookupCredentials(t *testing.T) {
	for want, fail := range map[string]func(*adviceTest, http.ResponseWriter, *http.Request){"client": breaks, "gateway": dies} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			a := &adviceTest{fail: fail, credentials: "client", probeHeaders: map[string]string{"authorization": "gateway"}}
			a.lookUp = func(w http.ResponseWriter, r *http.Request) {
				if got := r.Header.Get("Authorization"); got != want || r.Header.Get(onced.KeyHeader) != "k" {
					t.Errorf("the lookup has the credentials %q, want %q; all headers: %v", got, want, r.Header)
				}
			}
			defer a.start(t, policy("probe"))()
			a.send()
			a.settles(t, onced.StateCompleted)
		})
	}
}

// TestExpiredCredentials verifies that the gateway of the client also uses probe_headers if the client's credentials have
// expired.
func TestExpiredCredentials(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		a := &adviceTest{fail: breaks, credentials: "expired", probeHeaders: map[string]string{"authorization": "gateway"}}
		a.lookUp = func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Authorization") == "expired" {
				w.WriteHeader(http.StatusUnauthorized)
			}
		}
		defer a.start(t, policy("probe"))()
		a.gateways[1].close()
		a.send()
		if took := a.settles(t, onced.StateCompleted); took > 2*time.Minute {
			t.Errorf("the outcome was settled after %s", took)
		}
	})
}

// TestRefusedSettlement verifies that the resolver tries again if the cluster refuses to record an outcome, for example
// because it does not know a new token of the gateway yet.
func TestRefusedSettlement(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		a := &adviceTest{fail: breaks, lookUp: found}
		defer a.start(t, policy("probe"))()
		a.send()
		keeper := a.gateways[1].Keeper.(*hookedKeeper)
		var refusals atomic.Int32
		keeper.hook(&keeper.complete, func() error {
			if refusals.Add(1) == 1 {
				return onced.Problemf(onced.CodeUnauthenticated, "the token is unknown")
			}
			return nil
		})
		if took := a.settles(t, onced.StateCompleted); took > 15*time.Second || refusals.Load() < 2 {
			t.Errorf("the outcome was settled after %s and %d calls", took, refusals.Load())
		}
	})
}

// TestWrongClock verifies that unknown outcomes are settled, and advice ends, if the clock of a gateway is an hour off.
func TestWrongClock(t *testing.T) {
	for _, ahead := range []time.Duration{time.Hour, -time.Hour} {
		for _, onUnknown := range []string{"probe", "hold"} {
			for name, fail := range map[string]func(*adviceTest, http.ResponseWriter, *http.Request){"breaks": breaks, "dies": dies} {
				t.Run(onUnknown+"/"+name+"/"+ahead.String(), func(t *testing.T) {
					testenv.InVirtualTime(t, func(t *testing.T) {
						a := &adviceTest{fail: fail, lookUp: func(http.ResponseWriter, *http.Request) {}}
						defer a.start(t, policy(onUnknown))()
						a.gateways[1].Keeper.(*hookedKeeper).clockAhead.Store(ahead.Milliseconds())
						if onUnknown == "hold" {
							if a.followAdvice(2*time.Minute) == nil {
								t.Error("after 2 minutes, the client was still advised to retry")
							}
							return
						}
						a.send()
						a.gateways[0].close() // only the other gateway can look up the operation
						if took := a.settles(t, onced.StateCompleted); took > 2*time.Minute {
							t.Errorf("the outcome was settled after %s", took)
						}
					})
				})
			}
		}
	}
}

// TestFailingLookupsEnd verifies that lookups become rare, and end after a day.
func TestFailingLookupsEnd(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var lookUps atomic.Int32
		a := &adviceTest{fail: breaks}
		a.lookUp = func(w http.ResponseWriter, _ *http.Request) {
			lookUps.Add(1)
			w.WriteHeader(http.StatusInternalServerError)
		}
		defer a.start(t, policy("probe"))()
		a.send()
		time.Sleep(time.Minute)
		if n := lookUps.Load(); n < 5 || n > 20 {
			t.Errorf("%d lookups in the first minute", n)
		}
		time.Sleep(24 * time.Hour)
		total := lookUps.Load()
		if total < 200 || total > 400 {
			t.Errorf("%d lookups of two gateways in a day", total)
		}
		time.Sleep(2 * lookup.MaxPause)
		if n := lookUps.Load(); n != total {
			t.Errorf("%d more lookups after a day", n-total)
		}
	})
}

// TestLookupOfAnotherAttempt verifies that the headers and the path of one request are never used to settle another one,
// which may have reused the key after an operator released it.
func TestLookupOfAnotherAttempt(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		a := &adviceTest{fail: breaks, path: "/accounts/7/charge"}
		var lookUps atomic.Int32
		a.lookUp = func(w http.ResponseWriter, r *http.Request) {
			lookUps.Add(1)
			if r.URL.Path != "/accounts/8/charges/k" {
				t.Errorf("the gateway looked up %s", r.URL)
			}
			w.WriteHeader(http.StatusInternalServerError)
		}
		defer a.start(t, Route{Match: "POST /accounts/{account}/charge", OnUnknown: "probe", Probe: "GET /accounts/{account}/charges/{key}"})()
		a.send()
		first, keeper := a.recordOf(t), a.gateways[1].Keeper
		if _, err := keeper.Resolve(t.Context(), onced.ResolveRequest{ID: first.ID, Reason: "checked"}); err != nil {
			t.Fatal(err)
		}
		second := onced.ReserveRequest{ID: first.ID, Lease: time.Second, Service: first.Service, Request: "POST http://example.com/accounts/8/charge"}
		if _, err := keeper.Reserve(t.Context(), second); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if lookUps.Load() == 0 {
			t.Error("nobody looked up the second request")
		}
	})
}

// TestLookupsDoNotQueue verifies that an outcome is settled quickly even if the lookups of many others hang.
func TestLookupsDoNotQueue(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		a := &adviceTest{fail: breaks}
		var hanging, most atomic.Int32
		a.lookUp = func(_ http.ResponseWriter, r *http.Request) {
			if r.Header.Get(onced.KeyHeader) != "k" {
				most.Store(max(most.Load(), hanging.Add(1)))
				<-r.Context().Done()
				hanging.Add(-1)
			}
		}
		defer a.start(t, policy("probe"))()
		keeper, service := a.gateways[1].Keeper, a.gateways[1].config.Load().Policies[0].Service
		for i := range 500 {
			id := onced.ID{Tenant: "default", Key: onced.Key("old-" + strconv.Itoa(i))}
			if _, err := keeper.Reserve(t.Context(), onced.ReserveRequest{ID: id, Lease: time.Second, Service: service, Request: "POST http://example.com/charge"}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		most.Store(0)
		time.Sleep(time.Minute)
		if n := most.Load(); n > 2*2*lookup.MinLookups { // the service notices the end of a lookup a moment later
			t.Errorf("%d lookups of two gateways at the same time, although all fail", n)
		}
		a.send()
		if took := a.settles(t, onced.StateCompleted); took > 15*time.Second {
			t.Errorf("the outcome was settled after %s", took)
		}
	})
}

// TestOneGatewayLooksUp verifies that the gateways share the lookups for an operation whose own gateway has died.
func TestOneGatewayLooksUp(t *testing.T) {
	lookUps := func(gateways int) int32 {
		var n atomic.Int32
		testenv.InVirtualTime(t, func(t *testing.T) {
			a := &adviceTest{fail: dies, more: gateways - 1}
			a.lookUp = func(w http.ResponseWriter, _ *http.Request) {
				n.Add(1)
				w.WriteHeader(http.StatusInternalServerError)
			}
			defer a.start(t, policy("probe"))()
			a.send()
			time.Sleep(6 * time.Hour)
		})
		return n.Load()
	}
	if one, ten := lookUps(1), lookUps(10); one < 30 || ten > one+one/2 {
		t.Errorf("one gateway sent %d lookups, and ten sent %d", one, ten)
	}
}

// slowList is a Keeper whose first lists take 5 seconds.
type slowList struct {
	*hookedKeeper
	slow  int32 // the number of these lists
	lists atomic.Int32
}

func (k *slowList) List(context.Context, onced.ListRequest) (onced.ListResult, error) {
	if k.lists.Add(1) <= k.slow {
		time.Sleep(5 * time.Second)
	}
	return onced.ListResult{}, nil
}

// TestSlowSearch verifies that the search for unknown operations does not keep a slow cluster busy, and that one slow search
// does not delay the next.
func TestSlowSearch(t *testing.T) {
	for name, c := range map[string]struct {
		slow, want int32
		within     time.Duration
	}{
		"many records":      {slow: 100, want: 12, within: 10 * time.Minute},
		"wait for a leader": {slow: 1, want: 3, within: 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				keeper := &slowList{hookedKeeper: newHookedKeeper(), slow: c.slow}
				g, err := New(Config{Upstream: "http://service", Tenant: "single", Routes: []Route{policy("probe")}}, Deps{Keeper: keeper})
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(c.within)
				drain(t, g)
				if n := keeper.lists.Load(); n != c.want {
					t.Errorf("got %d lists within %v, want %d", n, c.within, c.want)
				}
			})
		})
	}
}

// endlessList is a Keeper whose list never ends, and takes a second for each page.
type endlessList struct {
	*hookedKeeper
	pages atomic.Int32
}

func (k *endlessList) List(ctx context.Context, _ onced.ListRequest) (onced.ListResult, error) {
	if ctx.Err() != nil {
		return onced.ListResult{}, ctx.Err()
	}
	k.pages.Add(1)
	time.Sleep(time.Second)
	return onced.ListResult{NextCursor: "next"}, nil
}

// TestSearchRestsBetweenPages verifies that a gateway that starts beside many unknown keys leaves the cluster time for calls.
func TestSearchRestsBetweenPages(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		keeper := &endlessList{hookedKeeper: newHookedKeeper()}
		g, err := New(Config{Upstream: "http://service", Tenant: "single", Routes: []Route{policy("probe")}}, Deps{Keeper: keeper})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(18 * time.Second)
		drain(t, g)
		if n := keeper.pages.Load(); n != 4 {
			t.Errorf("got %d pages within 18s, want 4", n)
		}
	})
}

// TestLookupDuringSearch verifies that a gateway looks up its own operation while it reads many unknown keys.
func TestLookupDuringSearch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		a := &adviceTest{fail: breaks, lookUp: found, endlessList: true}
		defer a.start(t, policy("probe"))()
		a.send()
		if took := a.settles(t, onced.StateCompleted); took.Round(time.Second) != lookup.MinPause {
			t.Errorf("the outcome was settled after %s, want %s", took, lookup.MinPause)
		}
	})
}

// TestLookupBetweenSearches verifies that a gateway takes over another gateway's lookup after 30 seconds,
// without waiting for its next search.
func TestLookupBetweenSearches(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		a := &adviceTest{fail: breaks, lookUp: found}
		defer a.start(t, policy("probe"))()
		time.Sleep(time.Second) // The searches follow 9, 19, 29, and 39 seconds after the request.
		a.send()
		a.gateways[0].close()
		if took := a.settles(t, onced.StateCompleted); took.Round(time.Second) != 30*time.Second {
			t.Errorf("the outcome was settled after %s, want 30s", took)
		}
	})
}

// respondToLookups lets respond handle the lookups for which it returns true, and the ledger all other requests.
func (s *gapTest) respondToLookups(respond func(w http.ResponseWriter, key string) bool) {
	s.intercept.Store(new(func(w http.ResponseWriter, r *http.Request) bool {
		key := r.URL.Query().Get("key")
		if r.Method == http.MethodGet && (r.Header.Get(onced.KeyHeader) != key || r.Header.Get("X-Account") != "a") {
			s.Errorf("the lookup for %q has the headers %v", key, r.Header)
		}
		return r.Method == http.MethodGet && respond(w, key)
	}))
}

// TestLookupThatFindsAnyKey verifies that a page for unknown paths never completes a charge that did not happen, neither
// for a duplicate, nor in the background, nor during a gap.
func TestLookupThatFindsAnyKey(t *testing.T) {
	for _, inGap := range []bool{false, true} {
		runGapTest(t, true, func(s *gapTest) {
			s.respondToLookups(func(w http.ResponseWriter, _ string) bool {
				io.WriteString(w, "<!doctype html><title>Shop</title>")
				return true
			})
			if inGap {
				s.openQuietGap()
				s.expect("a", "503 same_key", 0)
			} else {
				s.ledger.fail = func(_, _ string, n int) string { return map[int]string{1: "before"}[n] }
				s.expect("a", "504 same_key", 0)
				s.expect("a", "409 same_key", 0)
				time.Sleep(time.Minute)
				s.expectRecord("a", onced.StateUnknown)
			}
			s.expectProbe(ProbeFailed)
			if !strings.Contains(s.log.String(), "check the path and the query in lookup") {
				s.Errorf("the log does not name the fix:\n%s", s.log)
			}
			s.intercept.Store(nil)
			s.expect("a", "201", 1)
		})
	}
}

// TestResponsesToDecoys verifies which responses to a decoy let a lookup complete a record. The key is short, so there is
// a second decoy of its length if the service rejects the first.
func TestResponsesToDecoys(t *testing.T) {
	status := func(code int) func(http.ResponseWriter) { return func(w http.ResponseWriter) { w.WriteHeader(code) } }
	outcome := func(text string) func(http.ResponseWriter) {
		return func(w http.ResponseWriter) { w.Header().Set("Onced-Outcome", text) }
	}
	for name, c := range map[string]struct {
		long, short func(http.ResponseWriter) // nil means the same as long
		trusted     bool
	}{
		"plain 404":             {status(404), nil, true},
		"400":                   {status(400), nil, true},
		"403":                   {status(403), nil, true},
		"204":                   {status(204), nil, true},
		"empty list":            {func(w http.ResponseWriter) { io.WriteString(w, "[]") }, nil, true},
		"200, not executed":     {outcome("not-executed"), nil, true},
		"all short keys exist":  {status(404), status(200), true},
		"long keys overflow":    {status(500), status(404), true},
		"any valid key":         {status(400), status(200), false},
		"any long key":          {status(200), status(404), false},
		"200, unknown":          {outcome("unknown"), nil, false},
		"redirect":              {status(302), nil, false},
		"401":                   {status(401), nil, false},
		"429":                   {status(429), nil, false},
		"500":                   {status(500), nil, false},
		"the connection breaks": {func(http.ResponseWriter) { panic(http.ErrAbortHandler) }, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			runGapTest(t, true, func(s *gapTest) {
				s.ledger.fail = func(string, string, int) string { return "after" }
				s.respondToLookups(func(w http.ResponseWriter, key string) bool {
					if len(key) == 1 && key != "k" && c.short != nil {
						c.short(w)
					} else if key != "k" {
						c.long(w)
					}
					return key != "k"
				})
				s.expect("a", "504 same_key", 1)
				s.expect("a", map[bool]string{true: "200", false: "409 same_key"}[c.trusted], 1)
			})
		})
	}
}

// instance describes a gateway. Gateways with the same upstream have the same URL for it.
type instance struct{ service, secret, upstream string }

// startTill starts a service and its gateway, which claims its routes and has lookups in the background.
func startTill(t *testing.T, k *hookedKeeper, node onced.Keeper, i instance, c Config) *till {
	s := &till{t: t, log: newLogBuffer(), keeper: k, listener: memnet.Listen(), charged: map[[2]string]bool{}}
	service := &http.Server{Handler: s}
	go service.Serve(s.listener)
	t.Cleanup(func() { service.Close() })
	c.Service, c.Upstream, c.Tenant = i.service, "http://"+i.upstream, "header:X-Account"
	var err error
	s.g, err = New(c, Deps{
		Keeper: cmp.Or(node, onced.Keeper(k)), Routes: k.Routes(), Secret: []byte(strings.Repeat(i.secret, 32)),
		Dial: s.listener.Dial, Logger: slog.New(slog.NewTextHandler(s.log, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(s.g) })
	synctest.Wait()
	return s
}

// nodeWithoutDigests lists records like release 1.1.0.
type nodeWithoutDigests struct{ onced.Keeper }

func (n nodeWithoutDigests) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	page, err := n.Keeper.List(ctx, r)
	for i := range page.Records {
		page.Records[i].RouteDigest = ""
	}
	return page, err
}

// TestWhoSettlesAKey leaves a key unknown at a gateway that then stops. A second one sees it on each path to a lookup.
func TestWhoSettlesAKey(t *testing.T) {
	for name, c := range map[string]struct {
		first, second instance
		settles       bool
	}{
		"other service":             {instance{"a", "1", "a"}, instance{"b", "2", "b"}, false},
		"other name, same secret":   {instance{"a", "1", "a"}, instance{"b", "1", "b"}, false},
		"other name, no secrets":    {instance{"a", "", "a"}, instance{"b", "", "b"}, false},
		"no names, other secret":    {instance{"", "1", "a"}, instance{"", "2", "b"}, false},
		"one name, other secret":    {instance{"", "1", "a"}, instance{"b", "2", "b"}, false},
		"sibling":                   {instance{"a", "1", "a"}, instance{"a", "1", "b"}, true},
		"sibling without names":     {instance{"", "1", "a"}, instance{"", "1", "b"}, true},
		"sibling with a new name":   {instance{"", "1", "a"}, instance{"a", "1", "b"}, true},
		"sibling that lacks a name": {instance{"a", "1", "a"}, instance{"", "1", "b"}, true},
	} {
		for _, path := range []string{"blocker", "blocker at an old node", "retry", "background"} {
			t.Run(name+"/"+path, func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					k, config := newHookedKeeper(), Config{Routes: []Route{payWithLookup}}
					var node onced.Keeper
					key := "b"
					switch path {
					case "blocker at an old node":
						node = nodeWithoutDigests{k}
					case "retry":
						key = "a"
					case "background":
						config.ProbeHeaders = map[string]string{}
					}
					second := startTill(t, k, node, c.second, config)
					first := startTill(t, k, node, c.first, config)
					first.pay("a", "Status", "502").want(502)
					first.stop()
					time.Sleep(2 * routelist.ClaimMemory)
					if path != "background" {
						second.pay(key)
					}
					second.wantSettled(c.settles)
				})
			})
		}
	}
}

// wantSettled verifies whether the service was asked about the key a, and whether that is no longer unknown.
func (s *till) wantSettled(want bool) {
	s.t.Helper()
	rec, _ := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "a"}})
	s.mu.Lock()
	defer s.mu.Unlock()
	settled, asked := rec.State != onced.StateUnknown, len(s.lookups) > 0
	if settled != want || asked != want {
		s.t.Errorf("the key is %s after %d lookups, want settled: %t", rec.State, len(s.lookups), want)
	}
}

func TestKeyOfAServiceThatHasJustStarted(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k, config := newHookedKeeper(), Config{Routes: []Route{payWithLookup}}
		second := startTill(t, k, nil, instance{"b", "2", "b"}, config)
		startTill(t, k, nil, instance{"a", "1", "a"}, config).pay("a", "Status", "502").want(502)
		second.pay("b").unknown(onced.RetrySameKey)
		second.wantSettled(false)
	})
}

func TestRenamedServiceSettlesOnceItsOldNameIsGone(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		k, config := newHookedKeeper(), Config{Routes: []Route{payWithLookup}}
		old := startTill(t, k, nil, instance{"a", "1", "a"}, config)
		old.pay("a", "Status", "502", "Charges", "no").want(502)
		old.stop()
		renamed := startTill(t, k, nil, instance{"b", "1", "a"}, config)
		time.Sleep(time.Minute)
		renamed.wantSettled(false)
		time.Sleep(time.Minute)
		renamed.wantSettled(true)
	})
}

func TestWarningAboutASharedName(t *testing.T) {
	elsewhere := func(r *Route) { r.Match = "POST /tickets/{order}/pay" }
	inTurn := with(payOnce, func(r *Route) { r.OncePer, r.OneAtATime = nil, &Guard{Label: "order", Name: "payment"} })
	for name, c := range map[string]struct {
		service       string
		first, second Route
		warnings      int
	}{
		"orders":           {"b", paysRoute(), paysRoute(elsewhere), 1},
		"guards":           {"b", payOnce, payOnce, 1},
		"order and guard":  {"b", paysRoute(), inTurn, 0},
		"one at a time":    {"b", inTurn, with(inTurn, elsewhere), 1},
		"other guard":      {"b", payOnce, with(payOnce, elsewhere), 0},
		"the same service": {"a", paysRoute(), paysRoute(elsewhere), 0},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				k := newHookedKeeper()
				first := startTill(t, k, nil, instance{"a", "1", "a"}, Config{Routes: []Route{c.first}})
				second := startTill(t, k, nil, instance{c.service, "1", "b"}, Config{Routes: []Route{c.second}})
				unrelated := startTill(t, k, nil, instance{"c", "1", "c"}, Config{Routes: []Route{{Match: "POST /mail"}}})
				time.Sleep(5 * time.Minute)
				for s, want := range map[*till]int{first: c.warnings, second: c.warnings, unrelated: 0} {
					if strings.Count(s.log.String(), "share the name") != want {
						t.Errorf("want %d warnings in\n%s", want, s.log)
					}
				}
			})
		})
	}
}
