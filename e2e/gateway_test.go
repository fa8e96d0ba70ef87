//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/load"
	"github.com/onced/onced/lab/nodes"
)

// upstream is a service that charges for each POST request, and counts the requests for each path.
// The first request for a path that begins with /slow gets no response.
type upstream struct {
	*httptest.Server
	slow chan string // receives the paths of slow requests

	mu       sync.Mutex
	requests map[string][]http.Header
}

func newUpstream(t *testing.T) *upstream {
	u := &upstream{slow: make(chan string, 10), requests: map[string][]http.Header{}}
	u.Server = httptest.NewServer(u)
	t.Cleanup(u.Close)
	return u
}

func (u *upstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body) // lets the server notice that the gateway disconnects
	if r.Method == http.MethodGet {
		u.lookUp(w, r.URL.Path, r.Header.Get(onced.KeyHeader))
		return
	}
	path := r.URL.Path
	u.mu.Lock()
	u.requests[path] = append(u.requests[path], r.Header)
	n := len(u.requests[path])
	u.mu.Unlock()
	if path == "/bad/gateway" {
		w.WriteHeader(http.StatusBadGateway)
		return
	}
	if n == 1 && strings.HasPrefix(path, "/slow") {
		u.slow <- path
		<-r.Context().Done()
		return
	}
	time.Sleep(10 * time.Millisecond)
	w.WriteHeader(http.StatusCreated)
	fmt.Fprintf(w, "charge %d for %s", n, path)
}

// lookUp tells a gateway whether a charge happened. Charges for /slow/lost never did, and lookups
// for paths that begin with /slow/unclear fail.
func (u *upstream) lookUp(w http.ResponseWriter, path, key string) {
	if strings.HasPrefix(path, "/slow/unclear") {
		w.WriteHeader(http.StatusInternalServerError)
		return
	}
	hasKey := func(h http.Header) bool { return h.Get(onced.KeyHeader) == key }
	if !slices.ContainsFunc(u.of(path), hasKey) || path == "/slow/lost" && u.count(path) == 1 {
		w.Header().Set("Onced-Outcome", "not-executed")
		w.WriteHeader(http.StatusNotFound)
		return
	}
	w.Header().Set("Onced-Original-Status", "201")
	io.WriteString(w, "looked up")
}

func (u *upstream) count(path string) int { return len(u.of(path)) }

func (u *upstream) of(path string) []http.Header {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.requests[path]
}

func gatewaySettings(addr, upstream string, routes ...nodes.Settings) nodes.Settings {
	return nodes.Settings{"addr": addr, "upstream": upstream, "tenant": "header:X-Account", "routes": routes}
}

// reply is the response to a request to a gateway, or an error.
type reply struct {
	err    error
	status int
	header http.Header
	body   string
}

func (r reply) String() string {
	return fmt.Sprintf("status %d, body %q, error %v", r.status, r.body, r.err)
}

// code returns the problem code, or "" if the reply is not a problem.
func (r reply) code() string {
	var p struct{ Code string }
	if r.status < 400 || json.Unmarshal([]byte(r.body), &p) != nil {
		return ""
	}
	return p.Code
}

var gatewayClient = &http.Client{Timeout: timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 64}}

// charge sends a request to a gateway once. Its path is also its key.
func charge(gateway, path string) reply { return post(gateway, path, path, `{"amount":1}`) }

// post sends a request to a gateway once.
func post(gateway, path, key, body string) reply {
	r, err := http.NewRequest(http.MethodPost, "http://"+gateway+path, strings.NewReader(body))
	if err != nil {
		return reply{err: err}
	}
	r.GetBody = nil // prevents net/http from repeating the request
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("X-Account", "acme")
	return sendToGateway(r)
}

func sendToGateway(r *http.Request) reply {
	got, err := gatewayClient.Do(r)
	if err != nil {
		return reply{err: err}
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	return reply{err, got.StatusCode, got.Header, string(text)}
}

// retry sends a payment until it is accepted, as the responses advise.
func retry(ctx context.Context, send func() reply) (reply, error) {
	for {
		r := send()
		if r.status == http.StatusCreated {
			return r, nil
		}
		advice := struct {
			Retry string
			After int `json:"retry_after"`
		}{After: 1}
		if json.Unmarshal([]byte(r.body), &advice); advice.Retry != "same_key" && (advice.Retry != "" || r.status < 500) {
			return r, errors.New(r.String())
		}
		if err := load.Sleep(ctx, time.Duration(advice.After)*time.Second); err != nil {
			return r, err
		}
	}
}

// TestGatewayKilledDuringRequests kills the leader while its gateway waits for the upstream. What
// happens to the requests depends on the policy of their route.
func TestGatewayKilledDuringRequests(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	c := startCluster(t, func(n *nodes.Node) {
		n.Settings["gateway"] = gatewaySettings(n.Gateway, u.URL,
			nodes.Settings{"match": "POST /slow/hold", "lease": "6s"},
			nodes.Settings{"match": "POST /slow/retry", "lease": "6s", "on_unknown": "retry"},
			nodes.Settings{"match": "POST /slow/{name}", "lease": "6s", "timeout": "4s", "on_unknown": "probe", "probe": "GET /slow/{name}?key={key}", "probe_after": "1s"})
	})
	paths := []string{"/slow/hold", "/slow/retry", "/slow/lost", "/slow/charged"}
	leader := c.leader()
	var callers sync.WaitGroup
	for _, path := range paths {
		callers.Go(func() {
			if r := charge(leader.Gateway, path); r.err == nil {
				t.Errorf("%s: the killed gateway responded: %s", path, r)
			}
		})
	}
	for range paths {
		<-u.slow
	}
	leader.Kill()
	callers.Wait()
	others := c.Except(leader)
	c.leader(leader)
	for _, path := range paths {
		if r := charge(others[0].Gateway, path); r.code() != "request_in_progress" {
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
		var r reply
		eventually(t, func() error {
			if r = charge(others[1].Gateway, want.path); r.err != nil || r.code() == "request_in_progress" || r.status >= 500 || r.code() == "outcome_unknown" && want.replayed != "" {
				return fmt.Errorf("%s: %s", want.path, r)
			}
			return nil
		})
		if outcome := r.code() + r.body; r.header.Get("Idempotency-Replayed") != want.replayed || !strings.Contains(outcome, want.outcome) || u.count(want.path) != want.requests {
			t.Errorf("%s: after the lease, another gateway responded: %s, and the upstream has %d requests", want.path, r, u.count(want.path))
		}
	}
	if retried := u.of("/slow/retry"); retried[1].Get("Onced-Attempt") != "2" || retried[0].Get("Idempotency-Key") != retried[1].Get("Idempotency-Key") || retried[0].Get("Onced-Token") == retried[1].Get("Onced-Token") {
		t.Errorf("the second attempt has the headers %v", retried[1])
	}
	c.start(leader)
	for _, n := range c.Nodes {
		for _, path := range paths[1:] {
			if r := charge(n.Gateway, path); r.status != 201 || r.header.Get("Idempotency-Replayed") != "true" {
				t.Errorf("%s does not replay %s: %s", n.Name, path, r)
			}
		}
	}
	c.verify(nil)
}

// buyers charge through a gateway until they are stopped. Each repeats its request until it gets a
// response or the outcome is unknown.
type buyers struct {
	gateway string
	cancel  context.CancelFunc
	done    chan load.Result

	mu      sync.Mutex
	bought  map[string]string // response by path
	unknown []string
	codes   map[string]bool // of the problems that the gateway returned
}

func startBuyers(t *testing.T, gateway, prefix string) *buyers {
	ctx, cancel := context.WithCancel(t.Context())
	b := &buyers{gateway: gateway, cancel: cancel, done: make(chan load.Result, 1), bought: map[string]string{}, codes: map[string]bool{}}
	go func() {
		b.done <- load.Run(ctx, load.Options{Callers: 32, Duration: time.Hour}, func(_ context.Context, _, i int) error {
			return b.buy(fmt.Sprintf("/%s-%d", prefix, i))
		})
	}()
	return b
}

func (b *buyers) buy(path string) error {
	refused := false
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		r := charge(b.gateway, path)
		b.mu.Lock()
		// After "unavailable", the key is in progress until the gateway has released its reservation.
		if code := r.code(); code != "" && (code != "request_in_progress" || !refused) {
			b.codes[code] = true
			refused = refused || code == "unavailable"
		}
		if r.err == nil && r.status == http.StatusCreated {
			b.bought[path] = r.body
		} else if r.code() == "outcome_unknown" {
			b.unknown = append(b.unknown, path)
		}
		decided := r.status == http.StatusCreated || r.code() == "outcome_unknown"
		b.mu.Unlock()
		if decided {
			return nil
		}
	}
	return fmt.Errorf("%s was not bought after %s", path, timeout)
}

// wait waits for n more purchases.
func (b *buyers) wait(t *testing.T, n int) {
	t.Helper()
	count := func() int { b.mu.Lock(); defer b.mu.Unlock(); return len(b.bought) }
	want := count() + n
	eventually(t, func() error {
		if got := count(); got < want {
			return fmt.Errorf("%d purchases, want %d", got, want)
		}
		return nil
	})
}

// stop ends the buyers and verifies that each purchase was charged once and is replayed.
func (b *buyers) stop(t *testing.T, u *upstream) {
	t.Helper()
	b.cancel()
	if r := <-b.done; r.Failed() > 0 {
		t.Error(r.LastError)
	}
	for path, body := range b.bought {
		if r := charge(b.gateway, path); r.body != body || r.header.Get("Idempotency-Replayed") != "true" || u.count(path) != 1 {
			t.Errorf("%s: the response was %q, the replay is %s, and there were %d charges", path, body, r, u.count(path))
		}
	}
}

// startGateway starts a gateway without a node and waits until it is ready.
func (c *cluster) startGateway(upstream string, routes ...nodes.Settings) *nodes.Node {
	c.t.Helper()
	addr, err := nodes.FreeAddr()
	c.must(err)
	api, err := nodes.FreeAddr()
	c.must(err)
	file := filepath.Join(c.dir, "gateway-"+addr)
	settings, err := yaml.Marshal(nodes.Settings{"nodes": strings.Join(c.URLs(), ","), "http_addr": api,
		"gateway": gatewaySettings(addr, upstream, routes...)})
	c.must(err)
	c.must(os.WriteFile(file+".yaml", settings, 0o600))
	g := &nodes.Node{Name: "gateway", API: api, Gateway: addr,
		Process: nodes.Process{Args: []string{binary, "gateway", "--config", file + ".yaml"}, Log: file + ".log"}}
	c.t.Cleanup(g.Kill)
	c.restartGateway(g)
	return g
}

func (c *cluster) restartGateway(g *nodes.Node) {
	c.t.Helper()
	c.must(g.Process.Start())
	eventually(c.t, func() error { return g.Get(c.t.Context(), "/readyz", nil) })
}

// TestStandaloneGateway kills the nodes of the cluster behind a separate gateway, and then the
// gateway itself.
func TestStandaloneGateway(t *testing.T) {
	t.Parallel()
	u, c := newUpstream(t), startCluster(t, nil)
	gateway := c.startGateway(u.URL, nodes.Settings{"match": "POST /{path}", "lease": "2s"})
	addr := gateway.Gateway

	t.Run("nodes killed and paused", func(t *testing.T) {
		b := startBuyers(t, addr, "nodes")
		for range rounds(1, 10) {
			for _, n := range c.Nodes {
				b.wait(t, 40)
				n.Kill()
				b.wait(t, 40)
				c.start(n)
			}
		}
		leader := c.leader()
		c.must(leader.Signal(syscall.SIGSTOP)) // a node that accepts connections and never responds
		b.wait(t, 40)
		c.must(leader.Signal(syscall.SIGCONT))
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
		c.restartGateway(gateway)
		b.wait(t, 40)
		b.stop(t, u)
		if len(b.unknown) == 0 {
			t.Error("no request was in flight when the gateway was killed, so this test verified nothing")
		}
		for _, path := range b.unknown {
			if r := charge(addr, path); r.code() != "outcome_unknown" || u.count(path) > 1 {
				t.Errorf("%s: %s after %d charges", path, r, u.count(path))
			}
		}
		page, err := c.List(t.Context(), onced.ListRequest{Tenant: "acme", State: onced.StateUnknown, Limit: 1000})
		if err != nil || len(page.Records) != len(b.unknown) {
			t.Errorf("%d outcomes are unknown, clients received %d: %v", len(page.Records), len(b.unknown), err)
		}
	})
	c.must(gateway.Stop(nodes.StopTimeout))
}
