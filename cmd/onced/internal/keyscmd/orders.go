package keyscmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/stored"
)

// This file finds the records of an order by its number, and says when they stop blocking it.

// isForOrder reports whether number is the value of one of the record's guards, or a part of its order.
func isForOrder(r onced.Record, number string) bool {
	return slices.ContainsFunc(r.Subject.LabelNames(), func(name string) bool {
		isGuarded := slices.ContainsFunc(r.Subject.Guards(), func(g onced.Guard) bool { return g.Label == name })
		return r.Subject.HasLabel(name, number) && (isGuarded || r.Subject.HasOrder() && strings.HasPrefix(name, "order."))
	})
}

// findOrder returns the records of the orders whose number is KEY, if one of them has the tenant and scope of the command. The
// others are included, because they can block it.
func (s *keySearch) findOrder(ctx context.Context, k cli.KeyClient) []onced.Record {
	if onced.CheckLabelValue("", s.Key) != nil || cli.IsMarker(s.Scope) {
		return nil
	}
	records, err := withValue(ctx, k, s.Key)
	if err != nil {
		fmt.Fprintf(s.app.Stderr, "warning: the search for an order with this number failed: %s\n", cli.ErrorLine(err))
	}
	records = slices.DeleteFunc(records, func(r onced.Record) bool {
		return !isForOrder(r, s.Key) || s.flags.Tenant != "" && onced.ServiceOf(r.Tenant) != onced.ServiceOf(s.flags.Tenant)
	})
	isNamed := func(r onced.Record) bool {
		return inScope(r, s.scope()) && (s.flags.Tenant == "" || s.flags.Tenant == r.Tenant)
	}
	if !slices.ContainsFunc(records, isNamed) {
		return nil
	}
	return records
}

// showOrder prints the only record of an order, or a list with the end of each block.
func (c *keysGet) showOrder(ctx context.Context, a *cli.App, k cli.KeyClient, records []onced.Record) error {
	switch {
	case len(records) == 1:
		_, err := c.show(ctx, a, k, records[0].ID)
		return err
	case c.JSON() || len(records) > onced.DefaultListLimit: // Programs expect one record.
		return fmt.Errorf("%d keys have an order with this number; to see them, run %s", len(records), listCommand(c.Key))
	}
	for i := range records {
		records[i].Repeats = nil // It can name a record that findOrder has left out.
	}
	if err := (&recordList{w: a.Stdout}).printOperations(records, c.Key); err != nil {
		return err
	}
	for i, r := range records {
		if r.Blocks() {
			fmt.Fprintf(a.Stdout, "\n#%d blocks new keys for %s. The block ends %s.\n%s\n", i+1,
				cli.LabelText(r.Subject, cli.MainGuard(r).Label), blockEnd(r, time.Now()), keyCommand("get", r.ID, ""))
		}
	}
	return nil
}

// listCommand returns the command that lists the records with a value in any label.
func listCommand(value string) string {
	if strings.Contains(value, "=") {
		value = "=" + value
	}
	return "onced keys list --label=" + cli.ShellQuote(value)
}

// followsOrder reports whether the lookup of its order can settle an unknown record (spec §3.19).
func followsOrder(r onced.Record) bool {
	return r.Subject.HasOrder() && !r.Imported && r.ErasedAt == 0 && len(r.Steps) == 0
}

// blockEnd returns when a record stops blocking new keys, or "" if it blocks none.
func blockEnd(r onced.Record, now time.Time) string {
	switch {
	case !r.Blocks():
		return ""
	case r.State == onced.StateInProgress:
		return "no sooner than this attempt"
	case r.State != onced.StateUnknown:
		return successEnd(r, now)
	case r.Unfinished && stopReason(r) != "":
		return "no sooner than the operation, which waits for a person, because " + cli.Printable(stopReason(r).Explanation())
	case r.Unfinished && r.Operation != nil:
		return "no sooner than the operation, which is being resumed"
	case r.Imported || r.ErasedAt != 0:
		return "when an operator settles this key"
	case r.Unfinished:
		return "when a retry with this key finishes the operation, or an operator settles it"
	case !followsOrder(r):
		return "when this key is settled"
	case r.Subject.Pays.Proof:
		return "at the next attempt after " + formatInstant(protect.MayRunUntil(r), now) + ", whose lookup decides"
	}
	return "when the lookup of another attempt says paid, or an operator settles this key"
}

// successEnd is blockEnd for a stored success.
func successEnd(r onced.Record, now time.Time) string {
	end := "at " + formatInstant(r.ExpiresAt.Add(r.Tombstone), now)
	switch {
	case !r.Subject.HasOrder() && stored.IsRemembered(r.ExpiresAt.Sub(r.CompletedAt), r.Tombstone):
		last := stored.DayOf(r.CompletedAt) + stored.RememberedDays
		return "after " + last.String() + ", unless the cluster has no room to remember it that long"
	case !r.Subject.HasOrder():
		return end
	case r.Subject.Pays.Proof && r.Subject.OncePer == onced.Guard{}:
		end += ", or when the lookup says failed"
	}
	return end + "; after that, the lookup alone decides"
}
