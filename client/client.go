package client

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/reports"
)

// Defaults of Config.
const (
	DefaultNode             = "http://127.0.0.1:8480"
	DefaultTimeout          = remote.DefaultTimeout          // 30 seconds
	DefaultTryTimeout       = remote.DefaultTryTimeout       // 5 seconds
	DefaultMaxResponseBytes = remote.DefaultMaxResponseBytes // 64 MiB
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
	if c.Nodes, err = remote.CheckNodes(strings.Split(cmp.Or(os.Getenv("ONCED_NODES"), DefaultNode), ",")); err != nil {
		return c, fmt.Errorf("ONCED_NODES: %w", err)
	}
	if c.Token == "" {
		c.Token = strings.TrimSpace(os.Getenv("ONCED_TOKEN")) // A value from a file often ends with a newline.
		if err := remote.CheckToken(c.Token); err != nil {
			return c, fmt.Errorf("ONCED_TOKEN: %w", err)
		}
	}
	if c.ClusterID == "" {
		c.ClusterID = strings.TrimSpace(os.Getenv("ONCED_CLUSTER_ID"))
		if err := remote.CheckClusterID(c.ClusterID); err != nil {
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
	reporter // for the middleware, also if a keeper embeds the Client

	cluster   *remote.Client
	onUnknown func(UnknownOutcome)
	lookups   *remote.Background // the pollers of lookups
	resumers  *remote.Background // the pollers of named operations
	requests  running            // of the middleware
	tally     tally              // of the middleware
	patterns  sync.Map           // of the middleware; see watchPatterns
}

type reporter = reports.Reporter

var (
	_ onced.Keeper  = (*Client)(nil)
	_ onced.Lookups = (*Client)(nil)
	_ onced.Guards  = (*Client)(nil)
	_ onced.Eraser  = (*Client)(nil)
)

// New returns a Client. It does not connect to the cluster yet.
func New(cfg Config) (*Client, error) {
	cfg, err := cfg.withEnvironment()
	if err != nil {
		return nil, err
	}
	cluster, err := remote.New(remote.Config{
		Nodes:            cfg.Nodes,
		Token:            cfg.Token,
		ClusterID:        cfg.ClusterID,
		RootCAs:          cfg.RootCAs,
		Tenant:           cfg.Tenant,
		Timeout:          cfg.Timeout,
		TryTimeout:       cfg.TryTimeout,
		Rounds:           cfg.Rounds,
		MaxResponseBytes: cfg.MaxResponseBytes,
		Transport:        cfg.Transport,
		Logger:           cfg.Logger,
		IsNested:         isNested,
	})
	if err != nil {
		return nil, err
	}
	return &Client{
		reporter:  cluster,
		cluster:   cluster,
		onUnknown: cfg.OnUnknown,
		lookups:   remote.NewBackground(),
		resumers:  remote.NewBackground(),
		tally:     tally{reporter: cluster},
	}, nil
}

// Close waits until the operations of Middleware and Once with this Client have ended, and the Client has canceled all
// reserves whose outcome is unknown, or until ctx ends. It reports the counts of the middleware, stops the lookups in
// the background, and closes idle connections. It does not wait for other calls that are in progress. It closes each
// named operation, as [Operation.Close] does.
//
// Call Close after http.Server.Shutdown, which does not wait for a handler whose HTTP/2 connection is closed.
func (c *Client) Close(ctx context.Context) error {
	c.resumers.Close()
	waitErr := c.requests.wait(ctx)
	c.tally.close(ctx)
	c.lookups.Close()
	closeErr := c.cluster.Close(ctx)
	return cmp.Or(waitErr, closeErr)
}

// UseToken replaces the token. It returns an error and keeps the old one if the new one is invalid.
func (c *Client) UseToken(token string) error { return c.cluster.UseToken(token) }

// ClusterID returns the ID of the cluster that the Client uses, or "" if it has not chosen one yet.
func (c *Client) ClusterID() string {
	return c.cluster.ClusterID()
}

// Ready returns nil if a node of the Client's cluster is ready and accepts the Client's token. With allTenants, the token must also
// allow calls for any tenant. The problem is CodeUnauthenticated or CodeForbidden if a node rejects the
// token, else CodeUnavailable.
func (c *Client) Ready(ctx context.Context, allTenants bool) error {
	return c.cluster.Ready(ctx, allTenants)
}

// Reserve implements onced.Keeper. If the call fails and the Client generated the owner, the Client cancels
// the owner in the background, so that no reservation remains. The call also fails if the lease may have
// expired before the Client received the reservation, because the operation must not start then (spec §3.3).
func (c *Client) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	return c.cluster.Reserve(ctx, r)
}

// Complete implements onced.Keeper.
func (c *Client) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	return c.cluster.Complete(ctx, r)
}

// Release implements onced.Keeper.
func (c *Client) Release(ctx context.Context, r onced.ReleaseRequest) error {
	return c.cluster.Release(ctx, r)
}

// Renew implements onced.Keeper.
func (c *Client) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	return c.cluster.Renew(ctx, r)
}

// Resolve implements onced.Keeper.
func (c *Client) Resolve(ctx context.Context, r onced.ResolveRequest) (onced.Record, error) {
	return c.cluster.Resolve(ctx, r)
}

// Forget implements onced.Keeper.
func (c *Client) Forget(ctx context.Context, r onced.ForgetRequest) error {
	return c.cluster.Forget(ctx, r)
}

// Get implements onced.Keeper.
func (c *Client) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	return c.cluster.Get(ctx, r)
}

// List implements onced.Keeper.
func (c *Client) List(ctx context.Context, r onced.ListRequest) (onced.ListResult, error) {
	return c.cluster.List(ctx, r)
}

// Questions implements onced.Lookups. The Client's token determines whose records are searched.
func (c *Client) Questions(ctx context.Context, r onced.QuestionsRequest) (onced.QuestionsResult, error) {
	return c.cluster.Questions(ctx, r)
}

// Answer implements onced.Lookups.
func (c *Client) Answer(ctx context.Context, r onced.AnswerRequest) (onced.Record, error) {
	return c.cluster.Answer(ctx, r)
}

// Allow implements onced.Guards. It needs the role operator.
func (c *Client) Allow(ctx context.Context, r onced.AllowRequest) (onced.Record, error) {
	return c.cluster.Allow(ctx, r)
}

// Erase implements onced.Eraser. It needs the role operator.
func (c *Client) Erase(ctx context.Context, r onced.EraseRequest) (onced.EraseResult, error) {
	return c.cluster.Erase(ctx, r)
}

// AwaitPurge implements onced.Eraser, but returns after two seconds even if nodes are still working. It needs the role
// operator.
func (c *Client) AwaitPurge(ctx context.Context) (onced.PurgeStatus, error) {
	return c.cluster.AwaitPurge(ctx)
}

// running counts the protected requests that use a Client or an Operation, so that Close can wait for them.
type running struct {
	mu    sync.Mutex
	count int
	idle  chan struct{} // closed when count returns to 0; nil before the first request
}

// add changes the count by 1 or -1. It does nothing if r is nil.
func (r *running) add(n int) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count == 0 {
		r.idle = make(chan struct{})
	}
	if r.count += n; r.count == 0 {
		close(r.idle)
	}
}

// wait waits until no request is running, or until ctx ends.
func (r *running) wait(ctx context.Context) error {
	r.mu.Lock()
	count, idle := r.count, r.idle
	r.mu.Unlock()
	if count == 0 {
		return nil
	}
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting for protected requests: %w", ctx.Err())
	}
}
