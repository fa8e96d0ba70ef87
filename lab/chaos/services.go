//go:build linux

package main

import (
	"context"
	"fmt"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/clients"
	"github.com/onced/onced/lab/chaos/history"
)

// The clients of all services get the same prefix and seed, so they send the same accounts, keys, orders, and bodies. Each
// service has its own backend and history. If the cluster confuses two services, one backend therefore lacks an operation
// that its clients were told about.

// newClients returns the clients of each service, beginning with the default one.
func (c *campaign) newClients(prefix string) (all []*clients.Clients) {
	for _, s := range c.cluster.Services() {
		all = append(all, &clients.Clients{
			Service: s.Name, Gateways: s.Gateways(), Shop: s.Shop, Billing: s.Billing,
			APIs: c.cluster.URLs(), Redis: c.cluster.RedisAddrs(), Seat: c.cluster.Seat,
			History: history.New(c.start), Prefix: prefix, Seed: c.Seed*1000 + uint64(c.report.Rounds),
		})
	}
	return all
}

// checkPrivate lets the clients of a private service finish their bills and orders, and checks them.
func (c *campaign) checkPrivate(ctx context.Context, users *clients.Clients) (found []check.Violation) {
	ofBills := make(chan []check.Violation)
	go func() { ofBills <- c.checkBills(ctx, users) }()
	if _, err := c.waitSettled(ctx, users); err != nil {
		found = append(found, check.Violation{Check: check.Outcomes, Text: err.Error()})
	}
	if c.cluster.CheckNoIncident(ctx) == nil { // The check of the default service reports an incident.
		users.PayAgain()
		found = append(found, check.Ledger(users.History, users.Shop.Ledger())...)
	}
	return inService(users.Service, append(found, <-ofBills...))
}

// inService adds the name of a private service to violations, because their keys exist in all services.
func inService(service string, found []check.Violation) []check.Violation {
	if service == onced.DefaultService {
		return found
	}
	for i, v := range found {
		found[i].Text = fmt.Sprintf("in the service %s: %s", service, v.Text)
	}
	return found
}
