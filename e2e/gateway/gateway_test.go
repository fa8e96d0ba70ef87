//go:build e2e && linux

package gateway

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// TestGatewayKilledDuringRequests kills the leader while its gateway waits for the upstream. What
// happens to the requests depends on the policy of their route.
func TestGatewayKilledDuringRequests(t *testing.T) {
	t.Parallel()
	u := rig.NewUpstream(t)
	c := rig.StartCluster(t, func(n *harness.Node) {
		n.Settings["gateway"] = rig.GatewaySettings(n.Gateway, u.URL,
			harness.Settings{"match": "POST /slow/hold", "lease": "6s"},
			harness.Settings{"match": "POST /slow/retry", "lease": "6s", "on_unknown": "retry"},
			harness.Settings{"match": "POST /slow/{name}", "lease": "6s", "timeout": "4s", "on_unknown": "lookup", "lookup": "GET /slow/{name}?key={key}", "lookup_after": "1s"})
	})
	paths := []string{"/slow/hold", "/slow/retry", "/slow/lost", "/slow/charged"}
	leader := c.AwaitLeader()
	var callers sync.WaitGroup
	for _, path := range paths {
		callers.Go(func() {
			if r := rig.Charge(leader.Gateway, path); r.Err == nil {
				t.Errorf("%s: the killed gateway responded: %s", path, r)
			}
		})
	}
	for range paths {
		<-u.Slow
	}
	leader.Kill()
	callers.Wait()
	others := c.Except(leader)
	c.AwaitLeader(leader)
	for _, path := range paths {
		if r := rig.Charge(others[0].Gateway, path); r.Code() != "request_in_progress" {
			t.Errorf("%s: during the lease, another gateway responded: %s", path, r)
		}
	}
	for _, want := range []struct {
		path, outcome, replayed string
		requests                int
	}{
		{"/slow/hold", "outcome_unknown", "", 1},
		{"/slow/retry", "charge 2 for /slow/retry", "false", 2},
		{"/slow/lost", "charge 2 for /slow/lost", "false", 2},
		{"/slow/charged", "looked up", "true", 1},
	} {
		var r rig.Reply
		rig.Eventually(t, func() error {
			if r = rig.Charge(others[1].Gateway, want.path); r.Err != nil || r.Code() == "request_in_progress" || r.Status >= 500 || r.Code() == "outcome_unknown" && want.replayed != "" {
				return fmt.Errorf("%s: %s", want.path, r)
			}
			return nil
		})
		if outcome := r.Code() + r.Body; r.Header.Get("Idempotency-Replayed") != want.replayed || !strings.Contains(outcome, want.outcome) || u.Count(want.path) != want.requests {
			t.Errorf("%s: after the lease, another gateway responded: %s, and the upstream has %d requests", want.path, r, u.Count(want.path))
		}
	}
	if retried := u.Of("/slow/retry"); retried[1].Get("Onced-Attempt") != "2" || retried[0].Get("Idempotency-Key") != retried[1].Get("Idempotency-Key") || retried[0].Get("Onced-Token") == retried[1].Get("Onced-Token") {
		t.Errorf("the second attempt has the headers %v", retried[1])
	}
	c.StartNodes(leader)
	for _, n := range c.Nodes {
		for _, path := range paths[1:] {
			if r := rig.Charge(n.Gateway, path); r.Status != 201 || r.Header.Get("Idempotency-Replayed") != "true" {
				t.Errorf("%s does not replay %s: %s", n.Name, path, r)
			}
		}
	}
	c.Verify(nil)
}

// buyers charge through a gateway until they are stopped. Each repeats its request until it gets a
// response or the outcome is unknown.
type buyers struct {
	gateway string
	cancel  context.CancelFunc
	done    chan harness.LoadResult

	mu      sync.Mutex
	bought  map[string]string // response by path
	unknown []string
	codes   map[string]bool // of the problems that the gateway returned
}

func startBuyers(t *testing.T, gateway, prefix string) *buyers {
	ctx, cancel := context.WithCancel(t.Context())
	b := &buyers{gateway: gateway, cancel: cancel, done: make(chan harness.LoadResult, 1), bought: map[string]string{}, codes: map[string]bool{}}
	go func() {
		b.done <- harness.RunLoad(ctx, harness.LoadOptions{Callers: 32, Duration: time.Hour}, func(_ context.Context, _, i int) error {
			return b.buy(fmt.Sprintf("/%s-%d", prefix, i))
		})
	}()
	return b
}

func (b *buyers) buy(path string) error {
	refused := false
	for end := time.Now().Add(rig.Timeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		r := rig.Charge(b.gateway, path)
		b.mu.Lock()
		// After "unavailable", the key is in progress until the gateway has released its reservation.
		if code := r.Code(); code != "" && (code != "request_in_progress" || !refused) {
			b.codes[code] = true
			refused = refused || code == "unavailable"
		}
		if r.Err == nil && r.Status == http.StatusCreated {
			b.bought[path] = r.Body
		} else if r.Code() == "outcome_unknown" {
			b.unknown = append(b.unknown, path)
		}
		decided := r.Status == http.StatusCreated || r.Code() == "outcome_unknown"
		b.mu.Unlock()
		if decided {
			return nil
		}
	}
	return fmt.Errorf("%s was not bought after %s", path, rig.Timeout)
}

// wait waits for n more purchases.
func (b *buyers) wait(t *testing.T, n int) {
	t.Helper()
	count := func() int { b.mu.Lock(); defer b.mu.Unlock(); return len(b.bought) }
	want := count() + n
	rig.Eventually(t, func() error {
		if got := count(); got < want {
			return fmt.Errorf("%d purchases, want %d", got, want)
		}
		return nil
	})
}

// stop ends the buyers and verifies that each purchase was charged once and is replayed.
func (b *buyers) stop(t *testing.T, u *rig.Upstream) {
	t.Helper()
	b.cancel()
	if r := <-b.done; r.Failed() > 0 {
		t.Error(r.LastError)
	}
	for path, body := range b.bought {
		if r := rig.Charge(b.gateway, path); r.Body != body || r.Header.Get("Idempotency-Replayed") != "true" || u.Count(path) != 1 {
			t.Errorf("%s: the response was %q, the replay is %s, and there were %d charges", path, body, r, u.Count(path))
		}
	}
}

// TestStandaloneGateway kills the nodes of the cluster behind a separate gateway, and then the
// gateway itself.
func TestStandaloneGateway(t *testing.T) {
	t.Parallel()
	testStandaloneGateway(t, rig.Short)
}

func testStandaloneGateway(t *testing.T, form rig.Form) {
	u, c := rig.NewUpstream(t), rig.StartCluster(t, nil)
	gateway := c.StartGateway(u.URL, harness.Settings{"match": "POST /{path}", "lease": "2s"})
	addr := gateway.Gateway

	t.Run("nodes killed and paused", func(t *testing.T) {
		b := startBuyers(t, addr, "nodes")
		for range form.Pick(1, 10) {
			for _, n := range c.Nodes {
				b.wait(t, 40)
				n.Kill()
				b.wait(t, 40)
				c.StartNodes(n)
			}
		}
		leader := c.AwaitLeader()
		c.Must(leader.Signal(syscall.SIGSTOP)) // a node that accepts connections and never responds
		b.wait(t, 40)
		c.Must(leader.Signal(syscall.SIGCONT))
		b.stop(t, u)
		delete(b.codes, "unavailable") // nothing was sent to the upstream
		if len(b.unknown) > 0 || len(b.codes) > 0 {
			t.Errorf("the gateway was always up, but clients received %v", b.codes)
		}
	})
	t.Run("gateway killed", func(t *testing.T) {
		b := startBuyers(t, addr, "gateway")
		b.wait(t, 40)
		gateway.Kill()
		c.RestartGateway(gateway)
		b.wait(t, 40)
		b.stop(t, u)
		if len(b.unknown) == 0 {
			testenv.Inconclusive(t, "no request was in flight when the gateway was killed")
		}
		for _, path := range b.unknown {
			if r := rig.Charge(addr, path); r.Code() != "outcome_unknown" || u.Count(path) > 1 {
				t.Errorf("%s: %s after %d charges", path, r, u.Count(path))
			}
		}
		page, err := c.List(t.Context(), onced.ListRequest{Tenant: "acme", State: onced.StateUnknown, Limit: 1000})
		if err != nil || len(page.Records) != len(b.unknown) {
			t.Errorf("%d outcomes are unknown, clients received %d: %v", len(page.Records), len(b.unknown), err)
		}
	})
	c.Must(gateway.Stop(harness.StopTimeout))
}
