package server

import (
	"context"
	"time"

	"github.com/onced/onced/cluster"
)

// openCluster opens a node that uses this machine's clock. Package lab/faults replaces this file to test other
// clocks.
func openCluster(ctx context.Context, c cluster.Config) (*cluster.Node, error) {
	c.Wall = time.Now
	return cluster.Open(ctx, c)
}
