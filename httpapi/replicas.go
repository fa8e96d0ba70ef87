package httpapi

import (
	"context"
	"log/slog"

	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/tokens"
)

// comparer is an Admin that can compare the tables of the members. The methods are not part of Admin, because programs
// implement that interface.
type comparer interface {
	CompareTables(ctx context.Context, cursor string) (replicas.Page, error)
	ClearIncident(context.Context) (string, error)
}

func addComparison(routes map[string]methods) {
	routes["/v1/cluster/comparison"] = methods{
		"GET": {name: "compare", right: tokens.MayCompare, params: []string{"cursor"}, serve: (*call).compare},
	}
	routes["/v1/cluster/incident"] = methods{"DELETE": {name: "incident_clear", right: tokens.MayCompare, serve: (*call).clearIncident}}
}

func (c *call) compare() error {
	page, err := c.Admin.(comparer).CompareTables(c.r.Context(), c.params["cursor"])
	if c.params["cursor"] == "" {
		c.audit("compare", err)
	}
	if err != nil {
		return err
	}
	return c.replyJSON(page)
}

func (c *call) clearIncident() error {
	ctx, cancel := c.context(0, false)
	defer cancel()
	cleared, err := c.Admin.(comparer).ClearIncident(ctx)
	c.audit("clear incident", err, slog.String("incident", cleared))
	if err != nil {
		return err
	}
	return c.replyJSON(map[string]string{"cleared": cleared})
}
