//go:build exhaustive

package cluster_test

import (
	"testing"
)

func TestLastCopyIsKept(t *testing.T) {
	for name, in := range map[string]incident{
		"shorter log":             {lost: 5},
		"longer log":              {lost: 1, later: 10},
		"own log compacted":       {lost: 50, ownSnapshot: true},
		"snapshot beyond":         {lost: 2, later: 50, leaderSnapshot: true},
		"snapshot below":          {lost: 60, later: 40, leaderSnapshot: true},
		"same term":               {elections: 1, lost: 2, later: 20},
		"same term and snapshots": {elections: 1, lost: 40, later: 90, ownSnapshot: true, leaderSnapshot: true},
		"leader in earlier term":  {elections: 3, lost: 2, later: 2},
		"old leader":              {oldLeader: true, lost: 2, later: 10},
		"old leader, compacted":   {oldLeader: true, lost: 50, ownSnapshot: true},
		"old leader, same term":   {oldLeader: true, elections: 1, lost: 2, later: 20},
		"old leader, snapshot":    {oldLeader: true, lost: 60, later: 40, leaderSnapshot: true},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, likeOldRelease(in.oldLeader), func(c *virtualCluster) {
				last := c.loseKeys(in)
				leader := c.leader()
				term := c.nodes[leader].LocalStatus().Term
				c.start(last)
				c.waitLoss(leader, last)
				c.waitLoss(last, last)
				c.writeKeys("after-", 1)
				if now := c.nodes[leader].LocalStatus().Term; now != term {
					c.t.Errorf("the cluster went from term %d to %d", term, now)
				}
				c.stop(last)
				wantStoredKeys(c.t, c.dirs[last], "lost-", in.lost)
				wantStoredKeys(c.t, c.dirs[last], "later-", 0)
			})
		})
	}
}
