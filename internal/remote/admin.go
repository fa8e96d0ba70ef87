package remote

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/routelist"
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

var _ admin.Checker = (*Client)(nil)

// Check implements admin.Checker. It needs the role operator.
func (c *Client) Check(ctx context.Context, r admin.CheckRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return onced.Record{}, err
	}
	q := newPost(id, "check", wire.EncodeAllow(r))
	q.op = "" // Batches do not have this call.
	return c.doRecord(ctx, q)
}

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
	q := &request{method: http.MethodPost, path: "/v1/erase", tenant: tenant, service: r.OfService, body: wire.EncodeErase(r)}
	return doAndDecode(ctx, c, q, wire.DecodeErased)
}

// AwaitPurge implements onced.Eraser, but returns after two seconds even if nodes are still working. It needs the role
// operator.
func (c *Client) AwaitPurge(ctx context.Context) (onced.PurgeStatus, error) {
	return doAndDecode(ctx, c, &request{method: http.MethodGet, path: "/v1/purge?wait=2s"}, wire.DecodePurge)
}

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

var _ admin.Transfer = (*Client)(nil)

// Import implements admin.Transfer. It does not send r.MaxKeys, because the nodes determine the quota.
func (c *Client) Import(ctx context.Context, r admin.ImportRequest) (outcomes []admin.ImportOutcome, err error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	_, err = c.do(ctx, &request{method: http.MethodPost, path: "/v1/import", body: wire.EncodeImport(r), decode: func(body []byte) (err error) {
		outcomes, err = wire.DecodeImported(body, len(r.Items))
		return err
	}})
	return outcomes, err
}

// Export implements admin.Transfer.
func (c *Client) Export(ctx context.Context, cursor string) (admin.ExportResult, error) {
	path := "/v1/export"
	if cursor != "" {
		path += "?cursor=" + url.QueryEscape(cursor)
	}
	return doAndDecode(ctx, c, &request{method: http.MethodGet, path: path}, wire.DecodeExport)
}

var _ routelist.RouteTable = (*Client)(nil)

// ListRoutes implements routelist.RouteTable.
func (c *Client) ListRoutes(ctx context.Context) (list routelist.RouteList, err error) {
	err = c.doPlain(ctx, &request{method: http.MethodGet, path: "/v1/routes"}, &list)
	return list, explainOldNode(err)
}

// ClaimRoutes implements routelist.RouteTable.
func (c *Client) ClaimRoutes(ctx context.Context, claims []routelist.RouteClaim) (list routelist.RouteList, err error) {
	body := wire.EncodePlain(wire.Claims{Routes: claims})
	err = c.doPlain(ctx, &request{method: http.MethodPost, path: "/v1/routes", body: body}, &list)
	return list, explainOldNode(err)
}

// AcceptRoutes implements routelist.RouteTable.
func (c *Client) AcceptRoutes(ctx context.Context, r routelist.AcceptRequest) ([]routelist.Acceptance, error) {
	var accepted wire.Accepted
	err := c.doPlain(ctx, &request{method: http.MethodPost, path: "/v1/routes/accept", body: wire.EncodePlain(r)}, &accepted)
	return accepted.Routes, err
}

// EndGaps implements routelist.RouteTable.
func (c *Client) EndGaps(ctx context.Context, digests []string, service string) error {
	body := wire.EncodePlain(wire.GapEnd{Digests: digests, All: len(digests) == 0})
	return c.doPlain(ctx, &request{method: http.MethodPost, path: "/v1/gap/end", service: service, body: body}, &struct{}{})
}

func (c *Client) doPlain(ctx context.Context, r *request, result any) error {
	r.decode = func(body []byte) error { return wire.DecodePlainResponse(body, result) }
	_, err := c.do(ctx, r)
	return err
}

var _ reports.Reporter = (*Client)(nil)

// Report implements reports.Reporter. It does not repeat a report that a node may have received.
func (c *Client) Report(ctx context.Context, r reports.Report) error {
	body, _ := json.Marshal(r) // It cannot fail.
	_, err := c.do(ctx, &request{method: http.MethodPost, path: "/v1/reports", body: body, once: true, decode: func([]byte) error { return nil }})
	return err
}

var _ admin.Memory = (*Client)(nil)

// FindRemembered implements admin.Memory.
func (c *Client) FindRemembered(ctx context.Context, q admin.MemoryQuery) ([]admin.RememberedOperation, error) {
	return c.callRemembered(ctx, http.MethodGet, q, "")
}

// AllowRemembered implements admin.Memory. It does not send who, because the API token says that.
func (c *Client) AllowRemembered(ctx context.Context, q admin.MemoryQuery, _, reason string) ([]admin.RememberedOperation, error) {
	return c.callRemembered(ctx, http.MethodDelete, q, reason)
}

func (c *Client) callRemembered(ctx context.Context, method string, q admin.MemoryQuery, reason string) ([]admin.RememberedOperation, error) {
	tenant, err := c.tenantOf(q.Tenant)
	if err != nil {
		return nil, err
	}
	if q.AllTenants {
		tenant = ""
	}
	query := pageQuery(q.AllTenants, 0, "")
	params := map[string]string{"id": q.ID, "label_value": q.Value, "label": q.Label, "guard": q.Guard, "reason": reason}
	for name, value := range params {
		if value != "" {
			query.Set(name, value)
		}
	}
	return doAndDecode(ctx, c, &request{method: method, path: "/v1/remembered?" + query.Encode(), tenant: tenant, service: q.OfService}, wire.DecodeRemembered)
}
