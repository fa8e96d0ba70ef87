package httpapi

import (
	"context"
	"log/slog"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/wire"
)

func addErasure(routes map[string]methods) {
	routes["/v1/erase"] = methods{"POST": {name: "erase", right: tokens.MaySettleKeys, serve: (*call).erase}}
	routes["/v1/purge"] = methods{"GET": {name: "purge", right: tokens.MaySettleKeys, params: []string{"wait"}, serve: (*call).purge}}
}

func (c *call) erase() error {
	data, err := c.requestBody()
	if err != nil {
		return err
	}
	r, err := wire.DecodeErase(data, c.id.Tenant)
	if err != nil {
		return err
	}
	ctx, cancel := c.context(0, true)
	defer cancel()
	r.Who = c.caller.Name
	result, err := c.Eraser.Erase(ctx, r)
	if changed := result.Records+result.Values > result.Already; !r.DryRun && (r.Cursor == "" || changed || err != nil) {
		c.auditErasure(r, result, err)
	}
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodeErased(result))
	return nil
}

// auditErasure logs a page of an erasure. It leaves out the value of the label, which is what the operator wants to remove.
func (c *call) auditErasure(r onced.EraseRequest, result onced.EraseResult, err error) {
	attrs := []slog.Attr{slog.String("tenant", r.Tenant), slog.String("reason", r.Reason)}
	switch {
	case r.Key != "":
		attrs = append(attrs, slog.String("by", "key"), logs.AuditScope(onced.ID{Tenant: r.Tenant, Scope: r.Scope, Key: r.Key}), slog.String("key", string(r.Key)))
	case r.LabelValue != "":
		attrs = append(attrs, slog.String("by", "label"), slog.String("label", r.Label))
	default:
		attrs = append(attrs, slog.String("by", "tenant"))
	}
	if r.AllTenants {
		attrs = append(attrs, slog.Any("tenants", result.Tenants))
	}
	c.audit("erase", err, append(attrs, slog.Int64("records", result.Records), slog.Int64("values", result.Values))...)
}

func (c *call) purge() error {
	wait, err := c.params.wait()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.r.Context(), max(wait, minPurgeWait))
	defer cancel()
	status, err := c.Eraser.AwaitPurge(ctx)
	if err != nil {
		return err
	}
	c.reply(http.StatusOK, "ok", wire.EncodePurge(status))
	return nil
}

// minPurgeWait gives the node time to learn from the leader which erasures there are.
const minPurgeWait = time.Second
