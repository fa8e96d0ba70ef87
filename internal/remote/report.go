package remote

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/onced/onced/internal/reports"
)

var _ reports.Reporter = (*Client)(nil)

// Report implements reports.Reporter. It does not repeat a report that a node may have received.
func (c *Client) Report(ctx context.Context, r reports.Report) error {
	body, _ := json.Marshal(r) // It cannot fail.
	_, err := c.do(ctx, &request{method: http.MethodPost, path: "/v1/reports", body: body, once: true, decode: func([]byte) error { return nil }})
	return err
}
