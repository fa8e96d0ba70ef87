package bootstrap

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/store"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var startOrders = [][]string{
	{"n1", "n2", "n3"}, {"n1", "n3", "n2"}, {"n2", "n1", "n3"}, {"n2", "n3", "n1"}, {"n3", "n1", "n2"}, {"n3", "n2", "n1"},
}

// TestCreateWithCrash starts three nodes in each order, with a crash at each durable step. There
// must always be one cluster with all three nodes.
func TestCreateWithCrash(t *testing.T) {
	for _, order := range startOrders {
		for _, gap := range []time.Duration{0, 60 * time.Millisecond, 15 * time.Second} {
			for crashAt := range 7 { // 0: no crash
				for _, before := range []bool{false, true} {
					name := fmt.Sprintf("%s,%v,step%d,before=%t", strings.Join(order, ""), gap, crashAt, before)
					t.Run(name, func(t *testing.T) {
						testenv.InVirtualTime(t, func(t *testing.T) { createWithCrash(t, order, gap, crashAt, before) })
					})
				}
			}
		}
	}
}

func createWithCrash(t *testing.T, order []string, gap time.Duration, crashAt int, before bool) {
	w := newWorld(t, "n1", "n2", "n3")
	defer w.close()
	w.crashAt, w.crashBefore = crashAt, before
	for _, name := range order {
		w.nodes[name].start()
		time.Sleep(gap)
	}
	w.settle()
	clusterIDs, bootstraps, writes := w.counts()
	if clusterIDs != 1 || len(bootstraps) != 1 {
		t.Errorf("got %d cluster IDs and %d bootstraps, want one of each", clusterIDs, len(bootstraps))
	}
	for _, n := range w.nodes {
		if d, err := n.result(); err != nil || d == nil || d.ClusterID != w.clusterID() {
			t.Errorf("%s\n%s", n, w.logs())
		}
	}
	if writes < 5 {
		t.Errorf("got %d durable steps, want at least 5: creating, two invited, bootstrap, member", writes)
	}
}

// TestCreateWithLostDirectory deletes a node's data directory at each durable step.
func TestCreateWithLostDirectory(t *testing.T) {
	for _, order := range startOrders {
		for crashAt := 1; crashAt <= 5; crashAt++ {
			t.Run(fmt.Sprintf("%s,step%d", strings.Join(order, ""), crashAt), func(t *testing.T) {
				testenv.InVirtualTime(t, func(t *testing.T) {
					w := newWorld(t, "n1", "n2", "n3")
					defer w.close()
					w.crashAt, w.crashWipes = crashAt, true
					for _, name := range order {
						w.nodes[name].start()
					}
					w.settle()
					if _, bootstraps, _ := w.counts(); len(bootstraps) > 1 {
						t.Errorf("bootstrapped %d times", len(bootstraps))
					}
					for _, n := range w.nodes {
						if d, err := n.result(); d == nil && err != nil && n.refusal() == "" {
							t.Errorf("%s: got neither a cluster nor a refusal", n)
						}
					}
				})
			})
		}
	}
}

// TestCreateWithRandomFaults combines lost and delayed messages with crashes and lost directories.
// There must never be two clusters.
func TestCreateWithRandomFaults(t *testing.T) {
	created := 0
	for seed := range uint64(150) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				rnd := rand.New(rand.NewPCG(seed, 1))
				w := newWorld(t, "n1", "n2", "n3")
				defer w.close()
				starts := rand.New(rand.NewPCG(seed, 2)) // the network uses the other one
				w.crashAt, w.crashBefore, w.crashWipes = rnd.IntN(8), rnd.IntN(2) == 0, rnd.IntN(2) == 0
				w.net.SetHook(func(memnet.Message) memnet.Fault {
					w.mu.Lock()
					defer w.mu.Unlock()
					return randomFault(rnd)
				})
				for _, i := range starts.Perm(3) {
					w.nodes[w.peers[i].ID].start()
					time.Sleep(time.Duration(starts.Int64N(int64(2 * time.Second))))
				}
				w.settle()
				w.settle()
				clusterIDs, bootstraps, _ := w.counts()
				if len(bootstraps) > 1 || (!w.crashWipes && clusterIDs > 1) {
					t.Errorf("got %d cluster IDs and the bootstraps %v", clusterIDs, bootstraps)
				}
				if len(bootstraps) == 1 {
					created++
				}
			})
		})
	}
	if created < 75 {
		t.Errorf("only %d of 150 runs created a cluster, so the others tested little", created)
	}
}

func randomFault(rnd *rand.Rand) memnet.Fault {
	f := memnet.Fault{Delay: time.Duration(rnd.Int64N(int64(50 * time.Millisecond)))}
	switch rnd.IntN(10) {
	case 0:
		f.Refuse = true
	case 1:
		f.LoseRequests = true
	case 2:
		f.LoseReplies = true
	case 3:
		f.Delay = time.Duration(rnd.Int64N(int64(20 * time.Second)))
	}
	return f
}

// TestLateInvitation delivers an invitation after the invited node has lost its data directory.
func TestLateInvitation(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2", "n3")
		defer w.close()
		w.startAll()
		w.replicate()
		n3 := w.nodes["n3"]
		id, _ := n3.Identity()
		n3.wipe()
		w.net.SetHook(func(m memnet.Message) memnet.Fault { return memnet.Fault{Refuse: m.From == "n3"} })
		n3.start()
		call := invitation{ClusterID: w.clusterID(), From: "n1", To: id.ServerID, Peers: w.peers}
		if err := w.nodes["n1"].b.call(t.Context(), n3.addr, pathInvite, call, nil); err == nil {
			t.Error("n3 accepted an invitation to its previous data directory")
		}
		w.net.SetHook(nil)
		time.Sleep(5 * time.Second)
		if !strings.Contains(n3.refusal(), "was wiped") {
			t.Errorf("%s, want a refusal", n3)
		}
	})
}

func TestWipedNodeIsRefused(t *testing.T) {
	for _, name := range []string{"n1", "n2", "n3"} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				w := newWorld(t, "n1", "n2", "n3")
				defer w.close()
				w.startAll()
				w.replicate()
				n := w.nodes[name]
				n.wipe()
				n.start()
				time.Sleep(5 * time.Second)
				got := n.refusal()
				for _, want := range []string{w.clusterID(), "already has a member " + name, "--replace " + name} {
					if !strings.Contains(got, want) {
						t.Errorf("got the refusal %q, want %q in it", got, want)
					}
				}
				if strings.Contains(got, "\n") {
					t.Error("the refusal has more than one line")
				}
			})
		})
	}
}

// TestRestart restarts one node alone. It must not wait for the others.
func TestRestart(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2", "n3")
		defer w.close()
		w.startAll()
		w.replicate()
		for _, n := range w.nodes {
			n.kill()
		}
		n2 := w.nodes["n2"]
		start := time.Now()
		n2.start()
		n2.wg.Wait()
		if d, err := n2.result(); err != nil || len(d.Bootstrap) > 0 || d.ClusterID != w.clusterID() || time.Since(start) != 0 {
			t.Errorf("after %v: %s", time.Since(start), n2)
		}
		if id, _ := n2.Identity(); id.Phase != store.PhaseMember {
			t.Errorf("got the phase %q after a restart with Raft state, want %q", id.Phase, store.PhaseMember)
		}
	})
}

// TestWaitingIsLogged checks that nodes log which peer is missing, and that they continue as soon
// as it starts.
func TestWaitingIsLogged(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		w := newWorld(t, "n1", "n2", "n3")
		defer w.close()
		w.nodes["n1"].start()
		w.nodes["n2"].start()
		time.Sleep(100 * time.Millisecond)
		if got := strings.Count(w.logs(), "n3 at n3:1"); got != 2 {
			t.Errorf("got %d log lines at the start, want one from each node:\n%s", got, w.logs())
		}
		time.Sleep(30 * time.Second)
		if got := strings.Count(w.logs(), "n3 at n3:1"); got < 6 || got > 8 {
			t.Errorf("got %d log lines after 30 s, want one from each node every 10 s:\n%s", got, w.logs())
		}
		start := time.Now()
		w.nodes["n3"].start()
		for _, n := range w.nodes {
			n.wg.Wait()
		}
		if took := time.Since(start); took > time.Millisecond {
			t.Errorf("it took %v to create the cluster after the last node had started", took)
		}
	})
}
