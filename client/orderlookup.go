package client

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"

	"github.com/onced/onced"
)

// LookUpOrders settles interrupted payments in the background, also those of other instances and of earlier processes. It is
// responsible for the calls of Once whose Pays has the same LookupName and Name as p. It ignores p.Order.
//
// Call it at startup. The lookups stop when ctx ends or the Client is closed.
func LookUpOrders(ctx context.Context, keeper onced.Keeper, p Payment) error {
	if err := pollOrders(ctx, keeper, p, loggerOf(keeper, nil)); err != nil {
		return fmt.Errorf("client: LookUpOrders: %w", err)
	}
	return nil
}

func pollOrders(ctx context.Context, keeper onced.Keeper, p Payment, log *slog.Logger) error {
	if p.Lookup == nil {
		return errNoOrderLookup
	}
	a, err := newAnswerer(keeper, nil, defaultCallTimeout, log)
	if err != nil {
		return err
	}
	a.Proof = p.Proof
	a.FindOrder = func(ctx context.Context, q onced.Question) (onced.OrderStatus, error) {
		asked := p
		asked.Order = nil
		if err := json.Unmarshal([]byte(q.Input), &asked.Order); err != nil {
			return "", fmt.Errorf("reading the order, whose record another program has written: %w", err)
		}
		return asked.lookUp(ctx)
	}
	return poll(ctx, keeper, a, onced.QuestionsRequest{Name: p.LookupName, Order: cmp.Or(p.Name, onced.DefaultPaymentName)})
}

// startOrderLookups calls pollOrders once for each LookupName and Name of the routes.
func (m *middleware) startOrderLookups() error {
	started := map[[2]string]Pays{}
	for _, route := range append(slices.Collect(maps.Values(m.routes.routes)), m.routes.others) {
		p := route.Pays
		if p.LookupName == "" || m.Mode.observes() {
			continue
		}
		id := [2]string{p.LookupName, cmp.Or(p.Name, onced.DefaultPaymentName)}
		if first, ok := started[id]; ok {
			if first.Proof != p.Proof || reflect.ValueOf(first.Lookup).Pointer() != reflect.ValueOf(p.Lookup).Pointer() {
				return fmt.Errorf("two routes share the LookupName %q, but differ in Lookup or Proof; give each its own name", p.LookupName)
			}
			continue
		}
		started[id] = p
		if err := pollOrders(cmp.Or(m.LookupContext, context.Background()), m.keeper, p.of(nil), m.Logger); err != nil {
			return err
		}
	}
	return nil
}
