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
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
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

// routesByDigest returns the routes that the arguments of a command name.
func routesByDigest(l *routelist.RouteList, digests []string) ([]*routelist.RouteState, error) {
	for _, digest := range digests {
		if l.Find(digest) == nil {
			return nil, cli.Refuse(fmt.Errorf("the cluster knows no route with the digest %.40q: onced routes lists them", digest))
		}
	}
	return cli.RoutesWhere(l, func(s *routelist.RouteState) bool { return slices.Contains(digests, s.ID) }), nil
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
