package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
)

type gapCommand struct {
	Start gapStart `cmd:"" help:"Start a gap for routes whose requests ran without a record, so that their lookups protect the retries."`
	End   gapEnd   `cmd:"" help:"End a gap early. It shows which protection ends and asks first."`
}

type gapEnd struct {
	cli.ClusterFlags
	cli.ConfirmFlags
	Digests []string `arg:"" optional:"" name:"digest" help:"The routes whose gap ends, from onced routes. Without them, all gaps end."`
}

// Run describes the consequences, asks for confirmation, and ends the gaps.
func (c *gapEnd) Run(a *cli.App) error {
	return withRoutes(a, &c.ClusterFlags, func(ctx context.Context, table routelist.RouteTable, l *routelist.RouteList) error {
		routes, err := c.choose(l)
		if err != nil {
			return err
		}
		confirmed, err := c.Confirm(a, &c.ClusterFlags, describeGapEnd(l, routes), "end the gap")
		if err != nil {
			return err
		}
		if confirmed {
			if err := c.end(ctx, table, l); err != nil {
				return err
			}
		}
		switch {
		case c.JSON():
			return json.NewEncoder(a.Stdout).Encode(map[string]any{"ended": confirmed, "digests": append([]string{}, digestsOf(routes)...)})
		case confirmed:
			fmt.Fprintln(a.Stdout, "\nThe gap has ended.")
		}
		return nil
	})
}

// choose returns the routes whose gap ends, or whose guard is still blind after it. A cluster can have a gap without routes.
func (c *gapEnd) choose(l *routelist.RouteList) ([]*routelist.RouteState, error) {
	all, blind := l.InGap(), l.BlindGuards()
	for _, s := range blind {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	if len(c.Digests) == 0 {
		if len(all) == 0 && l.Gap.Cause == "" {
			return nil, cli.Refuse(errors.New("nothing to end: the cluster has no gap"))
		}
		return all, nil
	}
	routes, err := routesByDigest(l, c.Digests)
	for _, s := range routes {
		if !s.Gap.OpenAt(l.Now) && !slices.Contains(blind, s) {
			return nil, cli.Refuse(fmt.Errorf("nothing was changed, because %s has no gap: onced routes shows which routes have one", s.ID))
		}
	}
	return routes, err
}

// end ends the gaps, unless one of them is newer than the list that the operator has seen.
func (c *gapEnd) end(ctx context.Context, table routelist.RouteTable, seen *routelist.RouteList) error {
	l, err := table.ListRoutes(ctx)
	if err != nil {
		return err
	}
	if l.Gap.Since > seen.Now || slices.ContainsFunc(l.Routes, func(s routelist.RouteState) bool { return s.Gap.Since > seen.Now }) {
		return cli.Refuse(errors.New("nothing was changed, because another gap has opened in the meantime: run the command again"))
	}
	return table.EndGaps(ctx, c.Digests)
}

// describeGapEnd says which protection the routes lose.
func describeGapEnd(l *routelist.RouteList, routes []*routelist.RouteState) string {
	var w strings.Builder
	if len(routes) == 0 {
		return "No route has the gap at the moment. After it ends, routes that gateways announce later\ndo not get it either, so their lookups do not protect keys that the cluster lacks.\n"
	}
	t := cli.NewTable(&w)
	fmt.Fprintln(t, "DIGEST\tROUTE\tCAUSE\tGAP\tLOOKUP")
	for _, s := range routes {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", s.ID, cli.Printable(s.Match), s.Gap.Cause, remaining(l, s.Gap.Until), yesNo(s.Lookup))
	}
	t.Flush()
	if slices.ContainsFunc(l.BlindGuards(), func(s *routelist.RouteState) bool { return slices.Contains(routes, s) }) {
		w.WriteString("\nThe status will no longer warn that guards lack the lost keys. Unless you have\nimported them with their labels, a new key can PAY THEIR ORDERS AGAIN.\n")
	}
	if !slices.ContainsFunc(routes, func(s *routelist.RouteState) bool { return s.Lookup }) {
		w.WriteString("\nThese routes have no lookup, so the gap does not protect them now. After it ends,\na lookup that you add will not protect the keys that the cluster lacks either.\n")
		return w.String()
	}
	w.WriteString(`
Routes with a lookup will no longer ask their service before they run a key. If
the cluster has no record of an operation, its retry then RUNS AGAIN. End the gap
only if you have imported the missing keys, or if no client retries them anymore.
`)
	if wait := l.Wait(routes...); wait > 0 {
		fmt.Fprintf(&w, "\nWARNING: Attempts from before the gap can still be running for %s.\n", wait)
	}
	return w.String()
}
