package gateway

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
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
