package gateway

import (
	"context"
	"log/slog"
	"testing"

	"github.com/onced/onced/internal/routelist"
)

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
