package remote

import (
	"context"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/wire"
)

var _ redistable.Markers = (*Client)(nil)

const markersPath = "/v1/redis/markers"

// ListMarkers implements redistable.Markers.
func (c *Client) ListMarkers(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	return c.list(ctx, markersPath, r)
}

// ResolveMarker implements redistable.Markers.
func (c *Client) ResolveMarker(ctx context.Context, r redistable.ResolveMarkerRequest) error {
	tenant, err := c.tenantOf(r.Tenant)
	if err != nil {
		return err
	}
	_, err = c.do(ctx, &request{method: http.MethodPost, path: markersPath, tenant: tenant, body: wire.EncodeResolveMarker(r), once: true})
	return err
}
