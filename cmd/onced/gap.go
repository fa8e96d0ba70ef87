package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/wire"
)

type gapCommand struct {
	Start gapStart `cmd:"" help:"Start a gap for routes whose requests ran without a record, so that their lookups protect the retries."`
	End   gapEnd   `cmd:"" help:"End a gap early. It shows which protection ends and asks first."`
}

// withGaps is like withRoutes. Without digests, the operator must choose a service.
func withGaps(a *cli.App, c *cli.ClusterFlags, digests []string, do func(context.Context, routelist.RouteTable, *routelist.RouteList) error) error {
	if len(digests) == 0 {
		if err := c.RequireService(a); err != nil {
			return err
		}
	}
	return withRoutes(a, c, do)
}

type gapEnd struct {
	cli.ClusterFlags
	cli.ConfirmFlags
	Digests []string `arg:"" optional:"" name:"digest" help:"The routes whose gap ends, from onced routes. Without them, all gaps of the service end."`
}

// Run describes the consequences, asks for confirmation, and ends the gaps.
func (c *gapEnd) Run(a *cli.App) error {
	return withGaps(a, &c.ClusterFlags, c.Digests, func(ctx context.Context, table routelist.RouteTable, l *routelist.RouteList) error {
		routes, err := c.choose(l)
		if err != nil {
			return err
		}
		confirmed, err := c.Confirm(a, &c.ClusterFlags, describeGapEnd(l, routes), "end the gap")
		if err != nil {
			return err
		}
		if len(c.Digests) > 0 {
			c.Digests = digestsOf(routes)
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
	routes, err := routesByDigest(l, c.Digests, nil)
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
	return table.EndGaps(ctx, c.Digests, c.ChosenService())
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

type gapStart struct {
	cli.ClusterFlags
	cli.ConfirmFlags
	Digests []string `arg:"" optional:"" name:"digest" help:"The routes, from onced routes. Without them, all routes of the service get a gap."`
}

// Run describes the consequences, asks for confirmation, and starts the gaps.
func (c *gapStart) Run(a *cli.App) error {
	return withGaps(a, &c.ClusterFlags, c.Digests, func(_ context.Context, _ routelist.RouteTable, l *routelist.RouteList) error {
		routes, err := c.choose(l)
		if err != nil {
			return err
		}
		confirmed, err := c.Confirm(a, &c.ClusterFlags, describeGapStart(routes), "start the gap")
		if err != nil {
			return err
		}
		request := wire.GapStart{Digests: digestsOf(routes)}
		if confirmed {
			if err := callCluster(a, c.ClusterFlags, http.MethodPost, "/v1/gap/start", request, &struct{}{}); err != nil {
				return err
			}
		}
		switch {
		case c.JSON():
			return json.NewEncoder(a.Stdout).Encode(map[string]any{"started": confirmed, "digests": request.Digests})
		case confirmed:
			fmt.Fprintln(a.Stdout, "\nThe gap has started.")
		}
		return nil
	})
}

// choose returns the routes that get a gap. They need not be running, because no gateway can claim them during an outage.
func (c *gapStart) choose(l *routelist.RouteList) ([]*routelist.RouteState, error) {
	if len(c.Digests) == 0 {
		routes := cli.RoutesWhere(l, func(s *routelist.RouteState) bool { return s.Status == routelist.RouteActive })
		if len(routes) == 0 {
			return nil, cli.Refuse(errors.New("no gateway has announced a route; for middleware, import the missing keys instead"))
		}
		return routes, nil
	}
	routes, err := routesByDigest(l, c.Digests, nil)
	for _, s := range routes {
		if s.Status != routelist.RouteActive {
			return nil, cli.Refuse(fmt.Errorf("nothing was changed, because %s is %s: onced routes shows which routes are running", s.ID, s.Status))
		}
	}
	return routes, err
}

// describeGapStart says what the gap protects, and what it costs. It cannot tell which routes have a lookup, because
// a gateway announces none while it observes.
func describeGapStart(routes []*routelist.RouteState) string {
	var w strings.Builder
	t := cli.NewTable(&w)
	fmt.Fprintln(t, "DIGEST\tSERVICE\tROUTE")
	for _, s := range routes {
		fmt.Fprintf(t, "%s\t%s\t%s\n", s.ID, cmp.Or(cli.Printable(s.Service), "-"), cli.Printable(s.Match))
	}
	t.Flush()
	w.WriteString(`
On routes with a lookup or pays, new keys first wait for timeout plus lookup_after.
Then each new key is looked up, for one retention period.

A retry still RUNS AGAIN in middleware, on a route without a lookup, or if its key
was quoted or came from key_from. With once_per, or pays without proof, a new key
can pay again. In those cases, import the keys before you protect the route; see
docs/rollout.md#sell-without-a-majority.
`)
	return w.String()
}

// printNewGap says what happens to the retries of the keys that a restored or recovered cluster lacks. l lists the
// routes that the new cluster starts with. It can be nil.
func printNewGap(w io.Writer, l *routelist.RouteList) {
	fmt.Fprint(w, `
The cluster starts with a gap: operations may have run that it has no record of.
For one retention period, routes with a lookup ask their service before they run
a key. `)
	if l == nil {
		l = &routelist.RouteList{}
	}
	routes := l.InGap()
	if wait := l.Wait(routes...); wait > 0 {
		fmt.Fprintf(w, "Their new keys wait for up to %s after this node starts, until no attempt\nof the old cluster can be running. Stop that cluster first.\n", wait)
	} else {
		fmt.Fprint(w, "Their new keys wait for about timeout + lookup_after + 1s after this node\nstarts (1m2s with the defaults). Stop the old cluster first.\n")
	}
	fmt.Fprint(w, "\nRetries of the missing keys RUN AGAIN for:\n")
	const limit = 20
	var titles []string
	for _, s := range routes {
		if title := cli.Printable(s.Title()); !s.Lookup && (len(titles) == 0 || titles[len(titles)-1] != title) {
			titles = append(titles, title)
		}
	}
	for _, title := range titles[:min(len(titles), limit)] {
		fmt.Fprintf(w, "  - %s, which has no lookup\n", title)
	}
	fmt.Fprint(w, `  - any route without a lookup; onced routes lists them once the gateways run
  - any middleware or caller of the API that has no lookup
  - any user of the Redis port, and any gateway of an earlier release
Hold back their retries until you have copied those keys from your service with
onced import; see docs/changes.md#import-the-missing-keys.
Guards do not know the missing keys either, so a new key can pay their orders
again, unless the route has pays with proof;
see docs/guards.md#what-a-guard-cannot-know.
Named operations that were open wait for onced keys resume; see docs/production.md.
`)
}
