package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/wire"
)

type gapStart struct {
	cli.ClusterFlags
	cli.ConfirmFlags
	Digests []string `arg:"" optional:"" name:"digest" help:"The routes, from onced routes. Without them, all routes of all services get a gap."`
}

// Run describes the consequences, asks for confirmation, and starts the gaps.
func (c *gapStart) Run(a *cli.App) error {
	return withRoutes(a, &c.ClusterFlags, func(_ context.Context, _ routelist.RouteTable, l *routelist.RouteList) error {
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
	routes, err := routesByDigest(l, c.Digests)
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
