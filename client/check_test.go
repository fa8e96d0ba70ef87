package client_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/testenv"
)

// checked returns the acts of a network on which n1 does not respond to calls. health is what happens to the checks of n1.
func checked(health act) func(*http.Request) act {
	return func(r *http.Request) act {
		switch {
		case r.URL.Hostname() != "n1":
			return deliver
		case r.URL.Path == "/readyz":
			return health
		}
		return hang
	}
}

// getMany makes 100 calls at the same time, which wait for up to a minute. It returns how long the slowest one took.
func getMany(t *testing.T, c *client.Client) time.Duration {
	t.Helper()
	start := time.Now()
	var calls sync.WaitGroup
	for range 100 {
		calls.Go(func() {
			_, err := c.Get(t.Context(), onced.GetRequest{ID: keyOf("k"), Wait: time.Minute})
			wantCode(t, err, onced.CodeKeyNotFound)
		})
	}
	calls.Wait()
	return time.Since(start)
}

// checks returns the number of health checks.
func (n *network) checks() int {
	hosts := len(n.hosts())
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.seen) - hosts
}

// TestHungNode verifies that calls switch to another node soon after a node has stopped responding.
func TestHungNode(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(checked(hang))
		c := newClient(t, n)
		defer finish(t, c, n)
		if took := getMany(t, c); took > 1500*time.Millisecond || n.checks() != 1 {
			t.Errorf("the calls took %s with %d checks, want one check", took, n.checks())
		}
		get(t, c)
		if hosts := n.hosts(); hosts[len(hosts)-1] != "n2" {
			t.Errorf("the next call went to %s", hosts[len(hosts)-1])
		}
	})
}

// TestNodeHangsLater verifies that the client continues to check a node while calls wait for it.
func TestNodeHangsLater(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(checked(deliver))
		c := newClient(t, n)
		defer finish(t, c, n)
		time.AfterFunc(20*time.Second, func() { n.become(checked(hang)) })
		if took := getMany(t, c); took < 21*time.Second || took > 21500*time.Millisecond {
			t.Errorf("the calls took %s, want at most 1.5s after the node began to hang", took)
		}
	})
}

// TestSlowNode verifies that calls do not leave a node that responds to checks, or that refuses them.
func TestSlowNode(t *testing.T) {
	for name, health := range map[string]act{"ready": deliver, "busy": slow, "no leader": shed, "shutting down": refuse} {
		t.Run(name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(func(r *http.Request) act {
					if r.URL.Path == "/readyz" {
						return health
					}
					return slow
				})
				n.delay = func() time.Duration { return time.Second }
				c := newClient(t, n)
				defer finish(t, c, n)
				getMany(t, c)
				if hosts := strings.Join(n.hosts(), ""); strings.Trim(hosts, "n1") != "" || len(hosts) != 200 {
					t.Errorf("called %s", hosts)
				}
				if got := n.checks(); got < 1 || got > 3 {
					t.Errorf("%d checks in a second", got)
				}
			})
		})
	}
}

// TestLargeBody verifies that a node is not checked while it receives a large body, which can delay the check.
func TestLargeBody(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(func(r *http.Request) act {
			if r.URL.Path == "/readyz" {
				return hang
			}
			return slow
		})
		n.delay = func() time.Duration { return 4 * time.Second }
		c := newClient(t, n)
		defer finish(t, c, n)
		r, err := n.keeper.Reserve(t.Context(), reserveOf("k"))
		if err != nil {
			t.Fatal(err)
		}
		response := &onced.Response{Status: 201, Body: make([]byte, 1<<20)}
		_, err = c.Complete(t.Context(), onced.CompleteRequest{ID: keyOf("k"), Token: r.Record.Token, Response: response})
		if hosts := strings.Join(n.hosts(), " "); err != nil || hosts != "n1" {
			t.Errorf("called %s: %v", hosts, err)
		}
	})
}

// TestUncheckedCalls verifies that a call waits until its time limit if it cannot be repeated, or if there is no other node.
func TestUncheckedCalls(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(always(hang))
		three := newClient(t, n)
		defer finish(t, three, n)
		one := newClient(t, n, func(cfg *client.Config) { cfg.Nodes = threeNodes[:1] })
		defer finish(t, one, n)
		wantCode(t, three.Forget(within(t, 4*time.Second), onced.ForgetRequest{ID: keyOf("k")}), onced.CodeUnavailable)
		_, err := one.Get(within(t, 4*time.Second), onced.GetRequest{ID: keyOf("k")})
		wantCode(t, err, onced.CodeUnavailable)
		if hosts := strings.Join(n.hosts(), " "); hosts != "n1 n1" || n.checks() != 0 {
			t.Errorf("called %s with %d checks", hosts, n.checks())
		}
	})
}

// TestLimitedConnections verifies that a check does not fail because it has to wait for a connection.
func TestLimitedConnections(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var dialed []string
		transport := &http.Transport{MaxConnsPerHost: 1, DisableKeepAlives: true}
		transport.DialContext = func(_ context.Context, _, address string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() {
				r, err := http.ReadRequest(bufio.NewReader(theirs))
				if err == nil && r.Method == http.MethodPost { // not a probe for the cluster
					dialed = append(dialed, address)
					time.Sleep(3 * time.Second)
				}
				go io.Copy(io.Discard, theirs)
				io.WriteString(theirs, "HTTP/1.1 204 No Content\r\n\r\n")
			}()
			return ours, nil
		}
		c, err := client.New(client.Config{Nodes: threeNodes, Transport: transport})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close(t.Context())
		if err := c.Release(t.Context(), onced.ReleaseRequest{ID: keyOf("k"), Owner: "o"}); err != nil || len(dialed) != 1 {
			t.Errorf("called %v: %v", dialed, err)
		}
	})
}

// TestCloseDuringCheck verifies that Close ends a check, and that no check begins after it.
func TestCloseDuringCheck(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		n := newNetwork(checked(hang))
		c := newClient(t, n)
		var calls sync.WaitGroup
		calls.Go(func() { get := onced.GetRequest{ID: keyOf("k")}; _, _ = c.Get(t.Context(), get) })
		time.Sleep(time.Second)
		if open := n.open.Load(); open != 2 {
			t.Errorf("%d open requests, want a call and a check", open)
		}
		start := time.Now()
		if err := c.Close(t.Context()); err != nil || time.Since(start) != 0 || n.open.Load() != 1 {
			t.Errorf("closed after %s with %d open requests: %v", time.Since(start), n.open.Load(), err)
		}
		calls.Wait()
		if hosts := strings.Join(n.hosts(), " "); hosts != "n1 n2" || n.checks() != 1 {
			t.Errorf("called %s with %d checks", hosts, n.checks())
		}
	})
}
