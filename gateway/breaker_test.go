package gateway

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
)

var plainRoute = Route{Match: "POST /orders/{order}/pay"}

// failTen sends ten requests of different accounts for different orders.
func (s *till) failTen(status string) {
	for i := range 10 {
		s.post(fmt.Sprint("/orders/f", i, "/pay"), fmt.Sprint("f", i), "Status", status, "Charges", "no", "X-Account", fmt.Sprint("a", i))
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
			runTill(t, Config{Tenant: c.account, Routes: []Route{c.route}}, func(s *till) {
				s.failTen(c.status)
				lookups := len(s.lookups)
				if !c.stops {
					s.pay("new").want(201)
					return
				}
				s.keeper.hook(&s.keeper.reserve, unavailable)
				s.pay("new").stopped()
				s.want(10, lookups)
			})
		})
	}
}

func TestBreakerRefusesOnlyNewKeys(t *testing.T) {
	runTill(t, Config{Routes: []Route{with(plainRoute, addLookup), {Match: "POST /refund"}}}, func(s *till) {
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
		s.pay("new").stopped()

		status := onced.ClusterStatus{Reported: s.g.RecentCounts()}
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
