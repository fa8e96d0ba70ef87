package gateway

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

func optionalKey(r *Route) { r.Key = "optional" }

// click pays the order 7 without a key.
func (s *till) click(headers ...string) tillReply { return s.pay("", headers...) }

// beginClick is like click, but returns when the request is blocked.
func (s *till) beginClick(headers ...string) <-chan tillReply {
	return s.begin(func() tillReply { return s.click(headers...) })
}

func (r tillReply) replayed(want bool) tillReply {
	r.t.Helper()
	if got := r.Header().Get("Idempotency-Replayed"); got != fmt.Sprint(want) {
		r.t.Fatalf("Idempotency-Replayed is %q on %d %s", got, r.Code, r.Body)
	}
	return r
}

func TestEqualRequestsShareAnAttempt(t *testing.T) {
	for _, c := range []struct {
		service []string
		status  int
		body    string
	}{
		{[]string{"Status", "201"}, 201, "receipt"},
		{[]string{"Status", "302", "Location", "https://bank.example/3ds"}, 302, "receipt"},
		{[]string{"Status", "402"}, 402, "receipt"},
		{[]string{"Status", "500"}, 500, "receipt"},
		{[]string{"Status", "201", "Outcome", "unknown"}, 504, "outcome_unknown"},
		{[]string{"Prefer", "respond-async"}, 201, "receipt"},
	} {
		runPays(t, paysRoute(optionalKey, func(r *Route) { r.ProbeAfter = "0s" }), func(s *till) {
			s.says("failed") // Nothing else stops a second attempt.
			first := s.beginClick(append(c.service, "Lookup-Takes", "1s", "Takes", "20s")...)
			firstGateway := s.g
			defer firstGateway.Drain(s.t.Context())
			s.g = nil
			s.restart()
			second := s.click().want(c.status, c.body)
			if got := (<-first).want(c.status, c.body); got.Header().Get("Location") != second.Header().Get("Location") {
				s.t.Errorf("got %v and %v", got.Header(), second.Header())
			}
			time.Sleep(900 * time.Millisecond)
			s.click().want(c.status, c.body)
			s.want(1, 1)
			time.Sleep(101 * time.Millisecond)
			s.click().want(201).replayed(false)
			s.want(2, 2)
		})
	}
}

func TestDifferentRequestsShareNothing(t *testing.T) {
	route := paysRoute(optionalKey, func(r *Route) { r.Pays.Order = []string{"header:Shop", "path:order"} })
	for _, difference := range [][]string{{"X-Account", "other"}, {"Body", `{"card":2}`}, {"Shop", "us"}, {onced.KeyHeader, "a"}} {
		runPays(t, route, func(s *till) {
			s.click("Shop", "eu", "Status", "402", "Charges", "no").want(402)
			s.click(append([]string{"Shop", "eu"}, difference...)...).want(201).replayed(false)
		})
	}
}

func TestKeylessPaymentsFollowTheirOrder(t *testing.T) {
	for _, source := range []string{"header:Idempotency-Key", "query:key", "body:/key"} {
		runPays(t, paysRoute(optionalKey, func(r *Route) { r.KeyFrom = []routes.KeySource{{source}} }), func(s *till) {
			s.says("unpaid")
			s.click("X-Account", "").want(401)
			s.click("Status", "500").want(500)
			time.Sleep(2 * time.Second)
			s.click().refused(onced.CodeGuardUnknown, onced.RetrySameKey)
			time.Sleep(30 * time.Second)
			first := s.beginClick("Takes", "1s")
			s.click("Body", `{"tab":2}`).refused(onced.CodeGuardInProgress, onced.RetrySameKey)
			(<-first).want(201)
			time.Sleep(time.Hour)
			s.click().done() // The stored success outweighs the lookup.
			s.want(2, 4)
			page, err := s.keeper.List(s.t.Context(), onced.ListRequest{Tenant: "acme", LabelValue: "7"})
			if err != nil || len(page.Records) != 1 || s.last[onced.KeyHeader] != nil {
				s.t.Fatalf("got %+v, %v, and the service has received %v", page, err, s.last)
			}
			s.pay(string(page.Records[0].Key)).done()
		})
	}
}

func TestUnexecutedAttemptsAreNotShared(t *testing.T) {
	runPays(t, paysRoute(optionalKey, func(r *Route) { r.Wait = "10s" }), func(s *till) {
		s.says("pending")
		first := s.beginClick()
		if second := s.click().refused(onced.CodeGuardInProgress, onced.RetrySameKey); second.took > 11*time.Second {
			s.t.Errorf("the second request has waited for %s", second.took)
		}
		(<-first).want(409)
		s.says("unpaid")
		s.click("Status", "401").want(401)
		if r := s.click().want(201); r.took > 0 {
			s.t.Errorf("the request has waited for %s", r.took)
		}
	})
}

func TestRefusedRequestsDoNotQueue(t *testing.T) {
	runPays(t, paysRoute(optionalKey), func(s *till) {
		s.says("paid")
		var replies []<-chan tillReply
		for range 100 {
			replies = append(replies, s.beginClick("Lookup-Takes", "300ms"))
		}
		for _, reply := range replies {
			if r := (<-reply).want(409); r.took > 3*time.Second {
				s.t.Errorf("a refusal has taken %s", r.took)
			}
		}
	})
}

func TestLargeErrorIsSharedAsUnknown(t *testing.T) {
	runPays(t, paysRoute(optionalKey), func(s *till) {
		s.click("Status", "500", "Size", "900000").want(500)
		s.click().want(504, "outcome_unknown")
	})
}

func TestLostLockPaysOnce(t *testing.T) {
	runPays(t, paysRoute(optionalKey), func(s *till) {
		s.says("unpaid")
		first := s.beginClick("Takes", "20s")
		s.keeper.hook(&s.keeper.renew, unavailable)
		time.Sleep(6 * time.Second)
		s.click().refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		(<-first).want(201)
		s.click().done()
		s.keeper.hook(&s.keeper.reserve, unavailable)
		s.post("/orders/8/pay", "").want(503)
		s.want(1, 2)
	})
}

func TestSharedCookies(t *testing.T) {
	for _, status := range []int{200, 500} {
		for _, keep := range [][]string{nil, {"Set-Cookie"}} {
			route := paysRoute(optionalKey, func(r *Route) { r.KeepHeaders = keep })
			runTill(t, Config{Tenant: "cookie:id", Routes: []Route{route}}, func(s *till) {
				for _, want := range []bool{true, keep != nil} {
					r := s.click("Cookie", "id=1", "Status", fmt.Sprint(status), "Sets", "message=1").want(status)
					if got := r.Header()["Set-Cookie"]; slices.Contains(got, "message=1") != want {
						s.t.Errorf("status %d with keep_headers %v has the cookies %v", status, keep, got)
					}
				}
			})
		}
	}
}

func TestKeylessPaymentsWithoutStoredResponses(t *testing.T) {
	runPays(t, paysRoute(optionalKey, func(r *Route) { r.OmitResponse = true }), func(s *till) {
		s.says("unpaid")
		s.click().want(201)
		s.click().want(http.StatusConflict, "response_not_kept")
		s.post("/orders/8/pay", "", "Status", "500").want(500)
		s.post("/orders/8/pay", "").want(504, "outcome_unknown")
	})
}

func TestObservedKeylessPaymentsAreRecorded(t *testing.T) {
	runPays(t, paysRoute(optionalKey, func(r *Route) { r.Mode = "observe" }), func(s *till) {
		s.says("unpaid")
		s.click().want(201)
		s.click().want(201)
		synctest.Wait()
		s.want(2, 2)
		s.config.Routes[0].Mode = ""
		s.restart()
		s.click().done()
	})
}

func TestPaymentsRequireAKeyByDefault(t *testing.T) {
	runPays(t, paysRoute(), func(s *till) {
		s.click().want(400, "idempotency_key_required")
		s.click().want(400)
		s.logged("clients-without-keys", 1)
	})
}
