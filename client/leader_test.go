package client_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

// get calls the cluster, which must take no time. It then waits for the search for the leader, unless a node delays it.
func get(t *testing.T, c *client.Client) {
	t.Helper()
	start := time.Now()
	_, err := c.Get(t.Context(), onced.GetRequest{ID: keyOf("k")})
	wantCode(t, err, onced.CodeKeyNotFound)
	if took := time.Since(start); took != 0 {
		t.Errorf("the call took %s", took)
	}
	synctest.Wait()
}

// calls returns the nodes that got calls, in order, and the number of searches for the leader.
func (n *network) calls() (hosts string, searches int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	var calls []string
	for _, s := range n.seen {
		if s.path != "/readyz" {
			calls = append(calls, s.host)
		}
	}
	return strings.Join(calls, " "), (len(n.seen) - len(calls)) / 2 // A search calls the two other nodes.
}

// TestLeader verifies that calls go to the leader after the first response, also after a new election and after the
// leader failed.
func TestLeader(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(deliver))
		c := newClient(t, n)
		defer finish(t, c, n)
		check := func(want string) {
			t.Helper()
			n.mu.Lock()
			n.seen = nil
			n.mu.Unlock()
			for range 3 {
				get(t, c)
			}
			if hosts, _ := n.calls(); hosts != want {
				t.Errorf("called %s, want %s", hosts, want)
			}
		}
		n.elect("n3")
		check("n1 n3 n3")
		n.elect("n2")
		time.Sleep(time.Second)
		check("n3 n2 n2")
		n.become(byHost(map[string]act{"n2": refuse}))
		n.elect("n1")
		time.Sleep(time.Second)
		check("n2 n3 n1 n1")
		n.elect("") // an election is running
		check("n1 n1 n1")
	})
}

// TestShortDeadline lets a call to the leader time out, and verifies which node gets the next call.
func TestShortDeadline(t *testing.T) {
	for name, test := range map[string]struct {
		silence, deadline time.Duration // since the leader's last response, and of the call
		busy              bool          // other calls get responses during the try
		want              string
	}{
		"the call ends":               {deadline: 2 * time.Millisecond, want: "n1"},
		"the try ends":                {deadline: 200 * time.Millisecond, want: "n1"},
		"the leader has fallen quiet": {silence: time.Second, deadline: 2 * time.Millisecond, want: "n2"},
		"the try had enough time":     {deadline: time.Second, busy: true, want: "n2"},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(func(r *http.Request) act {
					if r.URL.Hostname() == "n1" && strings.Contains(r.URL.Path, "slow") {
						return hang
					}
					return deliver
				})
				c := newClient(t, n)
				defer finish(t, c, n)
				get(t, c)
				time.Sleep(test.silence)
				if test.busy {
					time.AfterFunc(test.deadline/2-time.Millisecond, func() { _, _ = c.Get(t.Context(), onced.GetRequest{ID: keyOf("k")}) })
				}
				_, _ = c.Get(within(t, test.deadline), onced.GetRequest{ID: keyOf("slow")})
				get(t, c)
				if hosts, _ := n.calls(); !strings.HasSuffix(hosts, test.want) {
					t.Errorf("called %s, want %s last", hosts, test.want)
				}
			})
		})
	}
}

// TestUnknownLeader verifies that a client searches less and less often if its list does not contain the leader, and
// that no call waits for a search.
func TestUnknownLeader(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(func(r *http.Request) act {
			if r.URL.Hostname() == "n2" {
				return hang
			}
			return deliver
		})
		n.elect("n4")
		c := newClient(t, n)
		defer finish(t, c, n)
		run := func(d time.Duration) (searches int) {
			n.mu.Lock()
			n.seen = nil
			n.mu.Unlock()
			for start := time.Now(); time.Since(start) < d; time.Sleep(time.Second) {
				get(t, c)
			}
			hosts, searches := n.calls()
			if strings.Contains(hosts, "n2") || strings.Contains(hosts, "n3") {
				t.Error("a call went to another node")
			}
			return searches
		}
		if got := run(time.Minute); got < 6 || got > 10 {
			t.Errorf("%d searches in the first minute", got)
		}
		if got := run(10 * time.Minute); got < 18 || got > 20 {
			t.Errorf("%d searches in the next ten minutes", got)
		}
		time.Sleep(2 * time.Minute)
		if got := run(5 * time.Second); got != 3 { // The delay begins with 100 ms again, and a search takes a second.
			t.Errorf("%d searches after a pause, want 3", got)
		}
	})
}

// TestFailingLeader verifies that a leader that responds to searches but fails calls gets few of them.
func TestFailingLeader(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(func(r *http.Request) act {
			if r.URL.Hostname() == "n1" && r.URL.Path != "/readyz" {
				return cut
			}
			return deliver
		})
		n.elect("n1")
		c := newClient(t, n)
		defer finish(t, c, n)
		for start := time.Now(); time.Since(start) < 10*time.Minute; time.Sleep(time.Second) {
			get(t, c)
		}
		hosts, _ := n.calls()
		if got := strings.Count(hosts, "n1"); got < 20 || got > 30 {
			t.Errorf("the leader got %d calls", got)
		}
	})
}

// TestFailoverDuringSearch verifies that the result of a search does not replace a newer decision.
func TestFailoverDuringSearch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(func(r *http.Request) act {
			if r.URL.Path == "/readyz" {
				return slow
			}
			return deliver
		})
		n.delay = func() time.Duration { return 500 * time.Millisecond }
		n.elect("n3")
		c := newClient(t, n)
		defer finish(t, c, n)
		get(t, c) // n1, which begins a search
		n.become(byHost(map[string]act{"n1": refuse}))
		get(t, c) // n1 n2
		time.Sleep(501 * time.Millisecond)
		get(t, c) // n2: the search has found n3, but the calls have switched to n2
		time.Sleep(time.Second)
		get(t, c) // n2, which begins another search
		get(t, c) // n3
		if hosts, searches := n.calls(); hosts != "n1 n1 n2 n2 n2 n3" || searches != 2 {
			t.Errorf("called %s with %d searches", hosts, searches)
		}
	})
}

// TestLateFollower verifies that a response of a follower does not start a search if calls already go to another node.
func TestLateFollower(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(func(r *http.Request) act {
			if r.URL.Path == "/v1/keys/late" {
				return slow
			}
			return deliver
		})
		n.delay = func() time.Duration { return 200 * time.Millisecond } // before the client checks the node
		n.elect("n3")
		c := newClient(t, n)
		defer finish(t, c, n)
		go c.Get(t.Context(), onced.GetRequest{ID: keyOf("late")})
		synctest.Wait()
		get(t, c)
		time.Sleep(2 * time.Second)
		if hosts, searches := n.calls(); hosts != "n1 n1" || searches != 1 {
			t.Errorf("called %s with %d searches, want 1", hosts, searches)
		}
	})
}

// TestCloseDuringSearch verifies that Close ends a search, and that no search begins after it.
func TestCloseDuringSearch(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(byHost(map[string]act{"n2": hang, "n3": hang}))
		n.elect("n3")
		c := newClient(t, n)
		get(t, c)
		start := time.Now()
		if err := c.Close(t.Context()); err != nil || time.Since(start) != 0 || n.open.Load() != 0 {
			t.Errorf("closed after %s with %d open requests: %v", time.Since(start), n.open.Load(), err)
		}
		time.Sleep(time.Minute)
		get(t, c)
		if _, searches := n.calls(); searches != 1 {
			t.Errorf("%d searches, want only the one before Close", searches)
		}
	})
}
