package remote

import (
	"context"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

var _ onced.Guards = (*Client)(nil)

// Allow implements onced.Guards. It needs the role operator.
func (c *Client) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	id, err := c.prepare(&r.ID, func() error { return r.Validate() })
	if err != nil {
		return onced.Record{}, err
	}
	q := newPost(id, "allow", wire.EncodeAllow(r))
	q.op = "" // Batches do not have this call.
	return c.doRecord(ctx, q)
}
