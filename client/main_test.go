package client_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// oneCluster is a Cluster without a status.
type oneCluster struct{}

func (oneCluster) Status(context.Context) admin.ClusterStatus { return admin.ClusterStatus{} }
func (oneCluster) Ready() error                               { return nil }
func (oneCluster) Role() string                               { return "" }

// act is what the network does with a request.
type act int

const (
	deliver    act = iota
	refuse         // there is no connection
	cut            // the connection breaks before the node gets the request
	lose           // the node processes the request, but its response is lost
	later          // the connection breaks, but the node gets the request later
	hang           // the node never responds
	slow           // the node responds later
	shed           // the node responds with 503 unavailable
	garble         // the node processes the request, but the response is something else
	gateway502     // a proxy responds with 502
)

// network is a transport to nodes that share a table. decide determines what happens to each request.
type network struct {
	keeper  *fsmtest.Keeper
	handler http.Handler
	delay   func() time.Duration // of later and slow
	open    atomic.Int64         // the requests without a response

	mu     sync.Mutex
	decide func(r *http.Request) act
	leader string // the host of the leader; "" = unknown
	seen   []seen
	late   sync.WaitGroup
}

// seen is a request that was sent.
type seen struct {
	host, method, path string
	header             http.Header
	body               string
	rewindable         bool
}

func newNetwork(decide func(r *http.Request) act) *network {
	n := &network{
		keeper: fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) }),
		decide: decide,
		delay:  func() time.Duration { return time.Second },
	}
	anyHost := httpapi.NoAuth{IsHost: func(string) bool { return true }}
	n.handler = httpapi.New(httpapi.Config{Keeper: n.keeper, Lookups: n.keeper, Cluster: oneCluster{}, Authenticator: anyHost})
	return n
}

// become replaces decide.
func (n *network) become(decide func(r *http.Request) act) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.decide = decide
}

// elect changes the leader.
func (n *network) elect(host string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leader = host
}

func always(a act) func(*http.Request) act { return func(*http.Request) act { return a } }

// byHost returns the act for each host. The default is deliver.
func byHost(acts map[string]act) func(*http.Request) act {
	return func(r *http.Request) act { return acts[r.URL.Hostname()] }
}

// RoundTrip implements http.RoundTripper.
func (n *network) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Close { // A probe for the cluster. The acts are for calls; failover_test.go tests the probes.
		w := httptest.NewRecorder() // It is not among n.late, because it can begin while a test waits for those.
		in := httptest.NewRequestWithContext(r.Context(), r.Method, r.URL.String(), nil)
		in.Header = r.Header.Clone()
		n.handler.ServeHTTP(w, in)
		return w.Result(), nil
	}
	n.open.Add(1)
	defer n.open.Add(-1)
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
		r.Body.Close()
	}
	n.mu.Lock()
	n.seen = append(n.seen, seen{r.URL.Hostname(), r.Method, r.URL.RequestURI(), r.Header, string(body), r.GetBody != nil})
	fate, leader := n.decide(r), n.leader
	n.mu.Unlock()
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	switch fate {
	case refuse:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("connection refused")}
	case cut:
		return nil, io.ErrUnexpectedEOF
	case lose:
		n.serve(r.Context(), r, body)
		return nil, io.ErrUnexpectedEOF
	case later:
		n.late.Go(func() {
			time.Sleep(n.delay())
			n.serve(context.Background(), r, body)
		})
		return nil, io.ErrUnexpectedEOF
	case hang:
		<-r.Context().Done()
		return nil, r.Context().Err()
	case shed:
		return page(503, "application/problem+json", `{"code":"unavailable","detail":"no leader","retry":"same_key","retry_after":1}`), nil
	case garble:
		n.serve(r.Context(), r, body)
		return page(200, "text/html", "<html>hello</html>"), nil
	case gateway502:
		return page(502, "text/html", "<html>bad gateway</html>"), nil
	case slow:
		time.Sleep(n.delay())
	}
	response, err := n.serve(r.Context(), r, body)
	if err == nil && leader != "" {
		role := "follower"
		if r.URL.Hostname() == leader {
			role = "leader"
		}
		response.Header.Set("Onced-Role", role)
	}
	return response, err
}

func page(status int, kind, body string) *http.Response {
	return &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {kind}},
		ContentLength: int64(len(body)), Body: io.NopCloser(bytes.NewReader([]byte(body)))}
}

// serve processes the request unless ctx ends earlier.
func (n *network) serve(ctx context.Context, r *http.Request, body []byte) (*http.Response, error) {
	in := httptest.NewRequestWithContext(ctx, r.Method, "http://"+r.URL.Host+r.URL.RequestURI(), bytes.NewReader(body))
	in.Header = r.Header.Clone()
	w := httptest.NewRecorder()
	done := make(chan struct{})
	n.late.Go(func() { defer close(done); n.handler.ServeHTTP(w, in) })
	select {
	case <-done:
		return w.Result(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// hosts returns the nodes that got a call, in order. Health checks do not count.
func (n *network) hosts() (hosts []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, s := range n.seen {
		if s.path != "/readyz" {
			hosts = append(hosts, s.host)
		}
	}
	return hosts
}

var threeNodes = []string{"http://n1:1", "http://n2:1", "http://n3:1"}

// newClient returns a client for three nodes.
func newClient(t *testing.T, n *network, tune ...func(*client.Config)) *client.Client {
	t.Helper()
	cfg := client.Config{Nodes: threeNodes, Transport: n}
	for _, f := range tune {
		f(&cfg)
	}
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// finish closes c after its cancels have finished, and waits for the network.
func finish(t *testing.T, c *client.Client, n *network) {
	t.Helper()
	if err := c.Close(context.Background()); err != nil {
		t.Error(err)
	}
	n.late.Wait()
}

func keyOf(name string) onced.ID { return onced.ID{Tenant: "acme", Key: onced.Key(name)} }

func reserveOf(name string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: keyOf(name), Fingerprint: "f", Lease: time.Hour}
}

func ok() *onced.Response { return &onced.Response{Status: 201, Body: []byte("done")} }

// within returns a context that ends after d of virtual time.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}

func wantCode(t *testing.T, err error, want onced.Code) {
	t.Helper()
	if got := onced.CodeOf(err); got != want {
		t.Errorf("code %q (%v), want %q", got, err, want)
	}
}
