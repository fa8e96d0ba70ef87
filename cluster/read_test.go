//go:build slow

package cluster_test

import (
	"testing"

	"github.com/onced/onced/cluster"
)

// TestReadMajority verifies which caller saves the leader from asking the other nodes before a read. Any other one would
// allow stale reads.
func TestReadMajority(t *testing.T) {
	for _, tc := range []struct {
		nodes int
		want  bool
	}{{3, true}, {5, false}} {
		c := startCluster(t, tc.nodes, nil)
		leader, follower := c.nodes[c.leader()], c.nodes[c.follower()]
		term := leader.LocalStatus().Term
		if got := leader.IndexConfirmedBy(follower, term); got != tc.want {
			t.Errorf("the leader and a follower are a majority of %d: got %v", tc.nodes, got)
		}
		for name, caller := range map[string]struct {
			node *cluster.Node
			term uint64
		}{"the leader itself": {leader, term}, "a follower in an earlier term": {follower, term - 1}, "a follower in a later term": {follower, term + 1}} {
			if leader.IndexConfirmedBy(caller.node, caller.term) {
				t.Errorf("%s counts toward the majority of %d", name, tc.nodes)
			}
		}
		if follower.IndexConfirmedBy(leader, term) {
			t.Errorf("a follower of %d has served a read", tc.nodes)
		}
	}
}
