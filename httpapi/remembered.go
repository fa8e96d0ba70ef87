package httpapi

import (
	"log/slog"
	"net/http"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

// addRemembered adds the endpoints for the operations that the cluster remembers after their records have ended.
func addRemembered(routes map[string]methods) {
	query := []string{"label_value", "label", "guard", "all_tenants"}
	routes["/v1/remembered"] = methods{
		"GET":    {name: "remembered", right: tokens.MayReadKeys, params: append(query, "id"), serve: (*call).findRemembered},
		"DELETE": {name: "remembered_allow", right: tokens.MaySettleKeys, params: append(query, "reason"), serve: (*call).allowRemembered},
	}
}

func (c *call) memoryQuery() (admin.MemoryQuery, error) {
	q := admin.MemoryQuery{ID: c.params["id"], Value: c.params["label_value"], Label: c.params["label"], Guard: c.params["guard"]}
	var err error
	q.OfService = c.service
	q.Tenant, q.AllTenants, err = c.listedTenant()
	return q, err
}

func (c *call) findRemembered() error {
	q, err := c.memoryQuery()
	if err != nil {
		return err
	}
	ctx, cancel := c.context(0, false)
	defer cancel()
	operations, err := c.Remembered.FindRemembered(ctx, q)
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeRemembered(operations))
	return nil
}

func (c *call) allowRemembered() error {
	q, err := c.memoryQuery()
	if err == nil && q.AllTenants {
		err = c.requireService()
	}
	if err != nil {
		return err
	}
	ctx, cancel := c.operatorContext(true)
	defer cancel()
	reason := c.params["reason"]
	operations, err := c.Remembered.AllowRemembered(ctx, q, c.caller.Name, reason)
	c.audit("allow", err, slog.String("tenant", q.Tenant), slog.String("guard", q.Guard), slog.String("label", q.Label),
		slog.Int("remembered", len(operations)), slog.String("reason", reason))
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeRemembered(operations))
	return nil
}
