package server

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/redistable"
)

// fakeNode is an in-memory node that stops when the test says so.
type fakeNode struct {
	*fsmtest.Keeper
	redistable.Markers
	admin.Searcher
	admin.History
	admin.Memory
	admin.APITokens
	onced.Eraser
	httpapi.Admin
	done     chan struct{}
	err      error
	shutdown func(context.Context) error
}

func (n *fakeNode) KeyHistory(ctx context.Context, id onced.ID) (admin.KeyHistory, error) {
	return n.Keeper.KeyHistory(ctx, id)
}

func (n *fakeNode) Discard(context.Context, onced.ID, onced.Token) error { return nil }

func (*fakeNode) PrivateServices() []string { return nil }

func (*fakeNode) UnconfirmedOrders() ([]onced.Record, error) { return nil, nil }

func (n *fakeNode) ListRefusedPayments(context.Context, onced.ListRequest) (onced.ListResult, error) {
	return onced.ListResult{}, nil
}

func (n *fakeNode) Status(context.Context) admin.ClusterStatus {
	return admin.ClusterStatus{NodeID: "n1"}
}
func (n *fakeNode) Names() []string                      { return []string{"n4", "n4.example.com:8481"} }
func (n *fakeNode) ClusterID() string                    { return "" }
func (n *fakeNode) Ready() error                         { return nil }
func (n *fakeNode) Role() string                         { return "leader" }
func (n *fakeNode) Done() <-chan struct{}                { return n.done }
func (n *fakeNode) Err() error                           { return n.err }
func (n *fakeNode) SetFinding(admin.FindingKind, string) {}
func (n *fakeNode) RepeatFinding(string, admin.Finding)  {}
func (n *fakeNode) SetEncryptionKeys(crypt.Ring) error   { return nil }
func (n *fakeNode) ReloadTLS() error                     { return nil }
func (n *fakeNode) Shutdown(ctx context.Context) error {
	if n.shutdown == nil {
		return nil
	}
	return n.shutdown(ctx)
}

// newServer returns a server on free ports with the given node, unless opening it fails with openErr.
func newServer(n *fakeNode, openErr error) *nodeServer {
	n.Keeper = fsmtest.NewKeeper(func() onced.Instant { return 1 })
	s := newNodeServer(Process{Log: slog.New(slog.DiscardHandler)}, Node{
		Settings: config.Serve{NodeID: "n1", HTTPAddr: "127.0.0.1:0", ClusterAddr: "127.0.0.1:0", RequestTimeout: time.Second, DrainTimeout: time.Second},
	})
	s.openNode = func(context.Context, *nodeServer) (node, error) {
		if openErr != nil {
			return nil, openErr
		}
		return n, nil
	}
	return s
}

func TestNodeFails(t *testing.T) {
	n := &fakeNode{done: make(chan struct{}), err: errors.New("the disk is gone")}
	close(n.done)
	err := newServer(n, nil).run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "the disk is gone") || cli.Refused(err) {
		t.Errorf("got error %v", err)
	}
}

func TestNodeIsRefused(t *testing.T) {
	s := newServer(&fakeNode{}, cli.Refuse(errors.New("this node was wiped")))
	if err := s.run(t.Context()); !cli.Refused(err) {
		t.Errorf("got error %v", err)
	}
	if _, err := s.api.listener.Accept(); err == nil {
		t.Error("the port is still open")
	}
}

// TestShutdownOrder checks that the server does not accept requests anymore when the node leaves the cluster.
func TestShutdownOrder(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	n := &fakeNode{done: make(chan struct{})}
	s := newServer(n, nil)
	var requestErr error
	n.shutdown = func(ctx context.Context) error {
		if s.Ready() == nil {
			t.Error("the server is still ready")
		}
		_, requestErr = http.Get("http://" + s.api.listener.Addr().String() + "/healthz")
		return ctx.Err()
	}
	cancel()
	if err := s.run(ctx); err != nil {
		t.Errorf("got error %v", err)
	}
	if requestErr == nil {
		t.Error("the API still accepts requests while the node leaves the cluster")
	}
}

func TestHandoverFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	n := &fakeNode{done: make(chan struct{}), shutdown: func(context.Context) error { return errors.New("no other node is ready") }}
	if err := newServer(n, nil).run(ctx); err == nil || !strings.Contains(err.Error(), "no other node is ready") {
		t.Errorf("got error %v", err)
	}
}

// TestHosts checks which names a node without tokens accepts.
func TestHosts(t *testing.T) {
	s := newServer(&fakeNode{done: make(chan struct{})}, nil)
	s.settings.ClusterAdvertise = "n1.example.com:8481"
	s.settings.Peers = []config.Peer{{ID: "n2.id", Addr: "n2.example.com:8481"}}
	if err := s.start(t.Context()); err != nil {
		t.Fatal(err)
	}
	defer s.closePorts()
	for host, want := range map[string]int{
		"n1.example.com:8480": 200, "N2.example.com": 200, "n2.id": 200, "n4.example.com:80": 200, "localhost": 200, "example.com": 403,
	} {
		r := httptest.NewRequest("GET", "/v1/cluster", nil)
		r.Host = host
		w := httptest.NewRecorder()
		if s.api.server.Handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("%s: status %d, want %d", host, w.Code, want)
		}
	}
}

// Export implements admin.Transfer.
func (*fakeNode) Export(context.Context, string) (admin.ExportResult, error) {
	return admin.ExportResult{}, onced.Problemf(onced.CodeUnavailable, "this node cannot export")
}
