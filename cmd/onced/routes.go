package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
)

type routesCommand struct {
	List   routesList   `cmd:"" default:"withargs" help:"Show the routes that the cluster remembers. This is the default."`
	Accept routesAccept `cmd:"" help:"Let changed settings hide the live keys of a route. It shows the consequences and asks first."`
}

type routesList struct {
	clusterFlags
	Settings bool `help:"Also show the settings that identify the requests of each route."`
}

// Run prints the routes, followed by the changes that need an operator.
func (c *routesList) Run(a *app) error {
	return c.withRoutes(a, func(_ context.Context, _ onced.RouteTable, l *onced.RouteList) error {
		if c.json() {
			return json.NewEncoder(a.stdout).Encode(l)
		}
		if len(l.Routes) == 0 {
			fmt.Fprintln(a.stdout, "No gateway has announced a route. The cluster does not know those of middleware, or of gateways from earlier releases.")
			return nil
		}
		routes := routesWhere(l, func(*onced.RouteState) bool { return true })
		t := newTable(a.stdout)
		fmt.Fprintln(t, "DIGEST\tSERVICE\tROUTE\tSTATE\tLOOKUP\tKEYS LIVE\tGAP")
		for _, s := range routes {
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", s.ID, cmp.Or(printable(s.Service), "-"), printable(s.Match), stateOfRoute(l, s),
				yesNo(s.Lookup), remaining(l, s.LiveUntil), remaining(l, s.Gap.Until))
		}
		err := t.Flush()
		for _, s := range routes {
			if l.Requested(s) {
				fmt.Fprintf(a.stdout, "\n%s: %s\n", s.ID, printable(l.ExplainRefusal(s.Claim())))
			}
			if c.Settings {
				printSettings(a.stdout, s)
			}
		}
		return err
	})
}

// withRoutes calls do with the cluster's table and its routes, which lack the digests of secrets.
func (c *clusterFlags) withRoutes(a *app, do func(context.Context, onced.RouteTable, *onced.RouteList) error) error {
	return c.withClient(a, func(ctx context.Context, k keyClient) error {
		l, err := k.ListRoutes(ctx)
		if err != nil {
			return err
		}
		if !l.Checked {
			return refusal{errors.New("this cluster does not remember routes or gaps yet: upgrade all nodes, and make sure that all of them are running")}
		}
		return do(ctx, k, l.WithoutSecrets())
	})
}

// routesWhere returns the routes that keep selects, ordered by service and route.
func routesWhere(l *onced.RouteList, keep func(*onced.RouteState) bool) (routes []*onced.RouteState) {
	for i := range l.Routes {
		if keep(&l.Routes[i]) {
			routes = append(routes, &l.Routes[i])
		}
	}
	slices.SortStableFunc(routes, func(a, b *onced.RouteState) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Status, b.Status))
	})
	return routes
}

// routesByDigest returns the routes that the arguments of a command name.
func routesByDigest(l *onced.RouteList, digests []string) ([]*onced.RouteState, error) {
	for _, digest := range digests {
		if l.Find(digest) == nil {
			return nil, refusal{fmt.Errorf("the cluster knows no route with the digest %.40q: onced routes lists them", digest)}
		}
	}
	return routesWhere(l, func(s *onced.RouteState) bool { return slices.Contains(digests, s.ID) }), nil
}

func digestsOf(routes []*onced.RouteState) (digests []string) {
	for _, s := range routes {
		digests = append(digests, s.ID)
	}
	return digests
}

// stateOfRoute says what gateways do with the settings of a route.
func stateOfRoute(l *onced.RouteList, s *onced.RouteState) string {
	var states []string
	switch {
	case l.Running(s):
		states = append(states, "running")
	case s.Status == onced.RouteRetired:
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
func remaining(l *onced.RouteList, until onced.Instant) string {
	if until <= l.Now {
		return "-"
	}
	return "for " + formatDuration(max(time.Second, until.Sub(l.Now)))
}

func printSettings(w io.Writer, s *onced.RouteState) {
	fmt.Fprintf(w, "\n%s has these settings:\n", s.ID)
	t := newTable(w)
	for _, setting := range s.Settings {
		fmt.Fprintf(t, "  %s\t%s\n", printable(setting.Name), printable(setting.Value))
	}
	t.Flush()
}

// confirmFlags are the flags of a command that describes a change and asks before it makes it.
type confirmFlags struct {
	DryRun bool `help:"Only show the consequences."`
	Yes    bool `help:"Do not ask for confirmation."`
}

// confirm describes a change, and reports whether to make it. With --output json, the text goes to standard error.
func (f confirmFlags) confirm(a *app, c *clusterFlags, consequences, action string) (bool, error) {
	w := a.stdout
	if c.json() {
		w = a.stderr
	}
	fmt.Fprint(w, consequences)
	if f.DryRun || f.Yes {
		return !f.DryRun, nil
	}
	fmt.Fprintf(w, "\nType yes to %s: ", action)
	if answer := a.readLine(); answer != "yes" {
		return false, refusal{fmt.Errorf("nothing was changed, because the answer was %.80q instead of yes; in a script, use --yes", answer)}
	}
	return true, nil
}
