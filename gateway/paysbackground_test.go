package gateway

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
)

// runAbandoned is runTill with lookups in the background.
func runAbandoned(t *testing.T, c Config, test func(*till)) {
	t.Helper()
	runTill(t, c, func(s *till) {
		s.looksUp = true
		s.restart()
		test(s)
	})
}

// after lets time pass, and verifies what has become of the only payment.
func (s *till) after(d time.Duration, want string) {
	s.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	page, err := s.keeper.List(s.t.Context(), onced.ListRequest{AllTenants: true})
	got := "unused"
	for _, r := range page.Records {
		if r.Subject.HasOrder() && r.State != onced.StateAbsent {
			got = cmp.Or(string(r.OrderStatus), r.State.String())
		}
	}
	if err != nil || got != want {
		s.t.Fatalf("the key is %s (%v), want %s; the log:\n%s", got, err, want, s.log)
	}
}

func TestAbandonedPayment(t *testing.T) {
	fullURL := func(r *Route) { r.Pays.Lookup = "GET http://status/orders/{order}/payment" }
	observe := func(r *Route) { r.Mode = "observe" }
	for name, c := range map[string]struct {
		route    Route
		config   Config
		restarts bool // The gateway loses the customer's headers.
		says     string
		want     string
	}{
		"paid":                       {route: paysRoute(), says: "paid", want: "paid"},
		"unpaid":                     {route: paysRoute(), says: "unpaid", want: "unused"},
		"failed":                     {route: paysRoute(), says: "failed", want: "unused"},
		"pending":                    {route: paysRoute(), says: "pending", want: "unknown"},
		"paid without proof":         {route: paysRoute(withoutProof), says: "paid", want: "paid"},
		"unpaid without proof":       {route: paysRoute(withoutProof), says: "unpaid", want: "unknown"},
		"paid for a stranger":        {route: paysRoute(), restarts: true, says: "paid", want: "paid"},
		"unpaid for a stranger":      {route: paysRoute(), restarts: true, says: "unpaid", want: "unknown"},
		"paid without an account":    {route: paysRoute(), config: Config{Tenant: "authorization"}, restarts: true, says: "paid", want: "paid"},
		"unpaid with lookup_headers": {route: paysRoute(), config: Config{ProbeHeaders: map[string]string{}}, restarts: true, says: "unpaid", want: "unused"},
		"unpaid from a full URL":     {route: paysRoute(fullURL), restarts: true, says: "unpaid", want: "unused"},
		"observed":                   {route: paysRoute(observe), says: "paid", want: "unknown"},
	} {
		t.Run(name, func(t *testing.T) {
			c.config.Routes = []Route{c.route}
			runAbandoned(t, c.config, func(s *till) {
				s.pay("a", "Status", "502").want(502)
				if s.says(c.says); c.restarts {
					s.restart()
				}
				s.after(30*time.Second, "unknown")
				s.want(1, 1) // The attempt can still be running.
				s.after(90*time.Second, c.want)
				s.want(1, len(s.lookups))
			})
		})
	}
}

func TestAbandonedPaymentWithoutAKey(t *testing.T) {
	runAbandoned(t, Config{Routes: []Route{paysRoute(func(r *Route) { r.Key = "optional" })}}, func(s *till) {
		s.pay("", "Status", "502").want(502)
		s.after(time.Minute, "paid")
	})
}

func TestLookupOfAnOrderFromItsRecord(t *testing.T) {
	for _, c := range []struct {
		order        []string
		lookup, want string // want is "" if the record lacks a part of the lookup
	}{
		{[]string{"body:/order"}, "GET /orders/{order}/x/{body:/order}/payment", "/orders/7/x/A%201/payment"},
		{[]string{"body:/shop", "path:order"}, "GET /{order}/payment?shop={body:/shop}", "/7/payment?shop=a%2Fb%25"},
		{[]string{"path:order"}, "GET /{order}/payment?shop={body:/shop}", ""},
		{[]string{"header:X-Shop", "path:order"}, "GET /{order}/payment", ""},
	} {
		route := paysRoute(func(r *Route) { r.Pays.Order, r.Pays.Lookup = c.order, c.lookup })
		runAbandoned(t, Config{Routes: []Route{route}}, func(s *till) {
			s.pay("a", "Status", "502", "X-Shop", "main", "Content-Type", "application/json", "Body", `{"order":"A 1","shop":"a/b%"}`).want(502)
			got := ""
			s.locked(func() {
				s.order = func(w http.ResponseWriter, r *http.Request) {
					got = r.RequestURI
					io.WriteString(w, `{"status":"paid"}`)
				}
			})
			s.restart()
			time.Sleep(2 * time.Minute)
			if s.locked(func() {}); got != c.want {
				s.t.Errorf("%s was looked up as %q, want %q", c.lookup, got, c.want)
			}
		})
	}
}

func TestLookupByKeyComesBeforeTheOrder(t *testing.T) {
	for fails, want := range map[time.Duration]string{30 * time.Second: "completed", time.Hour: "paid"} {
		runAbandoned(t, Config{Routes: []Route{paysRoute(addLookup)}}, func(s *till) {
			s.locked(func() { s.lookupFails = true })
			s.pay("a", "Status", "502").want(502)
			time.Sleep(fails)
			s.locked(func() { s.lookupFails = false })
			s.after(time.Minute, want)
		})
	}
}

func TestLookupInTheBackgroundHoldsTheOrder(t *testing.T) {
	runAbandoned(t, Config{Routes: []Route{paysRoute()}}, func(s *till) {
		s.pay("a", "Status", "502", "Charges", "no", "Lookup-Takes", "5s").want(502)
		s.after(33*time.Second, "unknown")
		s.pay("b").refused(onced.CodeGuardInProgress, onced.RetrySameKey)
		s.pay("a").want(409, "request_in_progress")
		s.after(5*time.Second, "unused")
		s.want(1, 2)
		s.pay("b").want(201)
	})
}

func TestExpiredCredentialsOfAnAbandonedPayment(t *testing.T) {
	config := Config{Routes: []Route{paysRoute()}, ProbeHeaders: map[string]string{"Authorization": "Bearer gateway"}}
	runAbandoned(t, config, func(s *till) {
		s.pay("a", "Status", "502", "Charges", "no").want(502)
		s.locked(func() {
			s.order = func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Authorization") != "Bearer gateway" {
					w.WriteHeader(http.StatusUnauthorized)
				}
				io.WriteString(w, `{"status":"unpaid"}`)
			}
		})
		s.after(time.Minute, "unused")
	})
}

func TestLookupsOfOrdersDoNotFloodTheService(t *testing.T) {
	runAbandoned(t, Config{Routes: []Route{paysRoute(func(r *Route) { r.Breaker = new(false) })}}, func(s *till) {
		const orders = 60
		s.says("unpaid")
		var clicks sync.WaitGroup
		for i := range orders {
			clicks.Go(func() { s.post(fmt.Sprintf("/orders/%d/pay", i), fmt.Sprint(i), "Status", "502", "Lookup-Takes", "5s") })
		}
		clicks.Wait()
		s.says("pending")
		time.Sleep(40 * time.Second)
		s.locked(func() {
			if atOnce := len(s.lookups) - orders; atOnce < 1 || atOnce > 8 {
				s.t.Errorf("got %d lookups at once, want 1 to 8", atOnce)
			}
		})
		time.Sleep(time.Hour)
		s.locked(func() {
			if each := len(s.lookups) / orders; each < 2 || each > 20 {
				s.t.Errorf("got %d lookups of each order in an hour, want 2 to 20", each)
			}
		})
	})
}
