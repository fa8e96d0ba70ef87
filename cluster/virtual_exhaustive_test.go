//go:build exhaustive

package cluster_test

import (
	"testing"
	"time"

	"github.com/onced/onced"
)

// TestLongLeases checks leases of an hour across a change of the leader and a restart.
func TestLongLeases(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		held := c.reserve(onced.ReserveRequest{ID: id("hold"), Lease: hour})
		first := c.reserve(onced.ReserveRequest{ID: id("retry"), Lease: hour, OnLapse: onced.Retry})

		c.changeLeader()
		time.Sleep(55 * hour / 60)
		c.restart(c.leader())
		c.checkReserve(0, "hold", onced.CodeRequestInProgress)
		c.checkReserve(1, "retry", onced.CodeRequestInProgress)

		time.Sleep(7 * hour / 60)
		c.checkReserve(2, "hold", onced.CodeOutcomeUnknown)
		second := c.checkReserve(0, "retry", "")
		if second.Attempt != 2 || second.Token <= first.Token {
			t.Errorf("got the takeover %+v after %+v", second, first)
		}
		c.checkComplete("retry", first.Token, onced.CodeStaleToken)
		c.checkComplete("retry", second.Token, "")
		c.checkComplete("hold", held.Token, "")
	})
}

// TestRenewals renews a lease across several leaders. After it has ended, the holder revives it.
func TestRenewals(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		held := c.reserve(onced.ReserveRequest{ID: id("k"), Lease: hour / 3})
		for i := range 6 {
			time.Sleep(15 * hour / 60)
			if i%2 == 0 {
				c.changeLeader()
			} else {
				c.restart(c.leader())
			}
			c.checkReserve(i, "k", onced.CodeRequestInProgress)
			c.renew(i+1, "k", held.Token)
		}
		time.Sleep(21 * hour / 60)
		c.checkReserve(0, "k", onced.CodeOutcomeUnknown)
		c.renew(1, "k", held.Token)
		c.checkReserve(2, "k", onced.CodeRequestInProgress)
	})
}

// TestLongRetention checks a retention and a tombstone of an hour each.
func TestLongRetention(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		plain := c.reserve(onced.ReserveRequest{ID: id("plain"), Retention: hour})
		withTombstone := c.reserve(onced.ReserveRequest{ID: id("tombstone"), Retention: hour, Tombstone: hour})
		c.checkComplete("plain", plain.Token, "")
		c.checkComplete("tombstone", withTombstone.Token, "")

		time.Sleep(55 * hour / 60)
		c.changeLeader()
		for i := range 3 {
			c.checkReserve(i, "plain", "replayed")
		}
		time.Sleep(7 * hour / 60)
		if next := c.checkReserve(0, "plain", ""); next.Attempt != 1 || next.Token <= plain.Token {
			t.Errorf("after the retention: got %+v, want a new record with a larger token than %d", next, plain.Token)
		}
		c.checkReserve(1, "tombstone", onced.CodeKeyExpired)
		c.restart(c.leader())
		time.Sleep(50 * hour / 60)
		c.checkReserve(2, "tombstone", onced.CodeKeyExpired)
		time.Sleep(10 * hour / 60)
		c.checkReserve(0, "tombstone", "")
	})
}

// TestTimeAfterRestart restarts all nodes after a dozen elections, each of which has delayed the
// cluster's time. If the time jumped forward, a lease from before the restart would end early.
func TestTimeAfterRestart(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		for range 12 {
			c.changeLeader()
		}
		start, before := time.Now(), c.clusterTime("before")
		c.stopAll()
		for i := range c.nodes {
			c.start(i)
		}
		c.waitReady()
		after, passed := c.clusterTime("after"), time.Since(start)
		if gained := after - before - passed; gained > passed/100+100*time.Millisecond {
			t.Errorf("the cluster's time has gained %v in %v", gained, passed)
		}
	})
}

// TestTimeOfIdleCluster checks that all tables know the time to about a second while nothing else
// is written.
func TestTimeOfIdleCluster(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		now := c.clusterTime("first")
		for range 30 {
			const pause = 700 * time.Millisecond
			time.Sleep(pause)
			now += pause
			for i, n := range c.nodes {
				_, meta := n.TableMeta()
				// With slowHeartbeats, a follower applies an entry up to a second after the leader.
				if behind := now - time.Duration(meta.Clock)*time.Millisecond; behind > 2500*time.Millisecond {
					t.Errorf("the table of n%d is %v behind", i+1, behind)
				}
			}
		}
	})
}
