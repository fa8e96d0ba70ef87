package remote

import (
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

var _ onced.Eraser = (*Client)(nil)

// Erase implements onced.Eraser. It needs the role operator.
func (c *Client) Erase(ctx context.Context, r onced.EraseRequest) (onced.EraseResult, error) {
	tenant, err := c.tenantOf(r.Tenant)
	switch {
	case err != nil:
		return onced.EraseResult{}, err
	case r.AllTenants && r.Tenant != "":
		return onced.EraseResult{}, r.Validate()
	case r.AllTenants:
		tenant = ""
	}
	q := &request{method: http.MethodPost, path: "/v1/erase", tenant: tenant, body: wire.EncodeErase(r)}
	return doAndDecode(ctx, c, q, wire.DecodeErased)
}

// AwaitPurge implements onced.Eraser, but returns after two seconds even if nodes are still working. It needs the role
// operator.
func (c *Client) AwaitPurge(ctx context.Context) (onced.PurgeStatus, error) {
	return doAndDecode(ctx, c, &request{method: http.MethodGet, path: "/v1/purge?wait=2s"}, wire.DecodePurge)
}
