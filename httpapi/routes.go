package httpapi

import (
	"context"
	"log/slog"
	"net/http"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// addRouteTable adds the endpoints of Config.Routes.
func addRouteTable(routes map[string]methods) {
	routes["/v1/routes"] = methods{
		"GET":  {name: "route_list", right: tokens.MayReadRoutes, serve: (*call).listRoutes},
		"POST": {name: "route_claim", right: tokens.MayChooseTenant, serve: (*call).claimRoutes},
	}
	routes["/v1/routes/accept"] = methods{"POST": {name: "route_accept", right: tokens.MaySettleKeys, serve: (*call).acceptRoutes}}
	routes["/v1/gap/start"] = methods{"POST": {name: "gap_start", right: tokens.MaySettleKeys, serve: (*call).startGaps}}
	routes["/v1/gap/end"] = methods{"POST": {name: "gap_end", right: tokens.MaySettleKeys, serve: (*call).endGaps}}
}

func (c *call) listRoutes() error {
	ctx, cancel := c.context(0, false)
	defer cancel()
	list, err := c.Routes.ListRoutes(ctx)
	return c.replyPlain(list.Of(c.service), err)
}

func (c *call) claimRoutes() error {
	var body wire.Claims
	if err := c.decodePlain(&body); err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	for i := range body.Routes {
		body.Routes[i].Private = "" // Only the token decides that.
	}
	list, err := c.Routes.ClaimRoutes(ctx, body.Routes)
	return c.replyPlain(list.Of(c.service), err)
}

func (c *call) acceptRoutes() error {
	var r routelist.AcceptRequest
	if err := c.decodePlain(&r); err != nil {
		return err
	}
	if len(r.Digests) == 0 {
		return onced.Problemf(onced.CodeInvalidRequest, `"digests" must name at least one route`)
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	accepted, err := c.Routes.AcceptRoutes(ctx, r)
	if !r.DryRun {
		c.audit("route_accept", err, slog.String("digests", strings.Join(r.Digests, " ")))
	}
	return c.replyPlain(wire.Accepted{Routes: accepted}, err)
}

// gapStarter is not part of routelist.RouteTable, because a new method would break other implementations of that interface.
type gapStarter interface {
	StartGaps(ctx context.Context, digests []string) error
}

func (c *call) startGaps() error {
	var body wire.GapStart
	if err := c.decodePlain(&body); err != nil {
		return err
	}
	if len(body.Digests) == 0 {
		return onced.Problemf(onced.CodeInvalidRequest, `"digests" must name at least one route`)
	}
	table, ok := c.Routes.(gapStarter)
	if !ok {
		return onced.Problemf(onced.CodeInvalidRequest, "this server cannot start gaps")
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	err := table.StartGaps(ctx, body.Digests)
	c.audit("gap_start", err, slog.String("digests", strings.Join(body.Digests, " ")))
	return c.replyPlain(struct{}{}, err)
}

func (c *call) endGaps() error {
	var body wire.GapEnd
	if err := c.decodePlain(&body); err != nil {
		return err
	}
	if body.All == (len(body.Digests) > 0) {
		return onced.Problemf(onced.CodeInvalidRequest, `the call requires either "digests" or "all":true, not both`)
	}
	if err := c.requireService(); err != nil && body.All {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	service := "" // Without private services, the cluster may lack their feature level.
	for _, name := range c.tokenAuth().services().Private {
		// A restored cluster may not have stored it yet, and would end its gap with that of the others.
		if err := c.tokenAuth().findService(ctx, name, false); err != nil && body.All {
			return err
		}
		service = c.service
	}
	err := c.Routes.EndGaps(ctx, body.Digests, service)
	c.audit("gap_end", err, slog.String("digests", strings.Join(body.Digests, " ")))
	return c.replyPlain(struct{}{}, err)
}

func (c *call) decodePlain(into any) error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	return wire.DecodePlainRequest(data, into)
}

func (c *call) replyPlain(body any, err error) error {
	if err == nil {
		c.reply(http.StatusOK, "ok", wire.EncodePlain(body))
	}
	return err
}
