package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	headerCluster = "Onced-Cluster" // the caller's cluster ID, or "" if it belongs to no cluster yet
	bodyTimeout   = 30 * time.Second
	muxCloseWait  = 5 * time.Second
)

// ErrAborted means that a handler panicked. The connection is then closed without a response,
// because the outcome of the call is unknown.
var ErrAborted = errors.New("the handler panicked")

// Mux routes calls to their handlers. It refuses callers from other clusters.
type Mux struct {
	serverID  string
	logger    *slog.Logger
	clusterID atomic.Pointer[string]

	mu       sync.RWMutex
	handlers map[string]muxEntry // by path; guarded by mu
	closed   bool                // guarded by mu
	running  sync.WaitGroup      // the running handlers
}

type muxEntry struct {
	handler Handler
	any     bool // also accepts callers from other clusters
}

// NewMux returns a Mux without handlers for the node with serverID.
func NewMux(serverID string, logger *slog.Logger) *Mux {
	m := &Mux{serverID: serverID, logger: logger, handlers: make(map[string]muxEntry)}
	m.SetClusterID("")
	return m
}

// SetClusterID sets the cluster that this node belongs to.
func (m *Mux) SetClusterID(id string) { m.clusterID.Store(&id) }

// ClusterID returns the cluster that this node belongs to, or "".
func (m *Mux) ClusterID() string { return *m.clusterID.Load() }

// Handle registers the handler for calls from nodes of the same cluster.
func (m *Mux) Handle(path string, h Handler) { m.add(path, muxEntry{handler: h}) }

// HandleAny registers the handler for calls from any node.
func (m *Mux) HandleAny(path string, h Handler) { m.add(path, muxEntry{handler: h, any: true}) }

func (m *Mux) add(path string, e muxEntry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.handlers[path] = e
}

// Close refuses new calls and waits up to 5 seconds for the running handlers. It reports whether
// they have returned.
func (m *Mux) Close() bool {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	done := make(chan struct{})
	go func() {
		m.running.Wait()
		close(done)
	}()
	timer := time.NewTimer(muxCloseWait)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}

// Serve calls the handler for path on behalf of a node of the cluster callerCluster, which is "" if
// the node does not belong to one yet. Its errors are *StatusError and ErrAborted.
func (m *Mux) Serve(ctx context.Context, callerCluster, path string, request []byte) (response []byte, err error) {
	m.mu.RLock()
	e, ok := m.handlers[path]
	closed := m.closed
	if ok && !closed {
		m.running.Add(1) // with the lock, so that Close waits for it
	}
	m.mu.RUnlock()
	switch {
	case closed:
		return nil, &StatusError{http.StatusServiceUnavailable, "node " + m.serverID + " is shutting down"}
	case !ok:
		return nil, &StatusError{http.StatusNotFound, "node " + m.serverID + " does not know the call " + path}
	}
	defer m.running.Done()
	if own := m.ClusterID(); !e.any && own == "" {
		return nil, &StatusError{http.StatusServiceUnavailable, "node " + m.serverID + " is still starting"}
	} else if !e.any && own != callerCluster {
		text := fmt.Sprintf("node %s belongs to cluster %s, but the caller to %q", m.serverID, own, callerCluster)
		return nil, &StatusError{http.StatusMisdirectedRequest, text}
	}
	defer func() {
		if cause := recover(); cause != nil {
			m.logger.Error("the handler of a call from another node panicked",
				"path", path, "panic", cause, "stack", string(debug.Stack()))
			response, err = nil, ErrAborted
		}
	}()
	response, err = e.handler(ctx, request)
	var status *StatusError
	if err != nil && !errors.As(err, &status) {
		status = &StatusError{http.StatusServiceUnavailable, err.Error()}
	}
	if status != nil {
		return nil, status
	}
	return response, nil
}

// ServeHTTP implements http.Handler. It reads the whole request before it calls the handler.
func (m *Mux) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(bodyTimeout))
	request, err := readBody(r.Body, r.ContentLength)
	_ = control.SetReadDeadline(time.Time{})
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	response, err := m.Serve(r.Context(), r.Header.Get(headerCluster), r.URL.Path, request)
	var status *StatusError
	switch {
	case errors.As(err, &status):
		w.WriteHeader(status.Code)
		_, _ = io.WriteString(w, status.Text)
	case err != nil:
		panic(http.ErrAbortHandler) // closes the connection
	default:
		// With the length, the caller can read a large response into a single buffer.
		w.Header()["Content-Length"] = []string{strconv.Itoa(len(response))}
		w.Header()["Content-Type"] = nil
		_, _ = w.Write(response) // if this fails, the caller notices
	}
}

// readBody reads a body of up to MaxBody bytes. The size is -1 if it is unknown.
func readBody(r io.Reader, size int64) ([]byte, error) {
	switch {
	case size == 0:
		return nil, nil
	case size > MaxBody:
		return nil, fmt.Errorf("the body is %d bytes long; the limit is %d", size, MaxBody)
	case size > 0:
		body := make([]byte, size)
		if _, err := io.ReadFull(r, body); err != nil {
			return nil, fmt.Errorf("reading a body of %d bytes: %w", size, err)
		}
		return body, nil
	}
	body, err := io.ReadAll(io.LimitReader(r, MaxBody+1))
	if err != nil {
		return nil, fmt.Errorf("reading a body: %w", err)
	}
	if len(body) > MaxBody {
		return nil, fmt.Errorf("the body has more than %d bytes", MaxBody)
	}
	return body, nil
}
