package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/authorize"
	"github.com/onced/onced/gateway/internal/blob"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/internal/usertext"
)

// The configuration is defined in package routes.
type (
	// Config is the gateway block of the configuration file.
	Config = routes.Config
	// Route is a route in a Config.
	Route = routes.Route
	// Guard is a guard of a Route.
	Guard = routes.Guard
	// Pays is the option pays of a Route.
	Pays = routes.Pays
	// Duration is a duration in a Config, such as "30s".
	Duration = routes.Duration
)

// Deps are the dependencies of a Gateway. Only Keeper is required.
type Deps struct {
	Keeper onced.Keeper
	Logger *slog.Logger // nil means slog.Default()
	// Secret is the cluster's secret, which is the same on all nodes. It is the key for fingerprints and
	// accounts.
	Secret []byte
	// VerbatimSecret is what earlier releases took for Secret, such as its file with a byte order mark, or nil. The gateway
	// uses it if the live keys were written with it.
	VerbatimSecret []byte
	// SecretIsDefault means that the operator did not choose Secret for the gateway. If the live keys were written
	// without a secret, the gateway then uses none.
	SecretIsDefault bool
	// Routes checks that the settings of routes hide no live keys, and reports gaps. nil means Keeper if that is a
	// RouteTable, and otherwise no checks.
	Routes routelist.RouteTable
	// InNode means that the gateway runs inside a node. All such gateways protect the same service, unless they name it.
	InNode bool
	// Memory is the usable memory of the process in bytes. 0 means that only max_body_memory limits the gateway.
	Memory int64
	// RequestTimeout limits how long a reserve takes, and how long a client waits until its response is
	// recorded. 0 means DefaultRequestTimeout.
	RequestTimeout time.Duration
	// Internal accesses the same table as Keeper, but without the tenants' limits. It stores the gateway's
	// internal records. nil means Keeper.
	Internal onced.Keeper
	// Lookups lets the gateway look up orders in the background. nil means that it does not.
	Lookups onced.Lookups
	// MaxAsync limits the running operations whose clients received 202. 0 means DefaultMaxAsync.
	MaxAsync int
	// Dial connects to the upstream. nil means TCP.
	Dial upstream.DialFunc
	// Observe is called for each request when its result is known. It must not block.
	Observe func(Event)
	Meter   Meter
	// Report is called with a lasting problem that needs an operator. An empty text clears the problem. It must not block.
	// nil means that problems are only logged.
	Report func(kind admin.FindingKind, text string)
	// Tracer traces protected requests. nil means none.
	Tracer tracehook.Tracer
	// Console is the URL of the web console, such as http://127.0.0.1:8480/ui/. Warnings in the log link to it. "" means
	// no links.
	Console string
}

// Defaults of Deps.
const (
	DefaultRequestTimeout = 10 * time.Second
	DefaultMaxAsync       = 1000
)

const (
	maxRequestHead = 64 << 10          // bytes
	idleTimeout    = 620 * time.Second // longer than the fixed 600 seconds of Google Cloud's load balancer
	// maxFrame is the size of the largest HTTP/2 frame from a client. A handler receives nothing of a frame before its end,
	// so a larger one would look like a pause on a slow link.
	maxFrame = 16 << 10
)

// Gateway is an http.Handler that protects an upstream. It is safe for concurrent use.
type Gateway struct {
	Deps
	budgets
	upstream *upstream.Client
	detector detector
	gated    gatedKeeper // for the reserves of operations
	observer observer
	counts   counts
	sweeping sync.Once // starts the deletion of old blobs

	config          atomic.Pointer[activeConfig]
	running         runningOperations
	resolver        *lookup.Resolver
	claims          claims
	logLimit        logLimit
	authorizeHealth authorizeHealth
	async           chan struct{} // one element for each running asynchronous operation
	decoding        chan struct{} // has an element while earlierFingerprints decodes a body

	cookieChanges atomic.Bool // the response to a protected request has replaced the account's cookie (accountchanges.go)
	cookieRotates atomic.Bool // the response to an unprotected request has done so

	// closing ends when a shutdown begins. Requests then stop waiting for other requests.
	closing context.Context
	close   context.CancelFunc
	// background is the context of work that continues after its request. It ends when a shutdown gives up.
	background context.Context
	giveUp     context.CancelFunc
}

// activeConfig is a configuration and its state. It is immutable, except for warned. Each request uses the one with which it started.
type activeConfig struct {
	*routes.Settings
	source   Config // as written
	secret   []byte
	claimed  []claimedRoute            // the protected routes; none without Deps.Routes
	digests  map[*routes.Policy]string // of those
	used     map[string]bool           // the same digests
	blobs    *blob.Client              // nil if large responses are not stored
	proxy    *httputil.ReverseProxy    // for requests that are not protected
	warned   sync.Map                  // the routes for which noteUnprotected has warned
	limiters map[string]*routeLimits   // limit concurrent requests, by the route's match

	authorizer *authorize.Client // A reload empties its cache.

	refusedReload atomic.Pointer[refusedRoutes] // set when a reload of this configuration is refused
}

// New returns a Gateway. It returns the errors of Reload, and an error if there is no Keeper.
func New(c Config, d Deps) (*Gateway, error) {
	if d.Keeper == nil {
		return nil, errors.New("gateway: Deps.Keeper is required")
	}
	if d.Internal == nil {
		d.Internal = d.Keeper
	}
	if d.Routes == nil {
		d.Routes, _ = d.Keeper.(routelist.RouteTable)
	}
	if d.Observe == nil {
		d.Observe = func(Event) {}
	}
	if d.Tracer != nil {
		d.Observe = endTraces(d.Observe)
	}
	if d.Meter == nil {
		d.Meter = noMeter{}
	}
	d.Logger = cmp.Or(d.Logger, slog.Default())
	d.RequestTimeout = cmp.Or(d.RequestTimeout, DefaultRequestTimeout)
	g := &Gateway{Deps: d, upstream: upstream.NewClient(d.Dial), async: make(chan struct{}, cmp.Or(d.MaxAsync, DefaultMaxAsync))}
	g.bodies.Meter, g.arrived.Meter = d.Meter.BodyBytes, d.Meter.BodyBytes
	g.decoding = make(chan struct{}, 1)
	g.closing, g.close = context.WithCancel(context.Background())
	g.background, g.giveUp = context.WithCancel(context.Background())
	g.claims.turn, g.claims.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	g.claims.refused.Store(new(map[string]bool))
	g.claims.reading = routes.SecretSearch{File: usertext.Secret{Value: d.Secret, Verbatim: d.VerbatimSecret}, Records: d.Internal}
	cfg, err := g.compile(c, g.claims.reading.File.Earlier())
	if err != nil {
		return nil, err
	}
	if g.Routes != nil {
		g.Keeper = claimingKeeper{g.Keeper, g}
	}
	g.gated.Keeper = g.Keeper
	g.gated.gate.Floor, g.gated.gate.Log = gateFloor, g.Logger
	g.resolver = g.newResolver()
	g.activate(cfg)
	if g.Routes != nil {
		<-g.claims.wake
		go g.keepClaiming()
	}
	g.Logger.Info("gateway: a response with status 408 or 5xx leaves the outcome unknown by default, unless it has an Onced-Outcome header")
	return g, nil
}

// Config returns the configuration in use. The caller must not modify it.
func (g *Gateway) Config() *Config { return &g.config.Load().source }

// shortTimeout is the timeout below which a queue easily outlasts the default of lookup_after.
const shortTimeout = 10 * time.Second

// warn logs settings that are allowed but can surprise an operator.
func (g *Gateway) warn(cfg *activeConfig) {
	c, s := cfg.source, cfg.Settings
	if s.Account.Single() && len(s.Authorization.Endpoints) == 0 {
		g.Logger.Warn("gateway: account is single: all callers share one set of keys, and the upstream does not authorize replays")
	} else if s.Account.Single() {
		g.Logger.Warn("gateway: account is single: all callers that the service accepts share one set of keys")
	}
	if routelist.TenantUsesSecret(c.Tenant) {
		g.Logger.Warn("gateway: account is " + c.Tenant + ": a refreshed credential is a different account, which does not see the old keys")
	}
	if len(cfg.secret) == 0 {
		g.Logger.Warn("gateway: gateway_secret_file is not set: anyone who can read the table can guess short request bodies from their fingerprints; set it before you go to production")
	}
	for _, hint := range s.Hints() {
		g.Logger.Warn("gateway: " + hint)
	}
	for i, r := range c.Routes {
		switch {
		case r.ProbeAfter == "" && s.Policies[i].Timeout < shortTimeout && (s.Policies[i].CanProbe() || r.Pays != nil):
			g.Logger.Warn("gateway: lookup_after is as short as the timeout: set it to how long a request can wait and run in "+
				"your service under overload, or a retry can run twice", "route", r.Match)
		case s.Policies[i].CanProbe():
		case r.ProbeAfter != "" && r.Pays == nil && s.Policies[i].OnLapse == onced.Retry:
			g.Logger.Warn("gateway: lookup_after has no effect with on_unknown: retry", "route", r.Match)
		}
	}
}

// Hints returns suggestions for the configuration.
func (g *Gateway) Hints() []string { return g.config.Load().Hints() }

// Certificate returns the certificate of the gateway's listener, or nil if it does not use TLS.
func (g *Gateway) Certificate() *x509.Certificate {
	if c := g.config.Load().Certificate; c != nil {
		return c.Leaf
	}
	return nil
}

// Drain rejects new protected requests with 503 and waits for the running operations. If ctx ends first, Drain
// returns an error with the number of operations whose outcome is not recorded. Their outcome becomes unknown, or
// another attempt takes over.
func (g *Gateway) Drain(ctx context.Context) error {
	g.close()
	err := g.running.drain(ctx)
	g.giveUp()
	g.upstream.CloseIdleConnections()
	return err
}

// Server returns an http.Server for the gateway with the address and the timeouts of c. It must serve a
// listener from [Gateway.Listener].
func (g *Gateway) Server(c Config) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)
	s := &http.Server{
		Addr: c.Addr, Handler: g, Protocols: protocols, ReadHeaderTimeout: g.config.Load().HeaderTimeout, IdleTimeout: idleTimeout,
		MaxHeaderBytes: maxRequestHead, ErrorLog: slog.NewLogLogger(g.Logger.Handler(), slog.LevelDebug),
		HTTP2: &http.HTTP2Config{MaxReadFrameSize: maxFrame},
	}
	s.RegisterOnShutdown(g.close)
	return s
}

// Listener returns a listener that accepts connections from l, with TLS if the active configuration has a
// certificate.
func (g *Gateway) Listener(l net.Listener) net.Listener {
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			if c := g.config.Load().Certificate; c != nil {
				return c, nil
			}
			return nil, errors.New("the gateway no longer has a certificate")
		},
	}
	return listener{l, g, config}
}

type listener struct {
	net.Listener
	g   *Gateway
	tls *tls.Config
}

// Accept implements net.Listener.
func (l listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil || l.g.config.Load().Certificate == nil {
		return c, err
	}
	return tls.Server(c, l.tls), nil // net/http recognizes HTTP/2 by this type
}

// ServeHTTP protects the requests of protected routes and forwards all others.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r = outbound.WithRequestID(r)
	cfg := g.config.Load()
	if routes.IsReserved(routes.Segments(r.URL.EscapedPath())) {
		g.serveOwn(w, r, cfg)
		return
	}
	match, err := cfg.Match(r)
	if err == nil && r.Method == http.MethodConnect {
		err = onced.Problemf(onced.CodeInvalidRequest, "the gateway does not support CONNECT")
	}
	if err == nil && !httpguts.ValidHostHeader(r.Host) { // net/http checks this only for HTTP/1
		err = onced.Problemf(onced.CodeInvalidRequest, "invalid host %.80q: expected HOST or HOST:PORT", r.Host)
	}
	if err == nil && !match.Policy.Protected() && cfg.refusedReload.Load().wouldGuard(r) {
		err = protect.ErrRouteRefused
	}
	if err == nil && match.Ambiguous != nil {
		g.counts.observed(match.Ambiguous.Match, reports.ObservedRefused)
	}
	switch {
	case err != nil:
		g.refuse(w, r, cfg, match, err)
	case match.Policy != nil && match.Policy.Observes:
		if !match.Policy.ChecksOrder || g.mayPay(w, r, cfg, match) {
			g.observe(w, r, cfg, match)
		}
	case match.Protects(r.Header):
		g.protect(w, r, cfg, match)
	default:
		g.pass(w, r, cfg, match)
	}
}

// refuse responds with an error to a request that is not protected.
func (g *Gateway) refuse(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match, err error) {
	e := contract.Error{Problem: onced.AsProblem(err)}
	g.Observe(Event{Request: r, Outcome: Refused, Status: match.Contract().Status(e), Reason: e.Problem.Detail})
	newResponder(w, r, cfg, match.Contract()).sendError(e)
}

// runningOperations counts running operations, so that a shutdown can wait for them.
type runningOperations struct {
	mu   sync.Mutex
	n    int
	idle chan struct{} // nil until drain; closed when n is 0
}

// start counts an operation. It returns false if a shutdown has begun.
func (r *runningOperations) start() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.idle != nil {
		return false
	}
	r.n++
	return true
}

// add counts work that belongs to a running operation and continues after it.
func (r *runningOperations) add() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.n++
}

// done must be called once after each start that returned true, and after each add.
func (r *runningOperations) done() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.n--; r.n == 0 && r.idle != nil {
		close(r.idle)
	}
}

// drain rejects new operations and waits for the running ones.
func (r *runningOperations) drain(ctx context.Context) error {
	r.mu.Lock()
	if r.idle == nil {
		r.idle = make(chan struct{})
		if r.n == 0 {
			close(r.idle)
		}
	}
	r.mu.Unlock()
	select {
	case <-r.idle:
		return nil
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.n == 0 {
		return nil
	}
	return fmt.Errorf("draining the gateway: %d operations are still running: %w", r.n, context.Cause(ctx))
}
