//go:build exhaustive

package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/onced/onced"
)

// TestLongIdlePurge verifies the two hours of docs/erasure.md, although the nodes restart more often than they purge.
func TestLongIdlePurge(t *testing.T) {
	const expired, forgotten, kept = "4242424242420001", "4242424242420002", "4242424242420003"
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		c.pay("expired", expired, time.Minute)
		c.pay("forgotten", forgotten, 0)
		c.pay("kept", kept, 0)
		c.restart(0)
		if err := c.nodes[0].Forget(context.Background(), onced.ForgetRequest{ID: id("forgotten"), Reason: "test"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(40 * time.Minute)
		c.wantNodesWith(expired, "n1", "n2", "n3")
		for range 2 {
			c.restart(0)
			time.Sleep(40 * time.Minute)
		}
		c.wantNodesWith(expired)
		c.wantNodesWith(forgotten)
		c.wantNodesWith(kept, "n1", "n2", "n3")
	})
}
