package client

import (
	"context"
	"net/http"
	"net/url"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

var _ onced.Transfer = (*Client)(nil)

// Import implements onced.Transfer. It does not send r.MaxKeys, because the nodes determine the quota.
func (c *Client) Import(ctx context.Context, r onced.ImportRequest) (outcomes []onced.ImportOutcome, err error) {
	if err := r.Validate(); err != nil {
		return nil, err
	}
	_, err = c.do(ctx, &request{method: http.MethodPost, path: "/v1/import", body: wire.EncodeImport(r), decode: func(body []byte) (err error) {
		outcomes, err = wire.DecodeImported(body, len(r.Items))
		return err
	}})
	return outcomes, err
}

// Export implements onced.Transfer.
func (c *Client) Export(ctx context.Context, cursor string) (onced.ExportResult, error) {
	path := "/v1/export"
	if cursor != "" {
		path += "?cursor=" + url.QueryEscape(cursor)
	}
	return doAndDecode(ctx, c, &request{method: http.MethodGet, path: path}, wire.DecodeExport)
}
