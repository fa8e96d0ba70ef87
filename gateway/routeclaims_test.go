package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/usertext"
	"github.com/onced/onced/lab/saved"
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

func TestPaysReplacesOncePer(t *testing.T) {
	s, old := newShop(t), guardedPay("POST /orders/{order}/pay")
	g := s.start(s.config("pay", old), Deps{})
	s.payOrder(g, "old", 201, 1)
	if err := g.Reload(s.config("pay", with(old, func(r *Route) { r.Pays = paysRoute().Pays }))); err != nil {
		t.Fatal(err)
	}
	s.payOrder(g, "old", 201, 1)
	s.payOrder(g, "new", 409, 1)
	s.payAt(g, "/orders/B/pay", "both", 201, 2)
	s.refuseReload(g, s.config("pay", paysRoute()), "orders from before the route had pays")
	s.acceptAll()
	s.round(g)
	s.payOrder(g, "old", 201, 2)
	s.payAt(g, "/orders/B/pay", "both", 201, 2)
	s.payAt(g, "/orders/B/pay", "new", 409, 2)
	s.payAt(g, "/orders/C/pay", "new", 201, 3)
}

func TestPaysChanges(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Route)
		path   string // "" if the change is refused
	}{
		"renamed":                 {func(r *Route) { r.Match = "POST /orders/{order}/charge" }, "/orders/A/charge"},
		"moved":                   {func(r *Route) { r.Match, r.Pays.Order[0] = "POST /v2/orders/{id}/pay", "path:id" }, "/v2/orders/A/pay"},
		"lookup":                  {func(r *Route) { r.Pays.Lookup, r.Pays.Proof, r.Pays.Field = "GET /payment?o={order}", false, "/state" }, "/orders/A/pay"},
		"removed":                 {func(r *Route) { r.Pays = nil }, ""},
		"name":                    {func(r *Route) { r.Pays.Name = "other" }, ""},
		"order":                   {func(r *Route) { r.Pays.Order = []string{"header:X-Shop", "path:order"} }, ""},
		"moved with another name": {func(r *Route) { r.Match, r.Pays.Name = "POST /v2/orders/{order}/pay", "other" }, ""},
	} {
		for _, scope := range []string{"account", "route"} {
			t.Run(name+"/"+scope, func(t *testing.T) {
				s, setScope := newShop(t), func(r *Route) { r.Scope = scope }
				g, next := s.start(s.config("pay", paysRoute(setScope)), Deps{}), s.config("pay", paysRoute(setScope, c.change))
				s.payOrder(g, "first", 201, 1)
				if c.path == "" {
					s.refuseReload(g, next, "paid orders could be paid again")
					return
				}
				s.payAt(s.start(next, Deps{}), c.path, "second", 409, 1)
				if old := paysRoute().Match; next.Routes[0].Match != old {
					next.Routes = append(next.Routes, Route{Match: old, Key: "off"})
				}
				if err := g.Reload(next); err != nil {
					t.Fatal(err)
				}
				s.payAt(g, c.path, "second", 409, 1)
			})
		}
	}
}

func TestPaysInAGap(t *testing.T) {
	s := newShop(t)
	g := s.start(s.config("pay", paysRoute()), Deps{})
	s.payOrder(g, "first", 201, 1)
	s.refuseReload(g, s.config("pay", paysRoute(func(r *Route) { r.Scope = "route" })), "scope")
	s.acceptAll()
	s.round(g)
	s.payAt(g, "/orders/B/pay", "second", 409, 1)
	if l, err := s.keeper.Routes().ListRoutes(t.Context()); err != nil || !l.InGap()[0].Lookup {
		t.Errorf("the route does not count as protected: %+v, %v", l, err)
	}
}

// routesWithoutOrders is the route table of a cluster in which some nodes do not know pays.
type routesWithoutOrders struct{ routelist.RouteTable }

func (r routesWithoutOrders) ListRoutes(ctx context.Context) (routelist.RouteList, error) {
	l, err := r.RouteTable.ListRoutes(ctx)
	l.Orders = false
	return l, err
}

func TestLowLevelIsRefused(t *testing.T) {
	s, log := newShop(t), newLogBuffer()
	d := Deps{Keeper: s.keeper, Routes: routesWithoutOrders{s.keeper.Routes()}, Logger: slog.New(slog.NewTextHandler(log, nil))}
	g, err := New(s.config("pay", paysRoute()), d)
	if err != nil {
		t.Fatal(err)
	}
	defer stop(g)
	for range quietRounds + 1 {
		s.payOrder(g, "first", 503, 0)
	}
	s.post(g, "/refund", 503, 0)
	log.await("upgrade them to 1.3.0 or later")
}

const plainSecret = "5c1f0b6e9d3a4782b1e6c09f7a2d8354\n"

// withFile returns the dependencies of a gateway whose secret is in a file with this content.
func withFile(content []byte) Deps {
	secret := usertext.ParseSecret(content)
	return Deps{Secret: secret.Value, VerbatimSecret: secret.Verbatim}
}

// startEarlier starts a gateway that reads the file and announces nothing, as those of earlier releases do.
func (s *shop) startEarlier(c Config, content []byte) *Gateway {
	return s.start(c, Deps{Secret: usertext.ParseSecret(content).Earlier(), SecretIsDefault: true})
}

func secretFiles() map[string][]byte {
	files := saved.Forms(plainSecret)
	files["comment"] = []byte("# for the gateways\n" + plainSecret)
	return files
}

func TestSecretInEveryFormIsTheSame(t *testing.T) {
	for name, file := range secretFiles() {
		t.Run(name, func(t *testing.T) {
			s := newShop(t)
			c := s.config("pay", Route{Match: "POST /charge"})
			s.post(s.start(c, withFile(file)), "/charge", 201, 1)
			s.post(s.start(c, withFile([]byte(plainSecret))), "/charge", 201, 1)
			s.post(s.start(c, withFile(file)), "/charge", 201, 1)
		})
	}
}

func TestKeysOfTheEarlierReadingAreFound(t *testing.T) {
	for name, file := range secretFiles() {
		for _, service := range []string{"", "pay"} {
			t.Run(name+"/"+service, func(t *testing.T) {
				s := newShop(t)
				for i := range onced.MaxListLimit * len(service) / 3 { // The gateway's record is then not on the first page.
					if _, err := s.keeper.Reserve(t.Context(), onced.ReserveRequest{ID: onced.ID{Tenant: "-", Key: onced.Key(fmt.Sprint(i))}}); err != nil {
						t.Fatal(err)
					}
				}
				c := s.config(service, Route{Match: "POST /charge", OnUnknown: "retry"}) // Its records name no service.
				old := s.startEarlier(c, file)
				s.post(old, "/charge", 201, 1)
				upgraded := s.start(c, withFile(file))
				s.post(upgraded, "/charge", 201, 1)
				s.post(upgraded, "/refund", 201, 2)
				s.post(old, "/refund", 201, 2)
				s.post(s.start(c, withFile(file)), "/charge", 201, 2)
			})
		}
	}
}

func TestCorrectedSecretFileFindsTheKeys(t *testing.T) {
	for form, file := range saved.Forms(plainSecret) {
		for _, upgradeFirst := range []bool{false, true} {
			t.Run(fmt.Sprint(form, upgradeFirst), func(t *testing.T) {
				s := newShop(t)
				c := s.config("", Route{Match: "POST /charge"})
				s.post(s.startEarlier(c, file), "/charge", 201, 1)
				if upgradeFirst {
					s.round(s.start(c, withFile(file)))
				}
				s.post(s.start(c, withFile([]byte(plainSecret))), "/charge", 201, 1)
			})
		}
	}
}

// Gateways with two copies of the file had two secrets. Neither reading finds all keys, so an operator must choose.
func TestKeysOfBothReadingsNeedAnOperator(t *testing.T) {
	s, marked := newShop(t), secretFiles()["Notepad"]
	c := s.config("pay", Route{Match: "POST /charge"})
	s.post(s.startEarlier(c, marked), "/charge", 201, 1)
	s.post(s.startEarlier(c, []byte(plainSecret)), "/refund", 201, 2)
	s.post(s.start(c, withFile([]byte(plainSecret))), "/refund", 201, 2)
	s.post(s.start(c, withFile(marked)), "/charge", 503, 2)
}
