package keyscmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// This file shows and allows the operations that the cluster remembers after their records have ended (spec §3.21).

// isOnlyRemembered reports whether the command names a key exactly that has no record, but is remembered.
func (s *keySearch) isOnlyRemembered(ctx context.Context, k cli.KeyClient) bool {
	if s.invalid != nil || cli.IsMarker(s.Scope) {
		return false
	}
	if _, err := k.Get(ctx, onced.GetRequest{ID: s.exact}); onced.CodeOf(err) != onced.CodeKeyNotFound {
		return false
	}
	history, _ := k.KeyHistory(ctx, s.exact) // After an error, the command reports the missing record.
	return len(history.Remembered) > 0
}

// noteRemembered says what the cluster remembers about KEY, as a key in any scope and as the value of a guard.
func (s *keySearch) noteRemembered(ctx context.Context, k cli.KeyClient) {
	q := readable(k, "")
	q.ID = s.Key
	operations, _ := k.FindRemembered(ctx, q) // It only adds to an error.
	if len(operations) > 0 {
		fmt.Fprintf(s.app.Stderr, "note: the cluster remembers that a request with the key %s was completed on %s. "+
			"It keeps only hashes, so to show or forget it, name this key with its exact --tenant and --scope.\n",
			cli.ShellQuote(string(operations[0].Key)), dayList(blockingDays(operations)))
	}
	noteRememberedGuard(ctx, s.app, k, s.flags, "", s.Key)
}

// noteRememberedGuard says if a guard refuses new keys for a value because of operations that no list shows. label can be "".
func noteRememberedGuard(ctx context.Context, a *cli.App, k cli.KeyClient, flags *cli.ClusterFlags, label, value string) {
	q := readable(k, flags.Tenant)
	q.Label, q.Value = label, value
	command := "onced keys allow --reason=TEXT --label=" + cli.ShellQuote(label+"="+value)
	if q.Tenant != "" {
		command += " --tenant=" + cli.ShellQuote(q.Tenant)
	}
	for _, q.OfService = range flags.ServicesInReach(a) {
		operations, _ := k.FindRemembered(ctx, q) // The records are useful without it.
		if days := blockingDays(operations); len(days) > 0 {
			fmt.Fprintf(a.Stderr, "note: once_per refuses new keys for %s because of operations whose records have ended, completed on %s; "+
				"to let another one run: %s\n", cli.Printable(value), dayList(days), command+cli.ServiceFlag(q.OfService))
		}
	}
}

// readable returns a query for a tenant or, if it is "", for all that the token can read.
func readable(k cli.KeyClient, tenant string) admin.MemoryQuery {
	return admin.MemoryQuery{Tenant: tenant, AllTenants: tenant == "" && !k.Limits().OneTenant}
}

// remembered returns the query for the remembered operations of the guard.
func (g *guardUse) remembered(k cli.KeyClient) admin.MemoryQuery {
	q := readable(k, g.tenant)
	q.OfService, q.Guard, q.Value = g.service, g.name, g.value
	return q
}

func blockingDays(operations []admin.RememberedOperation) (days []stored.Day) {
	for _, o := range operations {
		if o.Blocks {
			days = append(days, o.CompletedOn)
		}
	}
	slices.Sort(days)
	return slices.Compact(days)
}

func dayList(days []stored.Day) string {
	texts := make([]string, len(days))
	for i, day := range days {
		texts[i] = day.String()
	}
	return strings.Join(texts, ", ")
}

// allowRemembered makes a guard forget the operations of a query, and says which those were.
func (c *keysAllow) allowRemembered(ctx context.Context, a *cli.App, k cli.KeyClient, q admin.MemoryQuery) (forgotten int, _ error) {
	operations, err := k.AllowRemembered(ctx, q, "", c.Reason)
	if err != nil || len(operations) == 0 {
		return 0, err
	}
	fmt.Fprintf(c.messages(a), "The cluster has forgotten %s for %s, completed on %s. A late retry of such an operation can run too.\n",
		english.Plural(len(operations), "operation", ""), cli.Printable(q.Value), dayList(blockingDays(operations)))
	return len(operations), nil
}

var errRememberedGuards = cli.Refuse(errors.New(
	"nothing was changed, because several guards or tenants have this value, including ones whose records have ended; " +
		"name both --tenant and --guard; the guard has the name that your settings or code give it, or else its route, as in 'POST /orders/{}/ship'"))

// allowOnlyRemembered is for a value of which no record is left.
func (c *keysAllow) allowOnlyRemembered(
	ctx context.Context, a *cli.App, k cli.KeyClient, q admin.MemoryQuery, found []admin.RememberedOperation,
) error {
	if admin.CountGuards(found) > 1 {
		return errRememberedGuards
	}
	forgotten, err := c.allowRemembered(ctx, a, k, q)
	if err != nil {
		return err
	}
	if c.JSON() {
		return (&recordList{w: a.Stdout, json: true}).end("")
	}
	if forgotten == 0 {
		fmt.Fprintln(a.Stdout, "Nothing was changed.")
	}
	return nil
}

func (c *keysAllow) allowRememberedKey(ctx context.Context, a *cli.App, k cli.KeyClient, id onced.ID) error {
	if _, err := k.Allow(ctx, onced.AllowRequest{ID: id, Reason: c.Reason}); err != nil {
		return err
	}
	fmt.Fprintln(c.messages(a), "The cluster has forgotten this key, so it blocks no other key, and its own request can run again.")
	if c.JSON() {
		return (&recordList{w: a.Stdout, json: true}).end("")
	}
	return nil
}
