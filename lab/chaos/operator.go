//go:build linux

package main

import (
	"context"
	"fmt"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/clients"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

// checkBills does an operator's work, lets the clients finish their bills, and checks them.
func (c *campaign) checkBills(ctx context.Context, users *clients.Clients) []check.Violation {
	if users.Billing == nil {
		return nil
	}
	if err := c.resolveBills(ctx, users); err != nil {
		return []check.Violation{{Check: check.Outcomes, Text: "settling the bills: " + err.Error()}}
	}
	users.RepeatBills()
	return check.Billing(users.History, users.Billing.Bill)
}

// resolveBills settles the unknown outcomes of the route without a lookup. The other routes must need no operator.
func (c *campaign) resolveBills(ctx context.Context, users *clients.Clients) error {
	keeper, err := newKeeper("", c.cluster.URLs()...)
	if err != nil {
		return err
	}
	defer keeper.Close(ctx)
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	list := func(state onced.State) ([]onced.Record, error) {
		page, err := keeper.List(ctx, onced.ListRequest{
			AllTenants: true, OfService: users.Service, State: state,
			Prefix: users.BillPrefix(billing.Hold), Limit: onced.MaxListLimit,
		})
		return page.Records, err
	}
	return harness.Poll(ctx, func() error {
		running, err := list(onced.StateInProgress)
		if err != nil {
			return err
		}
		if len(running) > 0 {
			return fmt.Errorf("%s is still in progress", running[0].Key)
		}
		unknown, err := list(onced.StateUnknown)
		if err != nil || len(unknown) == 0 {
			return err
		}
		for _, rec := range unknown {
			bill := users.Billing.Bill(string(rec.Key))
			if bill.Running() {
				continue
			}
			if _, err := keeper.Resolve(ctx, resolutionOf(rec, bill)); err != nil {
				return fmt.Errorf("resolving %s: %w", rec.Key, err)
			}
			users.History.Resolved = append(users.History.Resolved, string(rec.Key))
		}
		return fmt.Errorf("%d keys were still unknown, for example %s", len(unknown), unknown[0].Key)
	})
}

// resolutionOf returns what an operator concludes from the service's records.
func resolutionOf(rec onced.Record, bill billing.Bill) onced.ResolveRequest {
	r := onced.ResolveRequest{ID: rec.ID, Token: rec.Token, Reason: "compared with the charges"}
	if bill.Charges > 0 {
		r.Response = &onced.Response{Status: http.StatusCreated, Body: []byte(bill.Receipt)}
	}
	return r
}
