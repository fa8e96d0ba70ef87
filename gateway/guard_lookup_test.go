package gateway

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/stored"
)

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
