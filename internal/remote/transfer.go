package remote

import (
	"context"
	"net/http"
	"net/url"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/wire"
)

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
