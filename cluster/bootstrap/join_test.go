package bootstrap

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/store"
)

// leader adds learners on behalf of all members.
type leader struct {
	w        *world
	failures int // the number of calls that fail first
	err      error
	added    []string // guarded by w.mu, like failures
}

func (l *leader) admit(_ context.Context, r JoinRequest) error {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	if l.err != nil {
		return l.err
	}
	if l.failures > 0 {
		l.failures--
		return errors.New("no majority")
	}
	if id := l.w.nodes[peer.NodeName(r.ServerID)].identity; id == nil || id.Phase != store.PhaseJoining || id.ServerID != r.ServerID {
		l.w.t.Errorf("added %s, whose identity is %+v", r.ServerID, id)
	}
	l.added = append(l.added, peer.NodeName(r.ServerID)+"="+r.Address)
	return nil
}

func (l *leader) learners() []string {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	return slices.Clone(l.added)
}

// newCluster returns a running cluster of n1 to n3, and n4, which is not started yet and joins
// through n2.
func newCluster(t *testing.T) (*world, *simNode, *leader) {
	w := newWorld(t, "n1", "n2", "n3")
	l := &leader{w: w}
	for _, p := range w.peers {
		w.nodes[p.ID].startWith(l.admit)
	}
	w.settle()
	w.replicate()
	return w, w.addJoiner("n4", "n2:1"), l
}

func TestJoin(t *testing.T) {
	for _, tc := range []struct {
		name    string
		prepare func(*world, *simNode, *leader)
		refused string
		added   int
	}{
		{"healthy cluster", func(*world, *simNode, *leader) {}, "", 1},
		{"no majority at first", func(_ *world, _ *simNode, l *leader) { l.failures = 3 }, "", 1},
		{"lost response", func(w *world, _ *simNode, _ *leader) {
			lost := false
			w.net.SetHook(func(m memnet.Message) memnet.Fault {
				w.mu.Lock()
				defer w.mu.Unlock()
				if m.Path == pathJoin && !lost {
					lost = true
					return memnet.Fault{LoseReplies: true}
				}
				return memnet.Fault{}
			})
		}, "", 2},
		{"name of a member", func(w *world, n *simNode, _ *leader) {
			w.nodes["n3"].kill()
			delete(w.nodes, "n3")
			n.name = "n3"
		}, "already has a member n3", 0},
		{"name of the node at --join", func(_ *world, n *simNode, _ *leader) { n.name = "n2" }, "give this node another --node-id", 0},
		{"address of a member", func(w *world, n *simNode, _ *leader) {
			w.nodes["n3"].kill()
			delete(w.nodes, "n3")
			n.addr = "n3:1"
		}, "has another member, n3, at the address of this node", 0},
		{"refused by the leader", func(_ *world, _ *simNode, l *leader) {
			l.err = admin.MembershipErrorf(http.StatusConflict, "n4 is a voter")
		}, "does not accept this node: n4 is a voter", 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				w, n4, l := newCluster(t)
				defer w.close()
				defer n4.kill()
				tc.prepare(w, n4, l)
				n4.start()
				time.Sleep(time.Minute)
				if got := n4.refusal(); tc.refused != "" && !strings.Contains(got, tc.refused) {
					t.Errorf("%s, want the refusal %q", n4, tc.refused)
				}
				if d, err := n4.result(); tc.refused == "" && (err != nil || d == nil || len(d.Bootstrap) > 0 || d.ClusterID != w.clusterID()) {
					t.Errorf("%s\n%s", n4, w.logs())
				}
				if got := l.learners(); len(got) != tc.added || tc.added > 0 && got[0] != "n4=n4:1" {
					t.Errorf("the leader added %q, want n4 %d times", got, tc.added)
				}
			})
		})
	}
}

// TestJoinWithCrash crashes the joining node at its durable step. It must continue with the same
// identity.
func TestJoinWithCrash(t *testing.T) {
	for _, before := range []bool{false, true} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			w, n4, l := newCluster(t)
			defer w.close()
			_, _, writes := w.counts()
			w.mu.Lock()
			w.crashAt, w.crashBefore = writes+1, before
			w.mu.Unlock()
			n4.start()
			w.settle()
			if d, err := n4.result(); err != nil || d == nil || d.ClusterID != w.clusterID() {
				t.Errorf("before=%t: %s", before, n4)
			}
			if got := l.learners(); len(got) != 1 {
				t.Errorf("before=%t: the leader added %q, want n4 once", before, got)
			}
		})
	}
}

func TestJoinWaitsForCluster(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2", "n3")
		defer w.close()
		n4 := w.addJoiner("n4", "n2:1")
		n4.start()
		w.nodes["n2"].start()
		time.Sleep(25 * time.Second)
		if d, err := n4.result(); d != nil || err != nil {
			t.Fatal(n4)
		}
		if !strings.Contains(w.logs(), "n2 does not run in a cluster yet") {
			t.Errorf("the log does not say what n4 is waiting for:\n%s", w.logs())
		}
	})
}

// TestJoinRequestIsVerified sends requests for nodes that are not what and where the request says.
func TestJoinRequestIsVerified(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w, n4, l := newCluster(t)
		defer w.close()
		n4.start()
		time.Sleep(time.Second)
		id, _ := n4.Identity()
		for _, request := range []JoinRequest{
			{ServerID: "n5/1", Address: "n5:1", ClusterID: w.clusterID()},
			{ServerID: "n5/1", Address: "n3:1", ClusterID: w.clusterID()},
			{ServerID: "n4/1", Address: "n4:1", ClusterID: w.clusterID()},
			{ServerID: id.ServerID, Address: "n4:1", ClusterID: "another cluster"},
		} {
			if err := n4.b.call(t.Context(), "n1:1", pathJoin, request, nil); err == nil {
				t.Errorf("%+v was accepted", request)
			}
		}
		if got := l.learners(); len(got) != 1 {
			t.Errorf("the leader added %q, want n4 once", got)
		}
	})
}
