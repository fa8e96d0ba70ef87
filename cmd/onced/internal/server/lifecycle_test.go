package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/wire"
)

// logBuffer collects a log.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) contains(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Contains(l.text.String(), text)
}

func oneRoute(upstream string) *gateway.Config {
	return &gateway.Config{Upstream: upstream, Tenant: "single", Routes: []gateway.Route{{Match: "POST /charge"}}}
}

// silentServer returns the URL of a server that never responds.
func silentServer(t *testing.T) string {
	s := httptest.NewServer(http.HandlerFunc(neverRespond))
	t.Cleanup(s.Close)
	return s.URL
}

func neverRespond(_ http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body) // The server notices a closed connection only after the body.
	<-r.Context().Done()
}

// newGateway returns a standalone gateway on free ports that uses the node at the URL.
func newGateway(log io.Writer, url string) *standaloneGateway {
	settings := config.Gateway{
		HTTPAddr: "127.0.0.1:0", GatewayAddr: "127.0.0.1:0", NodeList: []string{url}, Gateway: oneRoute(url),
		RequestTimeout: time.Minute, DrainTimeout: time.Minute,
	}
	return newStandaloneGateway(Process{Log: slog.New(slog.NewTextHandler(log, nil))}, settings, func() (config.Gateway, error) { return settings, nil })
}

// watched is a backend that records the steps of its shutdown.
type watched struct {
	backend
	workCtx     context.Context
	steps       []string
	reloaded    chan struct{}
	beforeClose func()
}

func (w *watched) reload() { w.reloaded <- struct{}{} }

func (w *watched) work(ctx context.Context) func() {
	w.workCtx = ctx
	wait := w.backend.work(ctx)
	return func() {
		wait()
		w.steps = append(w.steps, "work has ended")
	}
}

func (w *watched) close(ctx context.Context) error {
	w.beforeClose()
	if w.workCtx != nil && w.workCtx.Err() != nil {
		w.steps = append(w.steps, "work is canceled")
	}
	w.steps = append(w.steps, "close")
	return w.backend.close(ctx)
}

// withBothBackends runs a test for a node with a gateway, and for a standalone gateway.
func withBothBackends(t *testing.T, test func(*testing.T, *lifeCycle, *watched)) {
	url := silentServer(t)
	s := newServer(&fakeNode{}, nil)
	s.settings.GatewayAddr, s.settings.Gateway = "127.0.0.1:0", oneRoute(url)
	for name, c := range map[string]*lifeCycle{"node": s.lifeCycle, "gateway": newGateway(io.Discard, url).lifeCycle} {
		w := &watched{backend: c.backend, reloaded: make(chan struct{}, 1), beforeClose: func() {}}
		c.backend = w
		t.Run(name, func(t *testing.T) { test(t, c, w) })
	}
}

func wantClosedPorts(t *testing.T, c *lifeCycle) {
	t.Helper()
	for _, listener := range []net.Listener{c.api.listener, c.gatewayServer.listener} {
		if err := listener.Close(); !errors.Is(err, net.ErrClosed) {
			t.Errorf("%s is still open", listener.Addr())
		}
	}
}

// TestListenerFails checks that a failure, which does not end the context, leads to the same steps as a signal.
func TestListenerFails(t *testing.T) {
	withBothBackends(t, func(t *testing.T, c *lifeCycle, w *watched) {
		if err := c.start(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.api.listener.Close()
		if err := c.wait(t.Context()); err == nil || !strings.Contains(err.Error(), "serving the "+c.api.name) || cli.Refused(err) {
			t.Errorf("got error %v", err)
		}
		if err := c.stop(t.Context()); err != nil {
			t.Error(err)
		}
		if want := []string{"work is canceled", "close", "work has ended"}; !slices.Equal(w.steps, want) {
			t.Errorf("got the steps %q, want %q", w.steps, want)
		}
	})
}

// TestStateAtClose checks that the ports are closed before the backend, and that SIGHUP still works then.
func TestStateAtClose(t *testing.T) {
	withBothBackends(t, func(t *testing.T, c *lifeCycle, w *watched) {
		hangups := make(chan os.Signal, 1)
		c.process.Hangups = hangups
		w.beforeClose = func() {
			wantClosedPorts(t, c)
			hangups <- syscall.SIGHUP
			select {
			case <-w.reloaded:
			case <-time.After(time.Minute):
				t.Error("SIGHUP has no effect")
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := c.run(ctx); err != nil || !slices.Contains(w.steps, "close") {
			t.Errorf("got error %v after the steps %q", err, w.steps)
		}
	})
}

// TestLateRefusal checks that the last step of the start that can fail leaves nothing open.
func TestLateRefusal(t *testing.T) {
	withBothBackends(t, func(t *testing.T, c *lifeCycle, w *watched) {
		w.plan().routes.Routes[0].Match = "GET /charge"
		if err := c.run(t.Context()); !cli.Refused(err) || !slices.Equal(w.steps, []string{"close"}) {
			t.Errorf("got error %v after the steps %q", err, w.steps)
		}
		wantClosedPorts(t, c)
	})
}

// unreadyNode never becomes ready.
type unreadyNode struct{ *fakeNode }

func (unreadyNode) Ready() error { return errors.New("no leader") }

// TestFailureBeforeReady checks that a server notices a failure while it waits to report that it is ready.
func TestFailureBeforeReady(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	listener.Close()
	n := unreadyNode{&fakeNode{}}
	s := newServer(n.fakeNode, nil)
	s.openNode = func(context.Context, *nodeServer) (node, error) { return n, nil }
	s.settings.GatewayAddr, s.settings.Gateway, s.gatewayServer.listener = "127.0.0.1:0", oneRoute("http://"+listener.Addr().String()), listener
	s.onReady = func(string) { t.Error("the node is reported as ready") }
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := s.run(ctx); err == nil || !strings.Contains(err.Error(), "serving the gateway") {
		t.Errorf("got error %v", err)
	}
}

// TestGatewayStopsBeforeClusterResponds checks that a check of the cluster that the shutdown interrupts is not reported
// as a problem of the cluster.
func TestGatewayStopsBeforeClusterResponds(t *testing.T) {
	var log logBuffer
	url := silentServer(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := newGateway(&log, url).run(ctx); err != nil || log.contains("no node is ready") || !log.contains("msg=stopped") {
		t.Errorf("got error %v and the log\n%s", err, &log.text)
	}
}

// TestReservationIsLeftBehind checks that a gateway only warns if it cannot finish its calls to the cluster. For a node,
// that is a failure; see TestHandoverFails.
func TestReservationIsLeftBehind(t *testing.T) {
	var log logBuffer
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet { // The gateway asks for the node's cluster before it sends the reserve.
			w.Header().Set(wire.ClusterHeader, strings.Repeat("a", 32))
			w.Header().Set(wire.MembersHeader, "1")
			return
		}
		cancel()
		neverRespond(w, r)
	}))
	defer node.Close()
	g := newGateway(&log, node.URL)
	if err := g.open(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := g.cluster.Reserve(ctx, onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Key: "k"}, Fingerprint: "f"}); ctx.Err() == nil {
		t.Fatalf("the reserve was not sent: %v", err)
	}
	if err := g.close(ctx); err != nil || !log.contains("some reservations could not be canceled") {
		t.Errorf("got error %v and the log\n%s", err, &log.text)
	}
}
