package remote

import (
	"context"
	"net/http"

	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/wire"
)

var _ routelist.RouteTable = (*Client)(nil)

// ListRoutes implements routelist.RouteTable.
func (c *Client) ListRoutes(ctx context.Context) (list routelist.RouteList, err error) {
	err = c.doPlain(ctx, &request{method: http.MethodGet, path: "/v1/routes"}, &list)
	return list, err
}

// ClaimRoutes implements routelist.RouteTable.
func (c *Client) ClaimRoutes(ctx context.Context, claims []routelist.RouteClaim) (list routelist.RouteList, err error) {
	body := wire.EncodePlain(wire.Claims{Routes: claims})
	err = c.doPlain(ctx, &request{method: http.MethodPost, path: "/v1/routes", body: body}, &list)
	return list, err
}

// AcceptRoutes implements routelist.RouteTable.
func (c *Client) AcceptRoutes(ctx context.Context, r routelist.AcceptRequest) ([]routelist.Acceptance, error) {
	var accepted wire.Accepted
	err := c.doPlain(ctx, &request{method: http.MethodPost, path: "/v1/routes/accept", body: wire.EncodePlain(r)}, &accepted)
	return accepted.Routes, err
}

// EndGaps implements routelist.RouteTable.
func (c *Client) EndGaps(ctx context.Context, digests []string) error {
	body := wire.EncodePlain(wire.GapEnd{Digests: digests, All: len(digests) == 0})
	return c.doPlain(ctx, &request{method: http.MethodPost, path: "/v1/gap/end", body: body}, &struct{}{})
}

func (c *Client) doPlain(ctx context.Context, r *request, result any) error {
	r.decode = func(body []byte) error { return wire.DecodePlainResponse(body, result) }
	_, err := c.do(ctx, r)
	return err
}
