//go:build slow

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/cluster"
	"github.com/onced/onced/internal/admin"
)

// TestMembershipUnderLoad adds a node, and removes a follower and the leader, while keys are
// written. Nothing that was acknowledged may be lost.
func TestMembershipUnderLoad(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	ctx := context.Background()
	w := c.startWriters(4)
	w.waitForMore()

	follower := c.follower()
	added := c.addNode("n4", follower)
	m, err := c.nodes[follower].AddMember(ctx, "n4", c.peers[added].Address)
	if err != nil || m.Voter || m.Role != "learner" {
		t.Fatalf("adding n4: got %+v, %v; want a learner", m, err)
	}
	c.start(added)
	c.waitVoters(0, "n1,n2,n3,n4")
	if m, err := c.nodes[0].AddMember(ctx, "n4", c.peers[added].Address); err != nil || !m.Voter {
		t.Errorf("adding n4 again: got %+v, %v; want a voter", m, err)
	}
	if names := c.nodes[0].Names(); !slices.Contains(names, "n4") || !slices.Contains(names, c.peers[added].Address) {
		t.Errorf("n1 does not know the names of n4: %q", names)
	}
	w.waitForMore()

	follower = c.follower()
	if follower == added {
		follower = (added + 1) % 3
	}
	if err := c.nodes[added].RemoveMember(ctx, c.peers[follower].ID, false); err != nil {
		t.Fatalf("removing a follower: %v", err)
	}
	w.use(without(c.nodes, follower)...)
	c.waitRemoved(follower)
	w.waitForMore()

	leader := c.leader()
	if err := c.nodes[leader].RemoveMember(ctx, c.peers[leader].ID, false); err != nil {
		t.Fatalf("removing the leader through itself: %v", err)
	}
	w.use(without(c.nodes, leader)...)
	c.waitRemoved(leader)
	w.waitForMore()
	w.stop()

	c.waitEqualTables()
	w.check(c.nodes[added])
	if got := c.voters(added); strings.Contains(got, c.peers[follower].ID) || strings.Contains(got, c.peers[leader].ID) || len(got) != len("n1,n2") {
		t.Errorf("got the voters %s", got)
	}
	for _, i := range []int{follower, leader} {
		c.start(i)
		c.waitRemoved(i)
	}
	// The remaining first member restarts with its original --peers.
	remaining := 0 + 1 + 2 - follower - leader
	c.stop(remaining)
	c.start(remaining)
	c.waitReady()
	write(t, c.nodes[remaining], "after")
}

// TestRemoveStoppedNode removes a node while it is stopped. When it starts, its own log still says
// that it is a voter. It must find out that it was removed, and must not disturb the cluster.
func TestRemoveStoppedNode(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	leader, stopped := c.leader(), c.follower()
	c.stop(stopped)
	if err := c.nodes[leader].RemoveMember(context.Background(), c.peers[stopped].ID, false); err != nil {
		t.Fatal(err)
	}
	term := c.nodes[leader].LocalStatus().Term
	for range 2 {
		c.start(stopped)
		c.waitRemoved(stopped)
	}
	write(t, c.nodes[leader], "k")
	if got := c.nodes[leader].LocalStatus().Term; got != term {
		t.Errorf("the term has changed from %d to %d", term, got)
	}
}

func TestRefusedMembershipChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	leader := c.leader()
	a, b := (leader+1)%3, (leader+2)%3
	before := c.nodes[leader].LocalStatus().Members
	add := func(name, addr string) error { _, err := c.nodes[a].AddMember(t.Context(), name, addr); return err }
	remove := func(name string) error { return c.nodes[a].RemoveMember(t.Context(), name, false) }
	check := func(name string, err error, status int, texts ...string) {
		t.Helper()
		var refused *admin.MembershipError
		if !errors.As(err, &refused) || refused.Status != status {
			t.Errorf("%s: got the error %v, want status %d", name, err, status)
			return
		}
		for _, text := range texts {
			if !strings.Contains(refused.Detail, text) {
				t.Errorf("%s: got %q, want %q in it", name, refused.Detail, text)
			}
		}
	}
	check("unknown member", remove("n9"), http.StatusNotFound, "n9", "no member")
	check("no name", add("", "127.0.0.1:1"), http.StatusBadRequest, "empty")
	check("no port", add("n9", "127.0.0.1"), http.StatusBadRequest, "host:port")
	check("member at another address", add(c.peers[b].ID, "127.0.0.1:1"), http.StatusConflict, c.peers[b].Address)
	check("address of a member", add("n9", c.peers[b].Address), http.StatusConflict, c.peers[b].ID)
	c.stop(b)
	check("no majority afterwards", remove(c.peers[leader].ID), http.StatusConflict, c.peers[a].ID, "force")
	if after := c.nodes[leader].LocalStatus().Members; fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("the members have changed from %v to %v", before, after)
	}
	if err := remove(c.peers[b].ID); err != nil {
		t.Errorf("removing the stopped node: %v", err)
	}
	if err := remove(c.peers[a].ID); err != nil {
		t.Errorf("removing the second to last node: %v", err)
	}
	err := c.nodes[leader].RemoveMember(t.Context(), c.peers[leader].ID, true)
	check("last voter", err, http.StatusConflict, "last voter")
}

// TestReplaceLostNode deletes the data directory of a follower. The node is refused until its old
// directory was removed from the members. Then it can join under the same name, and the old
// directory can no longer be used.
func TestReplaceLostNode(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, nil)
	lost, leader := c.follower(), c.leader()
	c.stop(lost)
	backup := c.dirs[lost] + "-old"
	if err := os.Rename(c.dirs[lost], backup); err != nil {
		t.Fatal(err)
	}
	c.wantRefusal(lost, "was wiped")
	c.alsoAdjust(func(i int, cfg *cluster.Config) {
		if i == lost {
			cfg.Peers, cfg.Join = nil, c.peers[leader].Address
		}
	})
	c.wantRefusal(lost, "was wiped")
	if err := c.nodes[leader].RemoveMember(t.Context(), c.peers[lost].ID, false); err != nil {
		t.Fatal(err)
	}
	c.start(lost)
	waitFor(t, "three voters", func() error {
		if got := c.voters(leader); len(got) != len("n1,n2,n3") {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})
	c.waitReady()
	write(t, c.nodes[lost], "k")
	c.waitEqualTables()

	c.stop(lost)
	c.dirs[lost] = backup
	c.start(lost)
	c.waitRemoved(lost)
}
