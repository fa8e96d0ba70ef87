package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
)

// TestNotices verifies that every node knows the elections and warnings of all nodes, also of those that are down, and
// that each event appears once.
func TestNotices(t *testing.T) {
	notices := map[string]*logs.Notices{}
	adjust := func(cfg *cluster.Config) {
		cfg.Notices = logs.NewNotices()
		notices[cfg.NodeID] = cfg.Notices
	}
	inVirtualTime(t, adjust, func(c *virtualCluster) {
		want := []string{"info " + c.peers[c.leader()].ID + " is the leader now"}
		check := func(event string) {
			t.Helper()
			for i, n := range c.nodes {
				if n == nil {
					continue
				}
				var got []string
				for _, notice := range n.Status(context.Background()).Notices {
					got = append(got, notice.Level+" "+notice.Text)
				}
				if !slices.Equal(got, want) {
					t.Errorf("after %s, %s has the notices %q, want %q", event, c.peers[i].ID, got, want)
				}
			}
		}
		time.Sleep(time.Second) // until all nodes know the members
		check("the first election")
		old := c.peers[c.leader()].ID
		c.changeLeader()
		leader := c.leader()
		want = slices.Insert(want, 0, fmt.Sprintf("info %s is the leader now, instead of %s", c.peers[leader].ID, old))
		check("a change of the leader")

		other := (leader + 1) % 3
		notices[c.peers[other].ID].Add(admin.Notice{At: onced.InstantOf(time.Now()), Level: "warn", Text: "a warning"})
		want = slices.Insert(want, 0, "warn a warning")
		check("a warning")
		time.Sleep(time.Second)
		c.stop(other)
		time.Sleep(time.Minute)
		want = slices.Insert(want, 0, "warn "+c.peers[other].ID+" does not respond")
		check("a node is down")

		c.cutOff(leader)
		time.Sleep(time.Minute)
		want = slices.Insert(want, 0, "warn there is no leader")
		c.net.Heal()
		c.waitReady()
		next := "info " + c.peers[c.leader()].ID + " is the leader now"
		if c.leader() != leader {
			next += ", instead of " + c.peers[leader].ID
		}
		want = slices.Insert(want, 0, next)
		check("a minute without a leader")
		time.Sleep(time.Minute)
		c.start(other)
		c.waitReady()
		time.Sleep(time.Second)
		got := c.nodes[other].Status(context.Background()).Notices // without those from before its restart
		if name := c.peers[other].ID; got[0].Text != name+" responds again" || got[2].Text != name+" does not respond" {
			t.Errorf("after a node is back, it has the notices %v", got)
		}
	})
}
