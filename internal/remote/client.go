package remote

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

// Defaults of Config.
const (
	DefaultTimeout          = 30 * time.Second
	DefaultTryTimeout       = 5 * time.Second
	DefaultMaxResponseBytes = 64 << 20
)

// Config configures a Client. client.Config documents the fields with the same names, but nothing here comes
// from the environment.
type Config struct {
	Nodes            []string
	Token            string
	ClusterID        string
	RootCAs          *x509.CertPool
	Tenant           string
	Service          string // for wire.ServiceHeader; "" = none
	Timeout          time.Duration
	TryTimeout       time.Duration
	Rounds           int
	MaxResponseBytes int64
	Transport        http.RoundTripper
	Logger           *slog.Logger

	// IsNested reports whether a call comes from inside a protected operation. Such a call outlasts an outage. nil = none does.
	IsNested func(context.Context) bool
	// Unauthenticated is called whenever a node does not accept the token, even if another one does. It can be nil.
	Unauthenticated func(node string)
	// AwaitMemory is called before a large response is read, and release after it is decoded. It can be nil.
	AwaitMemory func(ctx context.Context, length int64) (release func(), err error)
}

func (c Config) withDefaults() Config {
	if c.Timeout == 0 {
		c.Timeout = DefaultTimeout
	}
	if c.TryTimeout == 0 {
		c.TryTimeout = DefaultTryTimeout
	}
	if c.MaxResponseBytes == 0 {
		c.MaxResponseBytes = DefaultMaxResponseBytes
	}
	if c.IsNested == nil {
		c.IsNested = func(context.Context) bool { return false }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func (c Config) check() error {
	if c.Timeout < 0 || c.TryTimeout < 0 || c.Rounds < 0 || c.MaxResponseBytes < 0 {
		return errors.New("a timeout or limit is negative")
	}
	if c.Tenant != "" {
		if err := onced.CheckFullTenant(c.Tenant); err != nil {
			return errors.New(onced.AsProblem(err).Detail)
		}
	}
	if c.RootCAs != nil && c.Transport != nil {
		return errors.New("RootCAs and Transport cannot be combined")
	}
	return cmp.Or(CheckClusterID(c.ClusterID), CheckToken(c.Token))
}

func CheckClusterID(id string) error {
	if id != "" && !wire.IsClusterID(id) {
		return fmt.Errorf("the cluster ID %.80q is invalid; expected the 32 hexadecimal digits that onced status shows", id)
	}
	return nil
}

func CheckToken(token string) error {
	for i := 0; i < len(token); i++ {
		if b := token[i]; b <= 0x20 || b > 0x7E {
			return fmt.Errorf("the token has byte 0x%02X at position %d; expected printable ASCII without spaces", b, i)
		}
	}
	return nil
}

// Client calls the HTTP API of a cluster. It is safe for concurrent use. client.Client describes its rules for users.
type Client struct {
	Config
	nodes     []string
	transport http.RoundTripper
	traceable bool // the transport reports when it gets a connection
	token     atomic.Pointer[string]
	binding   *binding
	lanes     map[string]*nodeLanes // by node

	current     atomic.Int64   // the index of the node that gets the next call
	respondedAt []atomic.Int64 // when each node last decided a call, in Unix nanoseconds
	loggedAt    atomic.Int64   // when a failover was last logged, in Unix nanoseconds
	search      leaderSearch
	watches     sync.Map // a *nodeWatch by the index of its node

	checks     []*nodeCheck // one for each node; nil = the nodes are not checked
	background *Background  // the search for the leader and the checks

	mu         sync.Mutex
	closed     bool
	cancels    int           // the cancels that are running in the background
	done       chan struct{} // closed when closed is true and cancels is 0
	cancelsCtx context.Context
	stop       context.CancelFunc // ends cancelsCtx
}

var _ onced.Keeper = (*Client)(nil)

// New returns a Client. It does not connect to the cluster yet.
func New(cfg Config) (*Client, error) {
	nodes, err := CheckNodes(cfg.Nodes)
	if err != nil {
		return nil, err
	}
	if err := cfg.check(); err != nil {
		return nil, err
	}
	c := &Client{Config: cfg.withDefaults(), nodes: nodes, transport: cfg.Transport, binding: newBinding(cfg.ClusterID)}
	if c.transport == nil {
		c.transport = NewTransport(cfg.RootCAs)
	}
	transport, ok := c.transport.(*http.Transport)
	c.traceable = ok
	// A check is useless if there is no other node. It is misleading if it has to wait for a connection.
	if len(nodes) > 1 && (!ok || transport.MaxConnsPerHost == 0) {
		for _, node := range nodes {
			c.checks = append(c.checks, &nodeCheck{client: c, node: node})
		}
	}
	c.lanes = newLanes(c)
	c.respondedAt = make([]atomic.Int64, len(nodes))
	c.token.Store(&cfg.Token)
	c.cancelsCtx, c.stop = context.WithCancel(context.Background())
	c.background = NewBackground()
	return c, nil
}

// NodeURLs returns the base URLs of the nodes. The caller must not change the slice.
func (c *Client) NodeURLs() []string { return c.nodes }

// UseToken replaces the token. It returns an error and keeps the old one if the new one is invalid.
func (c *Client) UseToken(token string) error {
	if err := CheckToken(token); err != nil {
		return err
	}
	c.token.Store(&token)
	return nil
}

// Close waits until the Client has canceled all reserves whose outcome is unknown, or until ctx ends. It stops the work in the
// background, and closes idle connections. It does not wait for other calls that are in progress.
func (c *Client) Close(ctx context.Context) error {
	var err error
	c.background.Close()
	c.mu.Lock()
	if !c.closed {
		c.closed, c.done = true, make(chan struct{})
		if c.cancels == 0 {
			close(c.done)
		}
	}
	done, pending := c.done, c.cancels > 0
	c.mu.Unlock()
	if pending {
		select {
		case <-done:
		case <-ctx.Done():
			err = fmt.Errorf("canceling reserves: %w", ctx.Err())
		}
	}
	c.stop()
	<-done
	if transport, ok := c.transport.(*http.Transport); ok && c.Transport == nil {
		transport.CloseIdleConnections()
	}
	return err
}

// Background runs functions that must end when the Client is closed.
type Background struct {
	mu   sync.Mutex
	ctx  context.Context
	stop context.CancelFunc // ends ctx, and with it the functions
	done sync.WaitGroup
}

// NewBackground returns a Background that runs functions until it is closed.
func NewBackground() *Background {
	ctx, stop := context.WithCancel(context.Background())
	return &Background{ctx: ctx, stop: stop}
}

// Context returns a context that ends when b is closed.
func (b *Background) Context() context.Context { return b.ctx }

// Run starts f in a new goroutine. It returns false if the Client is closed.
func (b *Background) Run(f func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx.Err() != nil {
		return false
	}
	b.done.Go(f)
	return true
}

// Close ends the running functions and prevents new ones.
func (b *Background) Close() {
	b.mu.Lock()
	b.stop()
	b.mu.Unlock()
	b.done.Wait()
}
