package cluster_test

import (
	"testing"
	"time"

	"github.com/onced/onced"
)

// A read that waits on an idle cluster sees a lease end, even if no node has counted that lease.
func TestEndOfLeaseOnIdleCluster(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		check := func(held onced.Record, tolerance time.Duration) {
			leader := c.nodes[c.leader()]
			got, err := leader.Get(c.t.Context(), onced.GetRequest{ID: held.ID, Wait: time.Minute})
			late := c.clusterTime("after-"+string(held.Key)) - time.Duration(held.LeaseExpiresAt)*time.Millisecond
			if err != nil || got.State != onced.StateUnknown || late > tolerance {
				c.t.Errorf("%s: got %q and the error %v, %v after the end of the lease", held.Key, got.State, err, late)
			}
		}
		old := c.reserve(onced.ReserveRequest{ID: id("old"), Lease: time.Minute})
		c.stopAll()
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		c.clusterTime("stamp")            // A read calculates its wait from the last stamp.
		check(old, 2200*time.Millisecond) // a second until the next stamp, and another until the read looks again
		check(c.reserve(onced.ReserveRequest{ID: id("new"), Lease: 1300 * time.Millisecond}), 200*time.Millisecond)
	})
}
