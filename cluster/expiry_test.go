package cluster_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/lab/memnet"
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

// TestOnlyIdleLeaderWritesTime verifies that the leader adds no ticks between slow, consecutive writes. Each tick would
// delay the next write, so a gateway could not confirm a reservation in time.
func TestOnlyIdleLeaderWritesTime(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		i := c.leader()
		rec := c.reserve(onced.ReserveRequest{ID: id("key"), Lease: time.Hour})
		c.net.SetHook(func(memnet.Message) memnet.Fault { return memnet.Fault{Delay: 610 * time.Millisecond} })
		c.renew(i, "key", rec.Token)
		before, _ := c.nodes[i].TableMeta()
		const writes = 20
		for range writes {
			c.renew(i, "key", rec.Token)
		}
		// Allow a few more entries: a checksum, or a tick in the moment between two writes.
		busy, _ := c.nodes[i].TableMeta()
		if busy-before > writes+3 {
			c.t.Errorf("%d writes needed %d entries", writes, busy-before)
		}

		c.net.SetHook(nil)
		time.Sleep(10 * time.Second)
		if idle, _ := c.nodes[i].TableMeta(); idle-busy < 8 {
			c.t.Errorf("an idle leader wrote %d entries in ten seconds", idle-busy)
		}
	})
}

// TestExpiryGathersRecords lets a record expire during each write. An entry for each would keep the disk busy all the time.
func TestExpiryGathersRecords(t *testing.T) {
	inVirtualTime(t, slowHeartbeats, func(c *virtualCluster) {
		leader := c.nodes[c.leader()]
		c.net.SetHook(func(memnet.Message) memnet.Fault { return memnet.Fault{Delay: 2 * time.Millisecond} })
		const records, retention = 200, 3 * time.Second
		start := time.Now()
		for i := range records {
			key := strconv.Itoa(i)
			c.checkComplete(key, c.reserve(onced.ReserveRequest{ID: id(key), Retention: retention}).Token, "")
		}
		took := time.Since(start)
		before, _ := leader.TableMeta()
		time.Sleep(retention + time.Second)
		// The leader also writes the time once a second.
		after, _ := leader.TableMeta()
		if limit := 8 + uint64(took/(200*time.Millisecond)); after-before > limit || leader.Rows() > 0 {
			c.t.Errorf("the leader wrote %d entries and has %d rows left, want at most %d entries and no row", after-before, leader.Rows(), limit)
		}
	})
}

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

// TestRetryAfterLongOutage stops the cluster for longer than the retention, as a client keeps retrying.
func TestRetryAfterLongOutage(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		const day = 24 * time.Hour
		c.wantLevel(fsm.Version)
		c.checkComplete("key", c.reserve(onced.ReserveRequest{ID: id("key")}).Token, "")
		for _, step := range []struct {
			outage time.Duration
			want   onced.Code
		}{{2 * day, onced.CodeKeyExpired}, {27 * day, onced.CodeKeyExpired}, {2 * day, ""}} {
			c.stopAll()
			time.Sleep(step.outage)
			for i := range c.nodes {
				c.start(i)
			}
			c.waitReady()
			c.checkReserve(c.follower(), "key", step.want)
			c.waitEqualTables()
			_, err := c.nodes[0].Get(c.t.Context(), onced.GetRequest{ID: id("key")})
			history, _ := c.nodes[1].KeyHistory(c.t.Context(), id("key"))
			if step.want != "" && (codeOf(err) != onced.CodeKeyNotFound || len(history.Remembered) != 1) {
				c.t.Errorf("a read gets %v, and the history has the days %v", err, history.Remembered)
			}
			if got := c.compare(); len(got.Differences) > 0 || got.Compared != 1 {
				c.t.Errorf("got the comparison %+v", got)
			}
		}
	})
}

func TestSmallestNodeLimitsMemory(t *testing.T) {
	inVirtualTime(t, keepDefaults, func(c *virtualCluster) {
		limit := func() uint64 {
			time.Sleep(30 * time.Second)
			c.waitEqualTables()
			return c.nodes[c.leader()].LocalStatus().Remembered.Limit
		}
		usual, small := limit(), c.follower()
		backups := 1_000_000
		c.alsoAdjust(func(i int, cfg *cluster.Config) {
			if i == small {
				cfg.BackupsOnDisk = backups
			}
		})
		c.restart(small)
		lowered := limit()
		if lowered == 0 || lowered >= usual {
			c.t.Fatalf("a small node has changed the limit from %d to %d", usual, lowered)
		}
		c.stop(small)
		if got := limit(); got != lowered {
			c.t.Errorf("while the small node is down, the limit is %d, want %d", got, lowered)
		}
		backups = 0
		c.start(small)
		if got := limit(); got != usual {
			c.t.Errorf("after the node has grown, the limit is %d, want %d", got, usual)
		}
	})
}

func TestImportOfMemosNeedsTheirLevel(t *testing.T) {
	older := func(cfg *cluster.Config) { cfg.SetMaxLevel(admin.MemoryLevel - 1) }
	inVirtualTime(t, older, func(c *virtualCluster) {
		item := admin.MemoItem([]stored.Memo{{Day: stored.DayOf(onced.InstantOf(time.Now())), Name: stored.KeyName(id("key"))}})
		if _, err := c.nodes[0].Import(c.t.Context(), admin.ImportRequest{Items: []admin.Item{item}}); codeOf(err) != onced.CodeInvalidRequest {
			c.t.Errorf("got %v, want a refusal", err)
		}
	})
}
