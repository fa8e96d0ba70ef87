package gateway

import (
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

// TestKeyedWrites sends each request twice.
func TestKeyedWrites(t *testing.T) {
	refunds := Route{Match: "/refunds/{id}"}
	everything := Route{Match: "/*"}
	byPath := Route{Match: "/refunds/{id}", KeyFrom: []routes.KeySource{{"path:id"}}}
	byDelivery := Route{Match: "/refunds/{id}", KeyFrom: []routes.KeySource{{"header:X-Delivery"}}}
	for _, c := range []struct {
		name           string
		routes         []Route
		method, target string
		key            string
		headers        []string
		status, runs   int
	}{
		{"PUT", []Route{refunds}, "PUT", "/refunds/7", "k", nil, 201, 1},
		{"DELETE", []Route{refunds}, "DELETE", "/refunds/7", "k", nil, 201, 1},
		{"PUT without a key", []Route{refunds}, "PUT", "/refunds/7", "", nil, 201, 2},
		{"another method", []Route{refunds}, "LOCK", "/refunds/7", "k", nil, 201, 2},
		{"a named method", []Route{{Match: "POST /refunds/{id}"}}, "PUT", "/refunds/7", "k", nil, 201, 2},
		{"key: off", []Route{{Match: "/login", Key: "off"}, everything}, "PUT", "/login", "k", nil, 201, 2},
		{"a later key: off for PUT", []Route{everything, {Match: "PUT /files/*", Key: "off"}}, "PUT", "/files/a", "k", nil, 201, 2},
		{"a key in the path", []Route{byPath}, "PUT", "/refunds/7", "", nil, 201, 2},
		{"a key in the path and a header", []Route{byPath}, "PUT", "/refunds/7", "k", nil, 201, 1},
		{"the route's header", []Route{byDelivery}, "PUT", "/refunds/7", "", []string{"X-Delivery", "d"}, 201, 1},
		{"another route's header", []Route{byDelivery, everything}, "PUT", "/users/7", "", []string{"X-Delivery", "d"}, 201, 2},
		{"the POST's key_pattern", []Route{{Match: "/refunds/{id}", KeyPattern: "re_.*"}}, "PUT", "/refunds/7", "k", nil, 201, 1},
		{"an ambiguous PUT", []Route{refunds}, "PUT", "/refunds//7", "k", nil, 400, 0},
		{"an odd PUT without a key", []Route{refunds}, "PUT", "/refunds//7", "", nil, 201, 2},

		{".json", []Route{{Match: "POST /charges"}}, "POST", "/charges.json", "k", nil, 201, 1},
		{".XML", []Route{{Match: "POST /charges"}}, "POST", "/charges.XML/", "k", nil, 201, 1},
		{".json with PUT", []Route{{Match: "/charges"}}, "PUT", "/charges.json", "k", nil, 201, 1},
		{".json without a key", []Route{{Match: "POST /charges"}}, "POST", "/charges.json", "", nil, 201, 2},
		{".json with key: off", []Route{{Match: "POST /charges.json", Key: "off"}, {Match: "POST /charges"}}, "POST", "/charges.json", "k", nil, 201, 2},
		{".json of an exception", []Route{{Match: "PUT /file", Key: "off"}, everything}, "PUT", "/file.json", "k", nil, 201, 2},
		{"another suffix", []Route{{Match: "POST /trpc/order"}}, "POST", "/trpc/order.cancel", "k", nil, 201, 2},
		{"an ambiguous .json", []Route{{Match: "POST /charges"}}, "POST", "/x/../charges.json", "k", nil, 400, 0},

		{"joined calls", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/create,track", "k", nil, 400, 0},
		{"escaped joined calls", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/track%2Ccreate?batch=1", "k", nil, 400, 0},
		{"joined calls without a key", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/create,track", "", nil, 201, 2},
		{"other joined calls", []Route{{Match: "POST /trpc/create"}}, "POST", "/trpc/list,track", "k", nil, 201, 2},
		{"observed joined calls", []Route{{Match: "POST /trpc/create", Mode: "observe"}}, "POST", "/trpc/create,track", "k", nil, 201, 2},
	} {
		t.Run(c.name, func(t *testing.T) {
			runTill(t, Config{Routes: c.routes}, func(s *till) {
				for range 2 {
					s.post(c.target, c.key, append(c.headers, "Method", c.method)...).want(c.status)
				}
				s.want(c.runs, 0)
			})
		})
	}
}

func TestPutIsNotThePayment(t *testing.T) {
	route := paysRoute(addLookup, func(r *Route) { r.Match = "/orders/{order}/pay" })
	runPays(t, route, func(s *till) {
		s.pay("k").want(201)
		for range 2 { // The key of the POST is reused, and the order is paid.
			s.pay("k", "Method", "PUT").want(201)
			s.pay("k", "Method", "DELETE").want(201)
		}
		s.want(3, 1)

		s.pay("lost", "Method", "PUT", "Status", "502", "Charges", "no").want(502)
		s.pay("lost", "Method", "PUT").want(409, "outcome_unknown")
		s.want(4, 1)
		rec, err := s.keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Scope: "method:PUT", Key: "lost"}})
		if err != nil || rec.Subject != nil || s.g.resolver.QueryFor(rec, nil) != nil {
			t.Errorf("got %+v (error: %v), want a record without an order and a lookup", rec, err)
		}
	})
}

func TestSuffixKeepsTheRoute(t *testing.T) {
	runPays(t, paysRoute(addLookup), func(s *till) {
		s.post("/orders/7/pay.json", "k", "Status", "502").want(502)
		rec, err := s.keeper.Get(t.Context(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: "k"}})
		if err != nil || s.g.resolver.QueryFor(rec, nil) == nil {
			t.Errorf("the background lookups skip %+v (error: %v)", rec, err)
		}
		s.post("/orders/7/pay.json", "k").want(200, "receipt")
		s.pay("k").want(409, "conflict")
		s.post("/orders/7/pay.xml", "new").done()
	})
}
