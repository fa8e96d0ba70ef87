package bootstrap

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// TestDifferentPeers starts nodes with different lists. Each of them must say which lists differ.
func TestDifferentPeers(t *testing.T) {
	for _, order := range startOrders {
		testenv.InVirtualTime(t, func(t *testing.T) {
			w := newWorld(t, "n1", "n2", "n3")
			defer w.close()
			w.nodes["n2"].peers = []Peer{threePeers[0], threePeers[1], {"n3", "typo:1"}}
			for _, name := range order {
				w.nodes[name].start()
				time.Sleep(20 * time.Millisecond)
			}
			time.Sleep(5 * time.Second)
			for _, name := range order {
				got := w.nodes[name].refusal()
				if !strings.Contains(got, "--peers differ") || !strings.Contains(got, "typo:1") {
					t.Errorf("%v: %s", order, w.nodes[name])
				}
			}
			if clusterIDs, _, _ := w.counts(); clusterIDs != 0 {
				t.Errorf("%v: got %d cluster IDs, want none", order, clusterIDs)
			}
		})
	}
}

// TestDifferentPeersOfStoppedNode checks that a node notices the different list of a peer that has
// stopped since it sent its Hello.
func TestDifferentPeersOfStoppedNode(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2")
		defer w.close()
		n1, n2 := w.nodes["n1"], w.nodes["n2"]
		n2.peers = append([]Peer{{"n3", "n3:1"}}, w.peers...)
		n1.start()
		time.Sleep(time.Second)
		n2.start()
		n2.wg.Wait()
		n2.kill()
		time.Sleep(5 * time.Second)
		if !strings.Contains(n1.refusal(), "--peers differ") {
			t.Error(n1)
		}
	})
}

// TestPeerInAnotherCluster starts a node with a peer that has created a cluster of its own.
func TestPeerInAnotherCluster(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2", "n3")
		defer w.close()
		n1, n2 := w.nodes["n1"], w.nodes["n2"]
		n2.peers = nil
		n2.start()
		n2.wg.Wait()
		n1.start()
		time.Sleep(5 * time.Second)
		if !strings.Contains(n1.refusal(), "belongs to cluster "+w.clusterID()+", which has no member n1") {
			t.Error(n1)
		}
	})
}

func TestCheckPeers(t *testing.T) {
	for _, tc := range []struct {
		name    string
		foreign []string
		refused bool
		logged  bool
	}{
		{"same cluster", nil, false, false},
		{"one in another cluster", []string{"n3"}, false, true},
		{"two in another cluster", []string{"n2", "n3"}, true, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				w := newWorld(t, "n1", "n2", "n3")
				defer w.close()
				w.startAll()
				w.replicate()
				for _, name := range tc.foreign {
					w.mu.Lock()
					w.nodes[name].identity.ClusterID = "another"
					w.mu.Unlock()
				}
				ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				err := w.nodes["n1"].b.CheckPeers(ctx)
				var refused *RefusedError
				if errors.As(err, &refused) != tc.refused {
					t.Errorf("got the error %v, want a refusal: %t", err, tc.refused)
				}
				if got := strings.Contains(w.logs(), "belongs to another cluster"); got != tc.logged {
					t.Errorf("logged: %t, want %t:\n%s", got, tc.logged, w.logs())
				}
			})
		})
	}
}
