package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/terminal"
)

type routesCommand struct {
	List   routesList   `cmd:"" default:"withargs" help:"Show the routes that the cluster remembers. This is the default."`
	Accept routesAccept `cmd:"" help:"Let changed settings hide the live keys of a route. It shows the consequences and asks first."`
}

type routesList struct {
	cli.ClusterFlags
	Settings bool `help:"Also show the settings that identify the requests of each route."`
}

// Run prints the routes, followed by the changes that need an operator.
func (c *routesList) Run(a *cli.App) error {
	return withRoutes(a, &c.ClusterFlags, func(_ context.Context, _ routelist.RouteTable, l *routelist.RouteList) error {
		if c.JSON() {
			return json.NewEncoder(a.Stdout).Encode(l)
		}
		if len(l.Routes) == 0 {
			fmt.Fprintln(a.Stdout, "No gateway has announced a route. The cluster does not know those of middleware, or of gateways from earlier releases.")
			return nil
		}
		routes := cli.RoutesWhere(l, func(*routelist.RouteState) bool { return true })
		t := cli.NewTable(a.Stdout)
		fmt.Fprintln(t, "DIGEST\tSERVICE\tROUTE\tSTATE\tLOOKUP\tKEYS LIVE\tGAP")
		for _, s := range routes {
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", s.ID, cmp.Or(cli.Printable(s.Service), "-"), cli.Printable(s.Match), stateOfRoute(l, s),
				yesNo(s.Lookup), remaining(l, s.LiveUntil), remaining(l, s.Gap.Until))
		}
		err := t.Flush()
		for _, s := range routes {
			if l.Requested(s) {
				fmt.Fprintf(a.Stdout, "\n%s: %s\n", s.ID, cli.Printable(l.ExplainRefusal(s.Claim())))
			}
			if c.Settings {
				printSettings(a.Stdout, s)
			}
		}
		return err
	})
}

// withRoutes calls do with the cluster's table and its routes, which lack the digests of secrets.
func withRoutes(a *cli.App, c *cli.ClusterFlags, do func(context.Context, routelist.RouteTable, *routelist.RouteList) error) error {
	return c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		l, err := k.ListRoutes(ctx)
		if err != nil {
			return err
		}
		if !l.Checked {
			return cli.Refuse(errors.New("this cluster does not remember routes or gaps yet: upgrade all nodes, and make sure that all of them are running"))
		}
		return do(ctx, k, l.WithoutSecrets())
	})
}

// routesByDigest returns the routes that the arguments of a command name. A private gateway suggests its digests without their prefix.
// If several services have such a digest, prefer decides. It can be nil.
func routesByDigest(l *routelist.RouteList, digests []string, prefer func(*routelist.RouteState) bool) ([]*routelist.RouteState, error) {
	var named []*routelist.RouteState
	for _, digest := range digests {
		found := cli.RoutesWhere(l, func(s *routelist.RouteState) bool { return s.ID == digest || onced.LocalTenant(s.ID) == digest })
		if len(found) == 0 {
			return nil, cli.Refuse(fmt.Errorf("the cluster knows no route with the digest %.40q: onced routes lists them", digest))
		}
		if len(found) > 1 && prefer != nil {
			found = slices.DeleteFunc(found, func(s *routelist.RouteState) bool { return !prefer(s) })
		}
		if len(found) != 1 {
			return nil, cli.Refuse(fmt.Errorf("several services have a route with the digest %s; choose one with --service", digest))
		}
		named = append(named, found[0])
	}
	return cli.RoutesWhere(l, func(s *routelist.RouteState) bool { return slices.Contains(named, s) }), nil
}

func digestsOf(routes []*routelist.RouteState) (digests []string) {
	for _, s := range routes {
		digests = append(digests, s.ID)
	}
	return digests
}

// stateOfRoute says what gateways do with the settings of a route.
func stateOfRoute(l *routelist.RouteList, s *routelist.RouteState) string {
	var states []string
	switch {
	case l.Running(s):
		states = append(states, "running")
	case s.Status == routelist.RouteRetired:
		states = append(states, "retired")
	case !l.Requested(s):
		states = append(states, "unused")
	}
	switch {
	case l.Requested(s) && s.InUse:
		states = append(states, "responds with 503")
	case l.Requested(s):
		states = append(states, "reload refused")
	}
	return strings.Join(states, ", ")
}

// remaining says how long a period lasts, or returns "-" if it is over.
func remaining(l *routelist.RouteList, until onced.Instant) string {
	if until <= l.Now {
		return "-"
	}
	return "for " + cli.FormatDuration(max(time.Second, until.Sub(l.Now)))
}

func printSettings(w io.Writer, s *routelist.RouteState) {
	fmt.Fprintf(w, "\n%s has these settings:\n", s.ID)
	t := cli.NewTable(w)
	for _, setting := range s.Settings {
		fmt.Fprintf(t, "  %s\t%s\n", cli.Printable(stored.Options(setting.Name)), cli.Printable(setting.Value))
	}
	t.Flush()
}

type routesAccept struct {
	cli.ClusterFlags
	cli.ConfirmFlags
	Digests []string `arg:"" optional:"" name:"digest" help:"The settings to accept, from onced routes. Without them, all changes that gateways ask for, except a return to retired settings."`
}

// Run describes the consequences, asks for confirmation, and accepts the changes.
func (c *routesAccept) Run(a *cli.App) error {
	c.Service = cmp.Or(c.Service, os.Getenv("ONCED_SERVICE")) // Other commands do not read it, so that an operator has to choose.
	all := c.ClusterFlags
	all.Service = "" // Here, it can also be the name that a gateway declares.
	return withRoutes(a, &all, func(ctx context.Context, table routelist.RouteTable, l *routelist.RouteList) error {
		routes, err := c.choose(l)
		if err != nil {
			return err
		}
		request := routelist.AcceptRequest{Digests: digestsOf(routes), DryRun: true}
		plan, err := table.AcceptRoutes(ctx, request)
		if err != nil {
			return err
		}
		if len(plan) != len(routes) {
			return fmt.Errorf("the node described %d changes instead of %d; nothing was changed", len(plan), len(routes))
		}
		var text strings.Builder
		for i, s := range routes {
			describeAcceptance(&text, l, s, plan[i])
		}
		confirmed, err := c.Confirm(a, &c.ClusterFlags, strings.TrimPrefix(text.String(), "\n"), "accept "+english.Plural(len(plan), "change", ""))
		if err != nil {
			return err
		}
		if confirmed {
			if err := acceptPlan(ctx, table, l, routes, plan); err != nil {
				return err
			}
		}
		switch {
		case c.JSON():
			for i := range plan {
				plan[i].Route.Settings = routes[i].Settings // without the digest of the secret
			}
			return json.NewEncoder(a.Stdout).Encode(map[string]any{"accepted": confirmed, "routes": plan})
		case confirmed:
			rest := "."
			if slices.ContainsFunc(routes, func(s *routelist.RouteState) bool { return opensGap(s, l.Hides(s.Claim())) }) {
				rest = afterGap
			}
			fmt.Fprintf(a.Stdout, afterAcceptance, english.Plural(len(plan), "change", ""), rest)
		}
		return nil
	})
}

const afterAcceptance = `
Accepted %s. Gateways that asked for the new settings use them within seconds.
Now give all other gateways of the service the same settings, and reload or
restart them. Until then, they respond with 503 on these routes%s
`

const afterGap = `, and so do
gateways of earlier releases until you upgrade them. onced status shows the gap.`

// acceptPlan accepts the routes, unless the plan is out of date because the operator took a while to answer. It updates
// the routes in the plan.
func acceptPlan(ctx context.Context, table routelist.RouteTable, before *routelist.RouteList, routes []*routelist.RouteState, plan []routelist.Acceptance) error {
	now, err := table.ListRoutes(ctx)
	if err != nil {
		return err
	}
	for _, was := range routes {
		shown := before.Hides(was.Claim())
		s := now.Find(was.ID)
		if s == nil || s.Lookup != was.Lookup || slices.ContainsFunc(now.Hides(s.Claim()), func(h *routelist.RouteState) bool {
			return !slices.Contains(digestsOf(shown), h.ID)
		}) {
			return cli.Refuse(fmt.Errorf("nothing was changed, because %s has changed in the meantime: run the command again", cli.Printable(was.Title())))
		}
	}
	accepted, err := table.AcceptRoutes(ctx, routelist.AcceptRequest{Digests: digestsOf(routes)})
	for i := range min(len(accepted), len(plan)) {
		plan[i].Route = accepted[i].Route
	}
	return err
}

// choose returns the settings to accept. It refuses to guess which of several changes the operator means.
func (c *routesAccept) choose(l *routelist.RouteList) ([]*routelist.RouteState, error) {
	if len(c.Digests) > 0 {
		return c.chooseByDigest(l)
	}
	requested := cli.RoutesWhere(l, func(s *routelist.RouteState) bool {
		return l.Requested(s) && c.selects(s)
	})
	routes := slices.DeleteFunc(slices.Clone(requested), func(s *routelist.RouteState) bool { return s.Status == routelist.RouteRetired })
	switch {
	case len(requested) == 0 && c.Service != "":
		return nil, cli.Refuse(fmt.Errorf("nothing to accept: no gateway of the service %.80q asks for a change; onced routes lists the services", c.Service))
	case len(requested) == 0:
		return nil, cli.Refuse(errors.New("nothing to accept: no gateway asks for a change that hides live keys; first reload or restart one with the new settings"))
	case len(routes) == 0:
		return nil, cli.Refuse(fmt.Errorf("nothing to accept: gateways ask only for retired settings, so give them the new ones; "+
			"to go back instead, name the digests after onced routes accept: %s", listChoices(requested)))
	case slices.ContainsFunc(routes, func(s *routelist.RouteState) bool {
		return s.Service != routes[0].Service || s.Private != routes[0].Private
	}):
		return nil, cli.Refuse(fmt.Errorf("several services ask for changes, so choose with --service NAME, or name the digests: %s", listChoices(routes)))
	case routes[0].Service == "" && len(routes) > 1:
		return nil, cli.Refuse(fmt.Errorf("gateways without a service name ask for several changes, which may belong to different services, "+
			"so name the digests: %s", listChoices(routes)))
	}
	return routes, checkCompeting(routes)
}

// selects reports whether a route fits --service.
func (c *routesAccept) selects(s *routelist.RouteState) bool {
	return stored.InService(s.ID, c.Service) || s.Service == c.Service
}

func (c *routesAccept) chooseByDigest(l *routelist.RouteList) ([]*routelist.RouteState, error) {
	routes, err := routesByDigest(l, c.Digests, c.selects)
	if err != nil {
		return nil, err
	}
	for _, s := range routes {
		switch {
		case !c.selects(s):
			return nil, cli.Refuse(fmt.Errorf("%s does not belong to the service %.80q", s.ID, c.Service))
		case len(l.Hides(s.Claim())) == 0:
			return nil, cli.Refuse(fmt.Errorf("nothing to accept for %s: it is already accepted, or hides no live keys, so gateways can use it", s.ID))
		}
	}
	return routes, checkCompeting(routes)
}

// checkCompeting returns a refusal if a route occurs with different settings. routes must be ordered by service and name.
func checkCompeting(routes []*routelist.RouteState) error {
	for i, s := range routes[1:] {
		if other := routes[i]; s.Service == other.Service && s.HasNameOf(&other.Route) && s.Service != "" {
			return cli.Refuse(fmt.Errorf("%s has competing changes, %s and %s, which differ in %s: give all its gateways the same settings, "+
				"or name only one digest; onced routes --settings shows them",
				cli.Printable(s.Title()), other.ID, s.ID, cli.Printable(stored.Options(strings.Join(s.Changes(&other.Route), " and ")))))
		}
	}
	return nil
}

// listChoices names routes with their digests in one line.
func listChoices(routes []*routelist.RouteState) string {
	const limit = 10
	var texts []string
	for _, s := range routes[:min(len(routes), limit)] {
		texts = append(texts, s.ID+" for "+cli.Printable(s.Title()))
	}
	if len(routes) > limit {
		texts = append(texts, "and more, which onced routes lists")
	}
	return strings.Join(texts, ", ")
}

// describeAcceptance prints the consequences of accepting s, which belongs to l.
func describeAcceptance(w io.Writer, l *routelist.RouteList, s *routelist.RouteState, a routelist.Acceptance) {
	hidden := l.Hides(s.Claim())
	var changes []string
	for _, old := range hidden {
		for _, name := range s.Changes(&old.Route) {
			if text := cli.Printable(routelist.DescribeChange(name, &old.Route, &s.Route)); !slices.Contains(changes, text) {
				changes = append(changes, text)
			}
		}
	}
	keys := terminal.Thousands(int(a.HiddenKeys)) + " live " + english.PluralWord(int(min(a.HiddenKeys, 2)), "key", "")
	if a.AtLeast {
		keys = "at least " + keys
	}
	fmt.Fprintf(w, "\n%s: %s\n", s.ID, cli.Printable(s.Title()))
	t := cli.NewTable(w)
	row := func(name string, lines ...string) {
		for _, line := range lines {
			fmt.Fprintf(t, "  %s\t%s\n", name, line)
			name = ""
		}
	}
	row("changes", changes...)
	row("hides", keys)
	row("their retries", fateOfRetries(s, hidden, a)...)
	if harm := s.GuardHarm(hidden); harm != "" && s.Setting(routelist.SettingPays) != "" {
		row("their guard", "IS LOST: "+harm)
	} else if harm != "" {
		row("their guard", "IS LOST: "+harm, "no lookup prevents that, because the service has never seen a new key")
	}
	if gap := a.Route.Gap; s.Lookup && opensGap(s, hidden) {
		atStart := routelist.RouteList{Now: gap.Since}
		status := "503"
		if s.Setting(routelist.SettingPays) != "" {
			status = "409"
		}
		row("new keys", "wait for "+atStart.Wait(&a.Route).String()+" (they get "+status+"), until no attempt with the old settings can be running")
		row("gap", "for "+cli.FormatDuration(gap.Until.Sub(gap.Since))+", the gateway asks the lookup before it runs a key")
	} else {
		row("new keys", "do not wait")
	}
	t.Flush()
}

// opensGap reports whether accepting s gives it a gap.
func opensGap(s *routelist.RouteState, hidden []*routelist.RouteState) bool {
	return slices.ContainsFunc(hidden, func(old *routelist.RouteState) bool { return !s.ChangesOnlyGuards(&old.Route) })
}

// fateOfRetries says, in short lines, what happens to the retries of hidden keys.
func fateOfRetries(s *routelist.RouteState, hidden []*routelist.RouteState, a routelist.Acceptance) []string {
	switch {
	case !opensGap(s, hidden):
		return []string{"do not run again, because they still find their records"}
	case !slices.ContainsFunc(hidden, func(old *routelist.RouteState) bool { return s.MovesKeys(&old.Route) }):
		return []string{"do not run again, because they still find their records",
			"if the fingerprint differs now, they are refused with the advice to stop"}
	case s.Lookup && s.Setting(routelist.SettingPays) != "":
		return []string{"do not run again if the lookup says that their order is paid"}
	case slices.Contains(a.Changes, routelist.SettingKeyFrom):
		return []string{"RUN AGAIN: no lookup protects them after a change of key_from"}
	case !a.Route.Lookup:
		return []string{"RUN AGAIN: the route has no lookup that protects them", "to prevent that, add one before you accept; see docs/lookups.md"}
	case s.SharedLookup:
		return []string{"do not run again, because the route's lookup protects them",
			"the keys that it finds become unknown, because the route lacks lookup_by_account"}
	}
	return []string{"do not run again, because the route's lookup protects them"}
}
