package keyscmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
)

// This file finds the records of an order by its number.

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
	records, err := withValue(ctx, k, onced.ListRequest{LabelValue: s.Key, Released: !s.flags.JSON()})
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
	case len(records) == 1 && records[0].State != onced.StateAbsent:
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
	now := time.Now()
	for i, r := range records {
		if !r.Blocks() {
			continue
		}
		history, _ := k.KeyHistory(ctx, r.ID) // storyOf does without it.
		fmt.Fprintf(a.Stdout, "\n#%d: %s\n%s\n", i+1, sentenceText(storyOf(r, history, now).Block, now), keyCommand("get", r.ID, ""))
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
