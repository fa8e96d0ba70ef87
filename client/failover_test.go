package client_test

import (
	"bufio"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

// member is a node of a cluster whose ID repeats one digit.
type member struct {
	oneCluster
	digit   string
	members int
}

func (m member) id() string                        { return strings.Repeat(m.digit, 32) }
func (m member) Membership() (string, string, int) { return "n", m.id(), m.members }

// hosts is a transport to the API of real handlers. A host without one hangs.
type hosts struct {
	handlers sync.Map
	delay    map[string]time.Duration
}

// start puts a node with an empty table at the hosts.
func (h *hosts) start(m member, names ...string) *fsmtest.Keeper {
	keeper := fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) })
	for _, name := range names {
		h.handlers.Store(name, httpapi.New(httpapi.Config{Keeper: keeper, Cluster: m, Authenticator: httpapi.NoAuth{IsHost: func(string) bool { return true }}}))
	}
	return keeper
}

// RoundTrip implements http.RoundTripper.
func (h *hosts) RoundTrip(r *http.Request) (*http.Response, error) {
	handler, ok := h.handlers.Load(r.URL.Hostname())
	delay := h.delay[r.URL.Hostname()]
	if !ok {
		delay = time.Hour
	}
	select {
	case <-time.After(delay):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	in := httptest.NewRequest(r.Method, r.URL.String(), r.Body)
	in.Header = r.Header
	w := httptest.NewRecorder()
	handler.(http.Handler).ServeHTTP(w, in)
	return w.Result(), nil
}

func (h *hosts) client(t *testing.T, urls ...string) *client.Client {
	c, err := client.New(client.Config{Nodes: urls, Transport: h, Rounds: 1})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close(context.Background()) })
	return c
}

// TestFirstResponseDoesNotDecide makes another cluster respond first. It is large enough, but has no majority.
func TestFirstResponseDoesNotDecide(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		h := &hosts{delay: map[string]time.Duration{"n2": time.Second, "n3": time.Second}}
		ours := member{digit: "a", members: 3}
		h.start(member{digit: "b", members: 3}, "n1")
		h.start(ours, "n2", "n3")
		c := h.client(t, threeNodes...)
		_, err := c.Reserve(within(t, 100*time.Millisecond), reserveOf("k")) // The choice continues after this call.
		wantCode(t, err, onced.CodeUnavailable)
		time.Sleep(time.Second)
		if c.ClusterID() != ours.id() {
			t.Errorf("got the cluster %q", c.ClusterID())
		}
	})
}

func TestMajorityDoesNotWait(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		h := new(hosts)
		h.start(member{digit: "a", members: 3}, "n1", "n2")
		_, err := h.client(t, threeNodes...).Reserve(within(t, time.Millisecond), reserveOf("k"))
		wantCode(t, err, "")
	})
}

// TestReplacedSingleNode verifies that an empty node gets no call, even on loopback.
func TestReplacedSingleNode(t *testing.T) {
	for _, host := range []string{"localhost", "127.0.0.2", "n1"} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			h := new(hosts)
			h.start(member{digit: "a", members: 1}, host)
			c := h.client(t, "http://"+host)
			_, err := c.Reserve(t.Context(), reserveOf("k"))
			wantCode(t, err, "")
			h.start(member{digit: "b", members: 1}, host)
			for range 3 {
				_, err = c.Reserve(t.Context(), reserveOf("k"))
				wantCode(t, err, onced.CodeUnavailable)
				if !strings.Contains(err.Error(), "restart the caller") {
					t.Errorf("%s: got %v, want the advice to restart", host, err)
				}
				time.Sleep(time.Minute)
			}
		})
	}
}

func TestClusterIDFromEnvironment(t *testing.T) {
	a, b := strings.Repeat("a", 32), strings.Repeat("b", 32)
	t.Setenv("ONCED_CLUSTER_ID", a+"\n")
	for want, cfg := range map[string]client.Config{a: {}, b: {ClusterID: b}, "": {Nodes: threeNodes}} {
		if c, err := client.New(cfg); err != nil || c.ClusterID() != want {
			t.Errorf("%+v: want the cluster %q; error: %v", cfg, want, err)
		}
	}
	t.Setenv("ONCED_CLUSTER_ID", "production")
	for want, cfg := range map[string]client.Config{"ONCED_CLUSTER_ID: ": {}, "32 hexadecimal": {ClusterID: strings.ToUpper(a)}} {
		if _, err := client.New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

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

// TestReady verifies that one ready node is sufficient, and that Ready respects its timeout.
func TestReady(t *testing.T) {
	for _, c := range []struct {
		name string
		acts map[string]act
		code onced.Code
		said string
		took time.Duration
	}{
		{"all", nil, "", "", 0},
		{"one", map[string]act{"n1": refuse, "n2": hang}, "", "", 0},
		{"none", map[string]act{"n1": refuse, "n2": shed, "n3": refuse}, onced.CodeUnavailable, "http://n2:1: no leader", 0},
		{"silence", map[string]act{"n1": hang, "n2": hang, "n3": hang}, onced.CodeUnavailable, "http://n3:1", 2 * time.Second},
	} {
		t.Run(c.name, func(t *testing.T) {
			testenv.InVirtualTime(t, func(t *testing.T) {
				n := newNetwork(byHost(c.acts))
				cl := newClient(t, n)
				start := time.Now()
				err := cl.Ready(t.Context(), true)
				wantCode(t, err, c.code)
				if took := time.Since(start); took != c.took || err != nil && !strings.Contains(err.Error(), c.said) {
					t.Errorf("%v after %s", err, took)
				}
				finish(t, cl, n)
			})
		})
	}
}

// TestReadyCredentials verifies the result of Ready for different tokens, and that a token can be replaced.
func TestReadyCredentials(t *testing.T) {
	var lines []string
	add := func(role tokens.Roles) string {
		token, line, err := tokens.New("acme", role, "")
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, line)
		return token
	}
	own, every := add(tokens.RoleClient), add(tokens.RoleGateway)
	table, err := tokens.Parse([]byte(strings.Join(lines, "\n")))
	if err != nil {
		t.Fatal(err)
	}
	n := newNetwork(always(deliver))
	n.handler = httpapi.New(httpapi.Config{Keeper: n.keeper, Cluster: oneCluster{}, Authenticator: httpapi.NewTokenAuth(table)})
	c := newClient(t, n)
	defer finish(t, c, n)
	for _, tc := range []struct {
		token string
		every bool
		code  onced.Code
	}{
		{"", false, onced.CodeUnauthenticated},
		{"stranger", true, onced.CodeUnauthenticated},
		{own, false, ""}, {own, true, onced.CodeForbidden},
		{every, false, ""}, {every, true, ""},
	} {
		if err := c.UseToken(tc.token); err != nil {
			t.Fatal(err)
		}
		wantCode(t, c.Ready(t.Context(), tc.every), tc.code)
	}
	if err := c.UseToken("a b"); err == nil || !strings.Contains(err.Error(), "token") {
		t.Errorf("a token with a space: %v", err)
	}
	wantCode(t, c.Ready(t.Context(), true), "")
}

// TestUntrustedCertificate verifies that nothing is sent to a node whose certificate is not trusted.
func TestUntrustedCertificate(t *testing.T) {
	n := newNetwork(always(deliver))
	var requests atomic.Int64
	untrusted := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	untrusted.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug) // the handshakes are expected to fail
	untrusted.StartTLS()
	defer untrusted.Close()
	good := httptest.NewServer(n.handler)
	defer good.Close()
	c, err := client.New(client.Config{Nodes: []string{untrusted.URL, good.URL}, RootCAs: certtest.New(t).Pool()})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	// The call is only repeated if nothing was sent.
	wantCode(t, c.Forget(within(t, 10*time.Second), onced.ForgetRequest{ID: keyOf("none")}), onced.CodeKeyNotFound)
	if requests.Load() != 0 {
		t.Errorf("the untrusted node got %d requests", requests.Load())
	}
}

func TestParseNodes(t *testing.T) {
	nodes, err := remote.ParseNodes("http://n1:1/, https://n2")
	if err != nil || len(nodes) != 2 || nodes[0] != "http://n1:1" || nodes[1] != "https://n2" {
		t.Errorf("%q, %v", nodes, err)
	}
	if _, err := remote.ParseNodes("http://n1:1,"); err == nil || !strings.Contains(err.Error(), "expected http://HOST:PORT") {
		t.Errorf("%v", err)
	}
}

// TestDeadConnection verifies that net/http does not repeat a request if an idle connection breaks.
func TestDeadConnection(t *testing.T) {
	n := newNetwork(always(deliver))
	var deaths atomic.Int64
	dying := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, "dies") {
			deaths.Add(1)
			conn, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			conn.Close()
			return
		}
		n.handler.ServeHTTP(w, r)
	}))
	defer dying.Close()
	other := httptest.NewServer(n.handler)
	defer other.Close()
	c, err := client.New(client.Config{Nodes: []string{dying.URL, other.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	if _, err := c.Reserve(within(t, 10*time.Second), reserveOf("lives")); err != nil {
		t.Fatal(err)
	}
	r, err := c.Reserve(within(t, 10*time.Second), reserveOf("dies"))
	if err != nil || r.Repeated {
		t.Errorf("%+v, %v", r, err)
	}
	if deaths.Load() != 1 {
		t.Errorf("the node got the request %d times", deaths.Load())
	}
}

// TestNoRedirect verifies that the client does not follow redirects.
func TestNoRedirect(t *testing.T) {
	n := newNetwork(always(deliver))
	var followed atomic.Bool
	elsewhere := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { followed.Store(true) }))
	defer elsewhere.Close()
	pointing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, elsewhere.URL+r.URL.Path, http.StatusTemporaryRedirect)
	}))
	defer pointing.Close()
	c, err := client.New(client.Config{Nodes: []string{pointing.URL}, Rounds: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	own := reserveOf("k")
	own.Owner = "mine" // prevents a cancel
	_, err = c.Reserve(within(t, 5*time.Second), own)
	wantCode(t, err, onced.CodeUnavailable)
	if followed.Load() {
		t.Error("the client sent its token and the request to another server")
	}
}

// TestOversizedResult uses a real connection, which the node closes without reading the call.
func TestOversizedResult(t *testing.T) {
	n := newNetwork(always(deliver))
	node := httptest.NewServer(n.handler)
	defer node.Close()
	c, err := client.New(client.Config{Nodes: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer finish(t, c, n)
	large := func(context.Context, client.Attempt) (string, error) { return strings.Repeat("x", 8<<20), nil }
	for _, want := range []onced.Code{"", onced.CodeResponseNotKept} {
		_, err := client.Once(t.Context(), c, "k", large, nil)
		wantCode(t, err, want)
	}
}
