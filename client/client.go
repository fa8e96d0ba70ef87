package client

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/wire"
)

// Defaults of Config.
const (
	DefaultNode             = "http://127.0.0.1:8480"
	DefaultTimeout          = 30 * time.Second
	DefaultTryTimeout       = 5 * time.Second
	DefaultMaxResponseBytes = 64 << 20
)

// Config configures a Client. With the zero value, the nodes and the token come from the environment.
type Config struct {
	// Nodes are the base URLs of the cluster's nodes, such as http://HOST:PORT. The Client prefers the
	// leader, so the list should contain all nodes. Until the Client knows the leader, it uses the first one.
	// If Nodes is nil, the Client uses the environment variable ONCED_NODES, a comma-separated list, or else
	// DefaultNode.
	Nodes []string
	// Token authenticates the client. UseToken can replace it. If Nodes is nil, the default is the environment
	// variable ONCED_TOKEN. A Client with its own Nodes ignores that variable, because the token may belong to
	// another cluster.
	Token string
	// ClusterID pins the Client to the cluster with this ID, which onced status shows. The Client then never uses another
	// one, not even after a restore. Without it, the Client starts with the cluster that most of Nodes belong to. If
	// Nodes is nil, the default is the environment variable ONCED_CLUSTER_ID.
	ClusterID string
	// RootCAs are the certificate authorities for https URLs. The default is the system's pool. If Nodes is nil and the
	// environment variable ONCED_CA names a PEM file, the default is that file. RootCAs cannot be combined with Transport.
	RootCAs *x509.CertPool
	// Tenant is the tenant of requests that do not name one. The default is the token's tenant.
	Tenant string

	// Timeout limits a call if its context has no deadline, not counting the wait that the call requests.
	Timeout time.Duration
	// TryTimeout is how long the Client waits for a node before it tries the next one. Calls that wait and
	// large bodies get more time. If the node does not respond to health checks either, the Client tries the
	// next one after 1.5 seconds.
	TryTimeout time.Duration
	// Rounds limits how often a call is sent to each node. 0 means no limit before the call's deadline.
	Rounds int
	// MaxResponseBytes limits the length of a node's response.
	MaxResponseBytes int64

	// Transport sends the requests. It must never send a request twice. It should not limit the connections to
	// a node, because a health check fails if it has to wait for one. If an http.Transport has such a limit, the
	// Client does not check the nodes. The default keeps connections open and does not use a proxy. The Client
	// combines calls only if Transport is nil or an *http.Transport, because another one can depend on each call.
	Transport http.RoundTripper
	Logger    *slog.Logger // nil = none

	// OnUnknown is the default for the option of Middleware, Once, and RegisterOperation.
	OnUnknown func(UnknownOutcome)
}

// withEnvironment fills in Nodes, Token, ClusterID, and RootCAs from the environment, unless Nodes is set. An empty variable
// counts as unset.
func (c Config) withEnvironment() (Config, error) {
	if c.Nodes != nil {
		return c, nil
	}
	var err error
	if c.Nodes, err = checkNodes(strings.Split(cmp.Or(os.Getenv("ONCED_NODES"), DefaultNode), ",")); err != nil {
		return c, fmt.Errorf("ONCED_NODES: %w", err)
	}
	if c.Token == "" {
		c.Token = strings.TrimSpace(os.Getenv("ONCED_TOKEN")) // A value from a file often ends with a newline.
		if err := checkToken(c.Token); err != nil {
			return c, fmt.Errorf("ONCED_TOKEN: %w", err)
		}
	}
	if c.ClusterID == "" {
		c.ClusterID = strings.TrimSpace(os.Getenv("ONCED_CLUSTER_ID"))
		if err := checkClusterID(c.ClusterID); err != nil {
			return c, fmt.Errorf("ONCED_CLUSTER_ID: %w", err)
		}
	}
	usesTLS := slices.ContainsFunc(c.Nodes, func(url string) bool { return strings.HasPrefix(strings.ToLower(url), "https:") })
	if file := os.Getenv("ONCED_CA"); file != "" && usesTLS && c.RootCAs == nil && c.Transport == nil {
		if c.RootCAs, err = certificate.Roots(file); err != nil {
			return c, fmt.Errorf("ONCED_CA: %w", err)
		}
	}
	return c, nil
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
		if err := onced.CheckTenant(c.Tenant); err != nil {
			return errors.New(onced.AsProblem(err).Detail)
		}
	}
	if c.RootCAs != nil && c.Transport != nil {
		return errors.New("RootCAs and Transport cannot be combined")
	}
	return cmp.Or(checkClusterID(c.ClusterID), checkToken(c.Token))
}

func checkClusterID(id string) error {
	if id != "" && !wire.IsClusterID(id) {
		return fmt.Errorf("the cluster ID %.80q is invalid; expected the 32 hexadecimal digits that onced status shows", id)
	}
	return nil
}

func checkToken(token string) error {
	for i := 0; i < len(token); i++ {
		if b := token[i]; b <= 0x20 || b > 0x7E {
			return fmt.Errorf("the token has byte 0x%02X at position %d; expected printable ASCII without spaces", b, i)
		}
	}
	return nil
}

// Client is a onced.Keeper that uses the HTTP API of a cluster. It sends its calls to the leader, because a
// follower has to forward writes. If the leader fails, it continues with the next node and searches for the
// new leader in the background. While calls wait for a node, it checks whether the node still responds.
//
// A Client repeats a call until its outcome is known, which is safe because a repeated call has the same owner
// or token. Resolve and Forget are only repeated if nothing was sent. A reserve fails at once if the cluster turns its key
// away (onced.Problem.Refused), or if all nodes have been down for eight seconds, and for as long as it would wait. A reserve
// that is nested in a protected operation keeps trying.
//
// A Client combines concurrent reserves, completes, releases, and renews into batches. A lone call is sent immediately.
// Each call keeps its own deadline, tenant, and result.
//
// A Client never mixes two clusters. It chooses one at its first call, and nodes of other clusters refuse its calls.
// It switches only if its cluster no longer responds, and only to one that was restored or recovered from it.
//
// A Client is safe for concurrent use. It does not send ReserveRequest.MaxKeys, because the nodes determine
// the quota. The records that it returns contain only the fields that the API returns for the call.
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
	background background   // the search for the leader and the checks
	resumers   background   // the pollers of named operations
	requests   running      // of the middleware
	tally      tally        // of the middleware
	patterns   sync.Map     // of the middleware; see watchPatterns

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
	cfg, err := cfg.withEnvironment()
	if err != nil {
		return nil, err
	}
	nodes, err := checkNodes(cfg.Nodes)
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
	c.tally.reporter = c
	c.cancelsCtx, c.stop = context.WithCancel(context.Background())
	c.background.ctx, c.background.stop = context.WithCancel(context.Background())
	c.resumers.ctx, c.resumers.stop = context.WithCancel(context.Background())
	return c, nil
}

// UseToken replaces the token. It returns an error and keeps the old one if the new one is invalid.
func (c *Client) UseToken(token string) error {
	if err := checkToken(token); err != nil {
		return err
	}
	c.token.Store(&token)
	return nil
}

// Close waits until the operations of Middleware and Once with this Client have ended, and the Client has canceled all
// reserves whose outcome is unknown, or until ctx ends. It reports the counts of the middleware, stops the lookups in
// the background, and closes idle connections. It does not wait for other calls that are in progress. It closes each
// named operation, as [Operation.Close] does.
//
// Call Close after http.Server.Shutdown, which does not wait for a handler whose HTTP/2 connection is closed.
func (c *Client) Close(ctx context.Context) error {
	c.resumers.close()
	err := c.requests.wait(ctx)
	c.tally.close(ctx)
	c.background.close()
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
			err = cmp.Or(err, fmt.Errorf("canceling reserves: %w", ctx.Err()))
		}
	}
	c.stop()
	<-done
	if transport, ok := c.transport.(*http.Transport); ok && c.Transport == nil {
		transport.CloseIdleConnections()
	}
	return err
}

// background runs functions that must end when the Client is closed.
type background struct {
	mu   sync.Mutex
	ctx  context.Context
	stop context.CancelFunc // ends ctx, and with it the functions
	done sync.WaitGroup
}

// run starts f in a new goroutine. It returns false if the Client is closed.
func (b *background) run(f func()) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx.Err() != nil {
		return false
	}
	b.done.Go(f)
	return true
}

// close ends the running functions and prevents new ones.
func (b *background) close() {
	b.mu.Lock()
	b.stop()
	b.mu.Unlock()
	b.done.Wait()
}
