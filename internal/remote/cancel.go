package remote

import (
	"context"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

const (
	// cancelTimeout limits a cancel. It is longer than the default lease, after which a cancel is no longer needed.
	cancelTimeout = time.Minute
	// maxCancels limits the cancels that run at the same time.
	maxCancels = 1024
)

// cancelInBackground cancels an owner that may have a reservation that the caller does not know about.
func (c *Client) cancelInBackground(id onced.ID, owner string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || c.cancels >= maxCancels {
		c.Logger.Warn("client: too many failed reserves to cancel, or the client is closed; a reservation can remain until its lease expires", "tenant", id.Tenant, "owner", owner, "running_cancels", c.cancels)
		return
	}
	c.cancels++
	go c.cancel(id, owner)
}

func (c *Client) cancel(id onced.ID, owner string) {
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cancels--
		if c.closed && c.cancels == 0 {
			close(c.done)
		}
	}()
	ctx, stop := context.WithTimeout(c.cancelsCtx, cancelTimeout)
	defer stop()
	q := newPost(id, "release", wire.EncodeRelease(onced.ReleaseRequest{Owner: owner}))
	q.unlimited = true
	if _, err := c.do(ctx, q); err != nil {
		c.Logger.Warn("client: could not cancel a failed reserve; a reservation can remain until its lease expires", "tenant", id.Tenant, "owner", owner, "error", err)
	}
}
