package gateway

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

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

func TestNoMarkWithoutLabels(t *testing.T) {
	runTill(t, Config{Routes: []Route{{Match: payOnce.Match}}}, func(s *till) {
		s.pay("a", "Outcome", "declined", "Status", "500").want(500)
		rec, err := s.keeper.Get(s.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "a"}})
		if _, marked := rec.Response.Mark(); err != nil || marked || rec.Subject != nil {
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
