package cluster_test

import (
	"testing"
	"time"
)

// TestExpiryFollowsBacklog counts the entries that the leader writes before it looks at the backlog again.
func TestExpiryFollowsBacklog(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		leader := c.nodes[c.leader()]
		for overdue, want := range map[time.Duration]uint64{0: 1, 2 * time.Second: 9, time.Hour: 64} {
			before, _ := leader.TableMeta()
			ok := leader.Expire(overdue)
			// The leader can write the time or a checksum in between.
			if after, _ := leader.TableMeta(); !ok || after-before < want || after-before > want+3 {
				c.t.Errorf("with records that are overdue by %v, the leader wrote %d entries (%v), want %d", overdue, after-before, ok, want)
			}
		}
	})
}
