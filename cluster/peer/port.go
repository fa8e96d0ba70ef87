package peer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/disk"
)

// Port is the cluster port of a node. It implements [Link] over TCP.
type Port struct {
	cfg        Config
	addr       string // as advertised to other nodes
	mux        *Mux
	listener   net.Listener
	calls      *connListener // the connections for calls
	server     *http.Server
	client     *http.Transport
	anyClient  *http.Transport // for CallAny
	handshakes *handshakes
	logLimiter logLimiter

	ctx     context.Context // ends when the port is closed
	cancel  context.CancelFunc
	running sync.WaitGroup // the port's own goroutines

	members atomic.Pointer[map[string]string]        // names by address, see SetMembers
	moved   atomic.Pointer[map[raft.ServerID]string] // see SetMoved

	reloading sync.Mutex // held during a reload

	mu        sync.Mutex
	closed    bool               // guarded by mu
	claim     Claim              // guarded by mu
	suspended bool               // see SuspendRaft; guarded by mu
	conns     map[*conn]struct{} // the open connections after their handshake; guarded by mu
	raft      *raftTransport     // the current transport, or nil; guarded by mu
}

// Listen opens the cluster port.
func Listen(cfg Config) (*Port, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	ln, err := cfg.sockets.Listen(context.Background(), "tcp", cfg.Addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("cluster address %s is in use by another process: %w", cfg.Addr, err)
	}
	if err != nil {
		return nil, fmt.Errorf("opening cluster address %s: %w", cfg.Addr, disk.Explain(err))
	}
	p := &Port{
		cfg: cfg, addr: cfg.Advertise, mux: NewMux(cfg.ServerID, cfg.Logger), listener: ln, calls: newConnListener(ln.Addr()),
		handshakes: newHandshakes(), conns: make(map[*conn]struct{}),
	}
	if host, port, _ := splitAddr(cfg.Advertise); port == 0 {
		p.addr = net.JoinHostPort(host, strconv.Itoa(ln.Addr().(*net.TCPAddr).Port))
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.SetMembers(nil)
	p.SetMoved(nil)
	p.server, p.client, p.anyClient = newServer(p), newClient(p, p.expectedAt), newClient(p, func(string) string { return "" })
	p.running.Go(p.accept)
	p.running.Go(func() { _ = p.server.Serve(p.calls) })
	return p, nil
}

// Addr implements [Link].
func (p *Port) Addr() string { return p.addr }

// Handle implements [Link].
func (p *Port) Handle(path string, h Handler) { p.mux.Handle(path, h) }

// HandleAny implements [Link].
func (p *Port) HandleAny(path string, h Handler) { p.mux.HandleAny(path, h) }

// SetClusterID implements [Link].
func (p *Port) SetClusterID(id string) { p.mux.SetClusterID(id) }

// SetMembers implements [Link].
func (p *Port) SetMembers(nameByAddr map[string]string) {
	m := maps.Clone(nameByAddr)
	p.members.Store(&m)
}

// Close implements [Link].
func (p *Port) Close() error {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil
	}
	p.closed = true
	t := p.raft
	p.mu.Unlock()

	p.cancel()
	err := p.listener.Close()
	if t != nil {
		_ = t.Close()
	}
	_ = p.server.Close()
	p.closeConns(func(*conn) bool { return true })
	p.client.CloseIdleConnections()
	p.anyClient.CloseIdleConnections()
	if !p.mux.Close() {
		p.cfg.Logger.Warn("a call from another node is still running after the cluster port was closed")
	}
	p.running.Wait()
	return err
}

// track registers a connection for Close. It returns false if the port is closed to it.
func (p *Port) track(c *conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || c.raft && p.suspended || !p.cfg.TLS.trusts(c) { // A reload can overtake a handshake.
		return false
	}
	p.conns[c] = struct{}{}
	return true
}

func (p *Port) forget(c *conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.conns, c)
}

// closeConns closes the connections for which match returns true.
func (p *Port) closeConns(match func(*conn) bool) {
	p.mu.Lock()
	var matching []*conn
	for c := range p.conns {
		if match(c) {
			matching = append(matching, c)
		}
	}
	p.mu.Unlock()
	for _, c := range matching {
		c.Close()
	}
}
