//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/clients"
	"github.com/onced/onced/lab/chaos/internal/billing"
	"github.com/onced/onced/lab/chaos/nemesis"
)

const (
	// restoreRounds is the number of rounds from one restore to the next. The first one follows the first round.
	restoreRounds = 8
	// billsPerGroup is the number of bills on each route in each group of payGroups.
	billsPerGroup = 5
)

// restoreIsDue reports whether the fault nemesis.RestoreBackup follows the latest round.
func (c *campaign) restoreIsDue() bool { return c.restores && c.report.Rounds%restoreRounds == 1 }

// restore injects the fault nemesis.RestoreBackup. It runs between rounds, because the checks of a round allow no lost keys.
func (c *campaign) restore(ctx context.Context) error {
	services := c.newClients(fmt.Sprint("restore", c.report.Rounds))
	c.log(nemesis.RestoreBackup + ": all nodes lose their data")
	found, err := c.restoreAndRepeat(context.WithoutCancel(ctx), services)
	if err != nil {
		found = append(found, check.Violation{Check: check.Restore, Text: err.Error()})
	}
	for _, text := range c.cluster.Failures() {
		found = append(found, check.Violation{Check: check.Nodes, Text: text})
	}
	found = append(found, c.newAlarms()...)
	c.report.Restores++
	for _, users := range services {
		c.report.RestoredBills += len(users.History.Bills)
	}
	c.report.Seconds = time.Since(c.start).Round(time.Second).Seconds()
	c.report.Violations = append(c.report.Violations, found...)
	if err := c.report.write(c.Out); err != nil || len(found) == 0 {
		return err
	}
	return c.writeEvidence("restore", services, found)
}

// restoreAndRepeat pays bills before and after a backup, restores that backup, and repeats all bills in all services.
func (c *campaign) restoreAndRepeat(ctx context.Context, services []*clients.Clients) (found []check.Violation, _ error) {
	payGroups(services, "kept", billing.Routes)
	if err := c.cluster.Backup(ctx); err != nil {
		return nil, err
	}
	// On the route without a lookup, a lost key would run again (spec §3.12).
	payGroups(services, "lost", []string{billing.Lookup, billing.Pays})
	c.watcher.AllowGap()
	if err := c.cluster.Restore(ctx, startTimeout); err != nil {
		return nil, err
	}
	// The services take turns, so the end of the first gap must not take away the protection of the second service.
	for i, users := range services {
		users.RepeatBills()
		users.Close()
		found = append(found, inService(users.Service, check.Billing(users.History, users.Billing.Bill))...)
		if err := c.cluster.EndGap(ctx, c.cluster.Services()[i]); err != nil {
			return found, err
		}
	}
	if err := c.cluster.WaitNoGap(ctx, recoverTimeout); err != nil {
		return found, err
	}
	return found, c.compareTables(ctx)
}

// payGroups gives all services the same bills. All of them pay one group now. Each pays another group alone, which the
// other services must still run after the restore.
func payGroups(services []*clients.Clients, name string, routes []string) {
	for _, users := range services {
		now := users.AddBills(name+"-all", routes, billsPerGroup)
		for _, payer := range services {
			group := users.AddBills(name+"-"+payer.Service, routes, billsPerGroup)
			if payer == users {
				now = slices.Concat(now, group)
			}
		}
		users.PayBills(now)
	}
}
