package gateway

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

// guardedPay returns a route with once_per for the variable order.
func guardedPay(match string) Route {
	return Route{Match: match, Labels: map[string]string{"order": "path:order"}, OncePer: &routes.Guard{Label: "order", AcrossAccounts: true}}
}

// payOrder is like post, for /orders/A/pay with a key.
func (s *shop) payOrder(g *Gateway, key string, status int, charges int64) {
	s.Helper()
	r, w := httptest.NewRequest("POST", "/orders/A/pay", strings.NewReader("{}")), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer a")
	r.Header.Set("Idempotency-Key", key)
	if g.ServeHTTP(w, r); w.Code != status || s.charges.Load() != charges {
		s.Fatalf("%s: got %d %s and %d charges, want %d and %d; the log:\n%s", key, w.Code, w.Body, s.charges.Load(), status, charges, s.log)
	}
}

func TestChangesThatLoseAGuard(t *testing.T) {
	pay, broad := guardedPay("POST /orders/{order}/pay"), Route{Match: "POST /orders/*"}
	renamed, source := guardedPay(pay.Match), guardedPay(pay.Match)
	renamed.OncePer.Name, source.Labels["order"] = "payment", "query:order"
	for name, c := range map[string]struct{ old, next []Route }{
		"removed":          {[]Route{pay}, []Route{{Match: pay.Match}}},
		"name":             {[]Route{pay}, []Route{renamed}},
		"source":           {[]Route{pay}, []Route{source}},
		"wider match":      {[]Route{pay}, []Route{guardedPay("POST /orders/{order}/{action}")}},
		"moved":            {[]Route{pay}, []Route{guardedPay("POST /v2/orders/{order}/pay")}},
		"left to a parent": {[]Route{pay, broad}, []Route{broad}},
	} {
		for _, service := range []string{"pay", ""} {
			t.Run(name+"/"+service, func(t *testing.T) {
				s := newShop(t)
				g := s.start(s.config(service, c.old...), Deps{})
				s.payOrder(g, "first", 201, 1)
				s.refuseReload(g, s.config(service, c.next...), "paid orders could be paid again")
				s.payOrder(g, "second", 409, 1)
				if service != "" {
					started := s.start(s.config(service, c.next...), Deps{})
					if s.round(started); len(*started.claims.refused.Load()) != 1 {
						t.Errorf("a gateway can start with the change:\n%s", s.log)
					}
				}
				s.acceptAll()
				s.round(g)
				s.round(g)
				if g.claims.waiting != nil || len(*g.claims.refused.Load()) > 0 || g.Config().Routes[0].Match != c.next[0].Match {
					t.Fatalf("the accepted reload is not active:\n%s", s.log)
				}
			})
		}
	}
}

func TestChangesThatAddAGuard(t *testing.T) {
	pay, plain, broad := guardedPay("POST /orders/{order}/pay"), Route{Match: "POST /orders/{id}/pay"}, Route{Match: "POST /orders/*"}
	both := pay
	both.OneAtATime = &routes.Guard{Label: "order", Name: "order", AcrossAccounts: true}
	for name, c := range map[string]struct{ old, next []Route }{
		"to a route":       {[]Route{plain}, []Route{pay}},
		"before a parent":  {[]Route{plain, broad}, []Route{pay, broad}},
		"with a new route": {[]Route{broad}, []Route{pay, broad}},
	} {
		for _, service := range []string{"pay", ""} {
			t.Run(name+"/"+service, func(t *testing.T) {
				s := newShop(t)
				g, other := s.start(s.config(service, c.old...), Deps{}), s.start(s.config(service, c.old...), Deps{})
				s.payOrder(other, "old", 201, 1)
				if err := g.Reload(s.config(service, c.next...)); err != nil {
					t.Fatal(err)
				}
				s.payOrder(g, "old", 201, 1)
				s.payOrder(g, "first", 201, 2)
				s.payOrder(g, "second", 409, 2)
				s.round(other)
				s.payOrder(other, "first", 201, 2)
				s.payOrder(s.start(s.config(service, c.next...), Deps{}), "second", 409, 2)
				if service != "" || c.old[0].Match == plain.Match {
					s.payOrder(s.start(s.config(service, c.old...), Deps{}), "second", 503, 2)
				}
				s.refuseReload(g, s.config(service, c.old...), "paid orders could be paid again")

				if err := g.Reload(s.config(service, append([]Route{both}, c.next[1:]...)...)); err != nil {
					t.Fatal(err)
				}
				s.payOrder(g, "second", 409, 2)
			})
		}
	}
}

// unreachableRoutes is the route table of a node without a majority.
type unreachableRoutes struct{ onced.RouteTable }

func (unreachableRoutes) ListRoutes(context.Context) (onced.RouteList, error) {
	return onced.RouteList{}, onced.Problemf(onced.CodeUnavailable, "no leader")
}

// localReplays is a Keeper that, like a node, replays without looking at the route.
type localReplays struct{ onced.Keeper }

func (k localReplays) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if rec, err := k.Get(ctx, onced.GetRequest{ID: r.ID}); err == nil && rec.State == onced.StateCompleted {
		return onced.ReserveResult{Replayed: true, Record: rec}, nil
	}
	return k.Keeper.Reserve(ctx, r)
}

func TestUnjudgedGatewayOnlyReplays(t *testing.T) {
	s := newShop(t)
	c := s.config("pay", Route{Match: "POST /orders/{id}/pay"})
	s.payOrder(s.start(c, Deps{}), "first", 201, 1)
	g, err := New(c, Deps{Keeper: localReplays{s.keeper}, Routes: unreachableRoutes{}})
	if err != nil {
		t.Fatal(err)
	}
	defer stop(g)
	s.payOrder(g, "first", 201, 1)
	s.payOrder(g, "second", 503, 1)
}
