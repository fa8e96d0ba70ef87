package gateway

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
)

// guardedPay returns a route with once_per for the variable order.
func guardedPay(match string) Route {
	return Route{Match: match, Labels: map[string]string{"order": "path:order"}, OncePer: &routes.Guard{Label: "order", AcrossAccounts: true}}
}

// payOrder is like post, for /orders/A/pay with a key.
func (s *shop) payOrder(g *Gateway, key string, status int, charges int64) {
	s.Helper()
	s.payAt(g, "/orders/A/pay", key, status, charges)
}

func (s *shop) payAt(g *Gateway, path, key string, status int, charges int64) {
	s.Helper()
	r, w := httptest.NewRequest("POST", path, strings.NewReader("{}")), httptest.NewRecorder()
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
		"renamed":          {[]Route{pay}, []Route{guardedPay("POST /orders/{order}/charge")}},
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

// TestMovedGuard verifies that a paid order stays paid at a new path, however the route gets there.
func TestMovedGuard(t *testing.T) {
	pay, moved := guardedPay("POST /orders/{order}/pay"), guardedPay("POST /orders/{order}/charge")
	const path = "/orders/A/charge"
	paid := func(t *testing.T) (*shop, *Gateway) {
		s := newShop(t)
		g := s.start(s.config("pay", pay), Deps{})
		s.payOrder(g, "first", 201, 1)
		return s, g
	}
	t.Run("restart", func(t *testing.T) {
		s, _ := paid(t)
		s.payAt(s.start(s.config("pay", moved), Deps{}), path, "second", 503, 1)
	})
	t.Run("reload", func(t *testing.T) {
		s, g := paid(t)
		s.refuseReload(g, s.config("pay", moved), "responds with 503 where it had none")
		s.payAt(g, path, "second", 503, 1)
		s.payAt(g, "/unprotected", "other", 201, 2)
		if err := g.Reload(s.config("pay", pay)); err != nil {
			t.Fatal(err)
		}
		s.payAt(g, path, "second", 201, 3) // The operator has given up the route.
	})
	t.Run("removed first", func(t *testing.T) {
		s, g := paid(t)
		if err := g.Reload(s.config("pay", Route{Match: pay.Match, Key: "off"})); err != nil {
			t.Fatal(err)
		}
		s.refuseReload(g, s.config("pay", moved), "paid orders could be paid again")
		s.payAt(g, path, "second", 503, 1)
	})
	t.Run("with its old name", func(t *testing.T) {
		s, _ := paid(t)
		named := guardedPay(moved.Match)
		named.OncePer.Name = "POST /orders/{}/pay"
		s.payAt(s.start(s.config("pay", named), Deps{}), path, "second", 409, 1)
	})
	t.Run("another service", func(t *testing.T) {
		s, g := paid(t)
		s.payAt(s.start(s.config("other", moved), Deps{}), path, "second", 201, 2)
		s.round(g)
		s.payOrder(g, "third", 409, 2)
	})
	t.Run("gateways that start with different routes", func(t *testing.T) {
		s := newShop(t)
		a, b := s.start(s.config("pay", pay), Deps{}), s.start(s.config("pay", moved), Deps{})
		s.round(a)
		s.round(b)
		s.payOrder(a, "first", 201, 1)
		s.round(b)
		s.payAt(b, path, "second", 201, 2)
	})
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
type unreachableRoutes struct{ routelist.RouteTable }

func (unreachableRoutes) ListRoutes(context.Context) (routelist.RouteList, error) {
	return routelist.RouteList{}, onced.Problemf(onced.CodeUnavailable, "no leader")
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
