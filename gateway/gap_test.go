package gateway

import (
	"cmp"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/routetable"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/testenv"
)

// quietTime is long enough for every gap of a gapTest to become quiet.
const quietTime = 20 * time.Second

// gapTest is a ledger behind a gateway, in virtual time.
type gapTest struct {
	*testing.T
	ledger  *ledger
	table   *hookedKeeper
	config  Config
	g       *Gateway
	log     *logBuffer
	restore func()       // restores the table from before the first request
	probe   atomic.Value // the ProbeResult of the last request
	// intercept is called before the ledger handles a request, and returns true if it has responded itself.
	intercept atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
}

// runGapTest runs a test. The lookup of its ledger tells accounts apart if the route declares that.
func runGapTest(t *testing.T, byAccount bool, test func(*gapTest)) {
	t.Helper()
	testenv.InVirtualTime(t, func(t *testing.T) {
		route := probing
		route.Lease, route.Timeout, route.ProbeAfter, route.ProbeByAccount = "3s", "10s", "1s", byAccount
		s := &gapTest{T: t, table: newHookedKeeper(), log: newLogBuffer(), ledger: &ledger{}}
		s.config = Config{Upstream: "http://payments", Service: "payments", Tenant: "header:X-Account", Routes: []Route{route}}
		startLedgerBehind(t, s.ledger, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if intercept := s.intercept.Load(); intercept != nil && (*intercept)(w, r) {
				return
			}
			if r.Method == http.MethodGet && !byAccount && s.charges("b", r.URL.Query().Get("key")) == 0 {
				r.Header.Set("X-Account", "a")
			}
			s.ledger.ServeHTTP(w, r)
		}))
		s.g = s.start(s.table)
		s.restore = s.table.Save()
		test(s)
	})
}

// start starts a gateway, and waits until it has claimed its route.
func (s *gapTest) start(k onced.Keeper) *Gateway {
	g, err := New(s.config, Deps{
		Keeper: k, Routes: s.table.Routes(), Dial: s.ledger.Dial, Logger: slog.New(slog.NewTextHandler(s.log, nil)),
		Observe: func(e Event) {
			if e.Request != nil {
				s.probe.Store(e.Probe)
			}
		},
	})
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { stop(g) })
	synctest.Wait()
	return g
}

// openQuietGap restores the table and waits until new keys can run.
func (s *gapTest) openQuietGap() {
	s.restore()
	time.Sleep(claimPause + quietTime)
}

// reload changes the configuration.
func (s *gapTest) reload(change func(*Route)) error {
	route := s.config.Routes[0]
	change(&route)
	s.config.Routes = []Route{route}
	return s.g.Reload(s.config)
}

// changeScope changes the scope of the route, and accepts that like an operator.
func (s *gapTest) changeScope() {
	if s.reload(func(r *Route) { r.Scope = "route" }) == nil {
		s.Fatal("the gateway has hidden its keys without an operator")
	}
	accept := routelist.AcceptRequest{Digests: []string{s.g.claims.waiting.refused[0].Digest()}}
	if _, err := s.table.Routes().AcceptRoutes(s.Context(), accept); err != nil {
		s.Fatal(err)
	}
	time.Sleep(claimPause + time.Second)
}

// on calls do before the ledger handles a request with this method.
func (s *gapTest) on(method string, do func(*http.Request)) {
	s.intercept.Store(new(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.Method == method {
			do(r)
		}
		return false
	}))
}

func (s *gapTest) charges(account, key string) int {
	return s.ledger.count(onced.ID{Tenant: account, Key: onced.Key(key)})
}

// expect sends the charge with the key "k". want is the status of the response, followed by the advice of an error.
func (s *gapTest) expect(account, want string, charges int) *httptest.ResponseRecorder {
	s.Helper()
	w := sendPayment(s.g, account, "shop", "k", nil)
	var problem struct{ Retry string }
	json.Unmarshal(w.Body.Bytes(), &problem)
	got := strings.TrimSpace(strconv.Itoa(w.Code) + " " + problem.Retry)
	if n := s.charges(account, "k"); got != want || n != charges || w.Code < 300 && w.Body.String() != account+" k" {
		s.Fatalf("%s received %s after %d charges, want %s after %d: %s\n%s", account, got, n, want, charges, w.Body, s.log)
	}
	return w
}

// expectRecord checks the state of the key "k".
func (s *gapTest) expectRecord(account string, want onced.State) onced.Record {
	s.Helper()
	rec, _ := s.table.Get(s.Context(), onced.GetRequest{ID: onced.ID{Tenant: account, Key: "k"}})
	if rec.State != want {
		s.Fatalf("the record of %s is %s, want %s\n%s", account, rec.State, want, s.log)
	}
	return rec
}

func (s *gapTest) expectProbe(want ProbeResult) {
	s.Helper()
	if got := s.probe.Load(); got != want {
		s.Errorf("the result of the lookup is %q, want %q", got, want)
	}
}

// TestGapReplays verifies that an operation whose record is lost or hidden does not run again.
func TestGapReplays(t *testing.T) {
	for name, openGap := range map[string]func(*gapTest){
		"restore": func(s *gapTest) { s.restore() }, "quiet": (*gapTest).openQuietGap, "change": (*gapTest).changeScope,
	} {
		t.Run(name, func(t *testing.T) {
			runGapTest(t, true, func(s *gapTest) {
				s.expect("a", "201", 1)
				s.expectProbe("")
				openGap(s)
				s.expect("a", "200", 1)
				s.expectProbe(ProbeFound)
				s.ledger.closeLookups(time.Hour)
				s.expect("a", "200", 1)
			})
		})
	}
}

// TestGapWithSingleTenant verifies that a gateway without accounts needs no probe_by_account.
// TestGapWithReusedKey verifies that the real payer is not told to use a new key after another request has used its key.
func TestGapWithReusedKey(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.expect("a", "201", 1)
		s.openQuietGap()
		other := httptest.NewRequest(http.MethodPost, "/charge", strings.NewReader("another order"))
		other.Host, other.Header = "shop", http.Header{"X-Account": {"a"}, "Idempotency-Key": {"k"}}
		s.g.ServeHTTP(httptest.NewRecorder(), other)
		s.expect("a", "409 stop", 1)
	})
}

func TestGapWithSingleTenant(t *testing.T) {
	runGapTest(t, false, func(s *gapTest) {
		s.config.Tenant, s.config.Service = "single", "shop"
		s.g = s.start(s.table)
		s.expect("a", "201", 1)
		s.restore()
		s.expect("a", "200", 1)
	})
}

// TestGapDelaysNewKeys verifies that a new key waits until the gap is quiet, and that Retry-After says for how long.
func TestGapDelaysNewKeys(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.restore()
		seconds, _ := strconv.Atoi(s.expect("a", "503 same_key", 0).Header().Get("Retry-After"))
		s.expectProbe(ProbeTooEarly)
		s.expectRecord("a", onced.StateAbsent)
		time.Sleep(time.Duration(seconds-1) * time.Second)
		s.on(http.MethodGet, func(*http.Request) { time.Sleep(2 * time.Second) })
		s.expect("a", "503 same_key", 0) // The lookup ends late enough, but it began too early.
		s.expect("a", "201", 1)
		s.expectProbe(ProbeNotFound)
		if n := strings.Count(s.log.String(), "new keys get 503"); n != 1 {
			s.Errorf("the log has %d warnings, want 1", n)
		}
	})
}

// TestGapFailsClosed verifies that nothing runs and no key stays behind while the lookup fails, until the gap is ended.
func TestGapFailsClosed(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		if err := s.reload(func(r *Route) { r.MaxConcurrent = "1" }); err != nil {
			s.Fatal(err)
		}
		s.openQuietGap()
		s.ledger.closeLookups(time.Hour)
		for range 5 {
			s.expect("a", "503 same_key", 0)
			s.expectProbe(ProbeFailed)
			s.expectRecord("a", onced.StateAbsent)
		}
		if status := pay(s.g, "a", "shop", "k", http.Header{"Prefer": {"respond-async"}}); status != http.StatusServiceUnavailable {
			s.Errorf("an asynchronous request received status %d, although it does not run", status)
		}
		if n := strings.Count(s.log.String(), "requests get 503 during the gap"); n != 1 {
			s.Errorf("the log has %d errors, want 1", n)
		}
		if err := s.table.Routes().EndGaps(s.Context(), nil, ""); err != nil {
			s.Fatal(err)
		}
		s.expect("a", "201", 1)
	})
}

// TestGapKeepsTheLease verifies that an operation runs after a lookup that takes longer than its lease, that a duplicate
// waits for both, and that the lookup names an earlier token than the operation.
func TestGapKeepsTheLease(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		if err := s.reload(func(r *Route) { r.Wait = "10s" }); err != nil {
			s.Fatal(err)
		}
		s.openQuietGap()
		duplicate := make(chan int, 1)
		s.on(http.MethodGet, func(r *http.Request) {
			if rec := s.expectRecord("a", onced.StateInProgress); r.Header.Get(outbound.TokenHeader) != strconv.Itoa(int(max(rec.Token, 2)-1)) {
				s.Errorf("the lookup has the token %s, and the operation has %d", r.Header.Get(outbound.TokenHeader), rec.Token)
			}
			go func() { duplicate <- pay(s.g, "a", "shop", "k", nil) }()
			time.Sleep(8 * time.Second)
		})
		s.expect("a", "201", 1)
		if status := <-duplicate; status != http.StatusCreated || s.charges("a", "k") != 1 {
			s.Errorf("the duplicate received status %d after %d charges", status, s.charges("a", "k"))
		}
	})
}

// TestGapWithAsyncDuplicate verifies that a duplicate does not receive 202 for an operation that may never start.
func TestGapWithAsyncDuplicate(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.restore()
		s.on(http.MethodGet, func(*http.Request) {
			if status := pay(s.g, "a", "shop", "k", http.Header{"Prefer": {"respond-async"}}); status != http.StatusConflict {
				s.Errorf("the duplicate received status %d", status)
			}
		})
		s.expect("a", "503 same_key", 0)
	})
}

// TestGapLosesTheLease verifies that an operation does not run if its lease has expired during the lookup.
func TestGapLosesTheLease(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.openQuietGap()
		s.on(http.MethodGet, func(*http.Request) {
			s.table.hook(&s.table.renew, unavailable)
			time.Sleep(4 * time.Second)
			s.table.hook(&s.table.renew, nil)
		})
		s.expect("a", "503 same_key", 0)
		s.expectRecord("a", onced.StateAbsent)
	})
}

// TestGapWithSharedLookup verifies that an account never gets the operation of another one, and how an operator settles
// its key.
func TestGapWithSharedLookup(t *testing.T) {
	runGapTest(t, false, func(s *gapTest) {
		s.expect("a", "201", 1)
		s.openQuietGap()
		s.expect("b", "409 stop", 0)
		s.expectProbe(ProbeAmbiguous)
		w, status := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, statusPath+"k", nil)
		status.Header.Set("X-Account", "b")
		if s.g.ServeHTTP(w, status); !strings.Contains(w.Body.String(), `"retry":"stop"`) {
			s.Errorf("the status of the operation is %s", w.Body)
		}
		for range 2 {
			for _, account := range []string{"a", "b"} {
				s.expect(account, "409 stop", s.charges(account, "k"))
			}
			time.Sleep(time.Hour)
		}
		rec := s.expectRecord("b", onced.StateUnknown)
		if n := strings.Count(s.log.String(), "probe_by_account"); n != 2 || !strings.Contains(rec.UnknownReason, "probe_by_account") {
			s.Errorf("the log has %d warnings, want one for each key; the reason is %q", n, rec.UnknownReason)
		}
		if _, err := s.table.Resolve(s.Context(), onced.ResolveRequest{ID: rec.ID}); err != nil {
			s.Fatal(err)
		}
		s.expect("b", "201", 1)
		if err := s.reload(func(r *Route) { r.ProbeByAccount = true }); err != nil {
			s.Fatal(err)
		}
		time.Sleep(time.Minute)
		s.expectRecord("a", onced.StateCompleted)
		s.expect("a", "200", 1)
	})
}

// TestGapWithFailingHolder verifies that a shared lookup settles only an attempt that has asked the service, and so
// cannot be mistaken for that of another account.
func TestGapWithFailingHolder(t *testing.T) {
	for _, c := range []struct {
		during, account, want string
		state                 onced.State
		charges               int
	}{{http.MethodGet, "b", "409 stop", onced.StateUnknown, 0}, {http.MethodPost, "a", "200", onced.StateCompleted, 1}} {
		for _, pause := range []time.Duration{3 * time.Second, time.Hour} { // A duplicate or the resolver is first.
			runGapTest(t, false, func(s *gapTest) {
				if c.account == "b" {
					s.expect("a", "201", 1)
				}
				s.openQuietGap()
				dead := make(chan struct{})
				dying := s.start(&crashingKeeper{hookedKeeper: s.table, dead: dead})
				s.on(c.during, func(*http.Request) {
					s.intercept.Store(nil)
					close(dead)
				})
				go pay(dying, c.account, "shop", "k", nil)
				<-dead
				stop(dying)
				time.Sleep(pause)
				if pause == time.Hour {
					s.expectRecord(c.account, c.state)
				}
				s.expect(c.account, c.want, c.charges)
				if rec := s.expectRecord(c.account, c.state); cmp.Or(rec.UnknownReason, stored.AmbiguousAtGateway) != stored.AmbiguousAtGateway {
					s.Errorf("the reason is %q", rec.UnknownReason)
				}
				time.Sleep(time.Minute) // until the dead gateway has given up
			})
		}
	}
}

// TestGapWithUnknownAttempt verifies that a shared lookup settles an attempt that has reported an unknown outcome.
func TestGapWithUnknownAttempt(t *testing.T) {
	runGapTest(t, false, func(s *gapTest) {
		s.ledger.fail = func(string, string, int) string { return "after" }
		s.openQuietGap()
		s.expect("a", "504 same_key", 1)
		s.expect("a", "200", 1)
	})
}

// TestGapWithUnfinishedRecord verifies that the restored record of an attempt that is long over does not allow another
// one while a later attempt of the old cluster is running.
func TestGapWithUnfinishedRecord(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.ledger.fail = func(_, _ string, n int) string { return map[int]string{1: "before"}[n] }
		s.expect("a", "504 same_key", 0)
		restore := s.table.Save()
		time.Sleep(time.Minute)
		s.on(http.MethodPost, func(*http.Request) {
			s.intercept.Store(nil)
			time.Sleep(5 * time.Second)
		})
		go pay(s.g, "a", "shop", "k", nil)
		synctest.Wait()
		restore()
		s.expectRecord("a", onced.StateUnknown)
		s.expect("a", "503 same_key", 0)
		time.Sleep(quietTime)
		s.expect("a", "201", 1)
	})
}

// TestGapWithUnfinishedRecordOfAnotherAccount has a backup in which the attempt of b is unknown, and never ran.
func TestGapWithUnfinishedRecordOfAnotherAccount(t *testing.T) {
	runGapTest(t, false, func(s *gapTest) {
		s.expect("a", "201", 1)
		s.intercept.Store(new(func(w http.ResponseWriter, _ *http.Request) bool {
			w.WriteHeader(http.StatusBadGateway)
			return true
		}))
		sendPayment(s.g, "b", "shop", "k", nil)
		s.restore = s.table.Save()
		s.openQuietGap()
		s.intercept.Store(nil)
		s.expect("b", "409 stop", 0)
		time.Sleep(time.Minute) // for lookups in the background
		rec := s.expectRecord("b", onced.StateUnknown)
		if _, err := s.table.Resolve(s.Context(), onced.ResolveRequest{ID: rec.ID}); err != nil {
			s.Fatal(err)
		}
		s.expect("b", "201", 1)
	})
}

// TestGapWithOldHolder verifies that an operation from before a restore stores its response without a lookup, even if a
// retry is asking the service at that moment.
func TestGapWithOldHolder(t *testing.T) {
	runGapTest(t, false, func(s *gapTest) {
		s.on(http.MethodPost, func(*http.Request) {
			s.restore()
			s.on(http.MethodGet, func(*http.Request) { time.Sleep(2 * time.Second) })
			go pay(s.g, "a", "shop", "k", nil)
			time.Sleep(time.Second)
		})
		s.expect("a", "201", 1)
		s.expect("a", "201", 1)
	})
}

// TestGapWithRetiredHolder verifies that an operation gives up if it has lost its reservation and cannot get another one.
// The lookup then finds it.
func TestGapWithRetiredHolder(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		pay(s.g, "a", "shop", "live", nil)
		restore := s.table.Save()
		s.on(http.MethodPost, func(*http.Request) {
			restore()
			s.changeScope()
		})
		s.expect("a", "504 same_key", 1)
		s.expect("a", "200", 1)
		if strings.Contains(s.log.String(), "trying again") {
			s.Errorf("the gateway keeps trying to store the response:\n%s", s.log)
		}
	})
}

// TestGapWithSlowConfirmation verifies that an operation of a retired route does not start, however long slow renewals
// have kept its lease alive. The new route has stopped waiting for it.
func TestGapWithSlowConfirmation(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		if err := s.reload(func(r *Route) { r.Timeout, r.ProbeAfter, r.Wait = "1s", "0s", "30s" }); err != nil {
			s.Fatal(err)
		}
		time.Sleep(quietTime) // until the longer timeouts no longer count
		slow, recovers := &hookedKeeper{Keeper: s.table.Keeper}, time.Now().Add(quietTime)
		old := s.start(slow)
		slow.hook(&slow.after, func() error {
			if time.Now().Before(recovers) {
				time.Sleep(protect.SendWithin)
			}
			return nil
		})
		go pay(old, "a", "shop", "k", nil)
		synctest.Wait()
		s.changeScope()
		s.expect("a", "201", 1)
		time.Sleep(quietTime)
		s.expect("a", "201", 1)
	})
}

func (s *gapTest) setMode(mode string) {
	s.Helper()
	if err := s.reload(func(r *Route) { r.Mode = mode }); err != nil {
		s.Fatal(err)
	}
}

// bypass observes requests of the account "a" while the cluster is down. It returns the route's digest.
func (s *gapTest) bypass(keys ...string) string {
	s.table.hook(&s.table.reserve, func() error { return onced.Problemf(onced.CodeUnavailable, "no majority") })
	s.setMode("observe")
	for _, key := range keys {
		sendPayment(s.g, "a", "shop", key, nil)
	}
	time.Sleep(time.Minute)
	s.table.hook(&s.table.reserve, nil)
	return s.g.config.Load().claimed[0].digest
}

func (s *gapTest) startGap(digest string) error {
	return s.table.Routes().(routetable.Table).StartGaps(s.Context(), []string{digest})
}

func TestGapAfterBypass(t *testing.T) {
	for byAccount, retry := range map[bool]string{true: "200", false: "409 stop"} {
		runGapTest(t, byAccount, func(s *gapTest) {
			if err := s.startGap(s.bypass("k")); err != nil {
				s.Fatal(err)
			}
			if err := s.reload(func(r *Route) { r.Scope = "route" }); !errors.Is(err, ErrHidesKeys) {
				s.Errorf("a change that would drop the gap: got %v, want a refusal", err)
			}
			s.config.Routes[0].Scope = probing.Scope
			s.setMode("protect")
			s.expect("a", retry, 1)
			if byAccount {
				s.expect("b", "503 same_key", 0) // An unrecorded attempt can still be running.
				time.Sleep(quietTime)
				s.expect("b", "201", 1)
			}
		})
	}
}

func TestNoGapForRetiredRoute(t *testing.T) {
	runGapTest(t, true, func(s *gapTest) {
		s.expect("a", "201", 1)
		retired := s.g.config.Load().claimed[0].digest
		s.changeScope()
		if err := s.startGap(retired); onced.CodeOf(err) != onced.CodeInvalidRequest {
			s.Errorf("got %v, want a refusal", err)
		}
	})
}

func TestUnrecordedRequestsAreReported(t *testing.T) {
	for _, c := range []struct {
		name, key, cure string
		route           Route
	}{
		{"lookup", "k", ", and check whether", probing},
		{"quoted key", `"k"`, ", and import their keys", probing},
		{"no lookup", "k", ", and import their keys", Route{Match: probing.Match}},
	} {
		t.Run(c.name, func(t *testing.T) {
			runGapTest(t, true, func(s *gapTest) {
				s.config.Routes = []Route{c.route}
				want := "run onced gap start " + s.bypass(c.key, c.key, c.key) + c.cure
				if strings.Count(s.log.String(), want) != 1 {
					s.Errorf("want one warning with %q, got:\n%s", want, s.log)
				}
			})
		})
	}
}
