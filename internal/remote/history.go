package remote

import (
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

var _ admin.History = (*Client)(nil)

// KeyHistory implements admin.History. Without the role operator, the result has no decisions.
func (c *Client) KeyHistory(ctx context.Context, id onced.ID) (admin.KeyHistory, error) {
	id, err := c.prepare(&id, nil)
	if err != nil {
		return admin.KeyHistory{}, err
	}
	q := &request{method: http.MethodGet, path: keyPath(id, "history", nil), tenant: id.Tenant}
	return doAndDecode(ctx, c, q, wire.DecodeKeyHistory)
}

// ListDecisions implements admin.History.
func (c *Client) ListDecisions(ctx context.Context, r admin.ListDecisionsRequest) (admin.ListDecisionsResult, error) {
	tenant, err := c.tenantOf(r.Tenant)
	if err != nil {
		return admin.ListDecisionsResult{}, err
	}
	if r.AllTenants {
		tenant = ""
	}
	query := pageQuery(r.AllTenants, r.Limit, r.Cursor)
	q := &request{method: http.MethodGet, path: "/v1/decisions?" + query.Encode(), tenant: tenant}
	return doAndDecode(ctx, c, q, wire.DecodeDecisions)
}
