package redisapi

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/redistable"
)

const (
	maxConnections   = 10_000
	readTimeout      = 30 * time.Second // for the rest of a command, and for authentication
	writeTimeout     = 30 * time.Second // for a client to accept its replies
	abandonedTimeout = 10 * time.Second // for the writes of a client that is gone
	lingerTime       = 500 * time.Millisecond

	defaultMaxValueBytes = 1 << 20
)

// DefaultUser is the user of a client that sends only a password.
const DefaultUser = "default"

// Config configures NewServer.
type Config struct {
	Values redistable.Values
	// Authenticate returns the tenant of a client. Clients without AUTH are the tenant DefaultUser.
	Authenticate func(user, password string) (tenant string, err error)
	// Identify replaces Authenticate if it is set. Its problem CodeUnavailable is temporary. With an error, the Caller can have
	// a Name for the audit log.
	Identify func(ctx context.Context, user, password string) (Caller, error)
	// Admit returns an error if a tenant may not start another operation now. nil = no limit.
	Admit         func(tenant string) error
	AuthRequired  bool         // clients must authenticate before other commands
	TLS           *tls.Config  // nil = no encryption
	MaxKeys       int64        // the quota of each tenant; 0 = no limit
	MaxValueBytes int          // the largest value; defaults to 1 MiB
	Memory        *intake.Node // nil = no limit
	InFlight      InFlight
	MoreInFlight  []InFlight       // for further applications; the first one that matches a value applies
	Logger        *slog.Logger     // nil = none
	Metrics       *metrics.Metrics // nil = none
}

// InFlight describes the value that an application stores while an operation is in progress. It has a Value, a
// Prefix, or a Field and a Value. The zero value means that the application has no such value.
type InFlight struct {
	Value  string        // the whole value, or that of Field
	Lease  time.Duration // how long an operation can take; later, its outcome is unknown
	Prefix string        // the beginning of the value
	Field  string        // the value is a JSON object, and has Value in this member
}

// Server serves the Redis protocol.
type Server struct {
	Config
	maxBatchReads int             // the number of values that one request can read, whatever their size
	ctx           context.Context // ends when Shutdown stops waiting
	cancel        context.CancelFunc
	paused        intake.PauseDetector
	audit         *logs.Audit
	refusals      refusals
	markers       redistable.MarkerList
	scripts       scripts
	ids           atomic.Int64 // the number of connections so far
	credentials   atomic.Int64 // counts the calls of CredentialsChanged

	mu       sync.Mutex
	stopping bool
	listener net.Listener
	conns    map[*conn]struct{}
	running  sync.WaitGroup // the connections
}

// NewServer returns a server that does not listen yet.
func NewServer(c Config) *Server {
	c.MaxValueBytes = cmp.Or(c.MaxValueBytes, defaultMaxValueBytes)
	c.Memory = cmp.Or(c.Memory, new(intake.Node))
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{Config: c, conns: map[*conn]struct{}{}, maxBatchReads: max(1, redistable.MaxReadBytes/c.MaxValueBytes)}
	s.audit = logs.NewAudit(c.Logger)
	if s.Identify == nil {
		s.Identify = func(_ context.Context, user, password string) (Caller, error) {
			tenant, err := s.Authenticate(user, password)
			return Caller{Tenant: tenant}, err
		}
	}
	for _, f := range append([]InFlight{c.InFlight}, c.MoreInFlight...) {
		if f != (InFlight{}) {
			s.markers = append(s.markers, redistable.MarkerPattern(f))
		}
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.paused = intake.DetectPauses(s.ctx)
	return s
}

// Serve accepts connections until Shutdown, when it returns nil, or until the listener fails.
func (s *Server) Serve(l net.Listener) error {
	if s.TLS != nil {
		l = tls.NewListener(l, s.TLS)
	}
	s.mu.Lock()
	s.listener = l
	if s.stopping {
		l.Close()
	}
	s.mu.Unlock()
	for {
		accepted, err := l.Accept()
		switch {
		case err == nil:
			s.start(accepted)
		case s.isStopping():
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		default: // Usually, the process has no file descriptors left.
			s.Logger.Error("accepting a Redis client", "error", err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func (s *Server) isStopping() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stopping
}

// start serves a connection on a new goroutine.
func (s *Server) start(accepted net.Conn) {
	c := newConn(s, accepted)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping {
		accepted.Close()
		return
	}
	if len(s.conns) >= maxConnections {
		c.out.error("ERR max number of clients reached")
		c.err = errors.New("too many clients")
		c.SetReadDeadline(time.Now().Add(writeTimeout)) // for the TLS handshake
	}
	s.conns[c] = struct{}{}
	s.running.Go(func() {
		c.serve()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.conns, c)
	})
}

// CredentialsChanged makes every client authenticate again with the credentials that it has sent. Call it after the
// credentials that Authenticate accepts have changed.
func (s *Server) CredentialsChanged() { s.credentials.Add(1) }

// Shutdown finishes the commands that have arrived and then closes the connections. If the context ends first, it closes
// them without replies and returns the error of the context.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.stopping = true
	if s.listener != nil {
		s.listener.Close()
	}
	for c := range s.conns {
		c.interrupt()
	}
	s.mu.Unlock()

	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	defer s.cancel()
	defer s.audit.Flush()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	s.cancel()
	s.mu.Lock()
	for c := range s.conns {
		c.Close()
	}
	s.mu.Unlock()
	<-done
	return ctx.Err()
}
