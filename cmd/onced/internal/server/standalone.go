package server

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/tracing"
	"github.com/onced/onced/console"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/wire"
)

// RunGateway runs a gateway without a node until the context ends or something fails. load reads the settings again at
// SIGHUP.
func RunGateway(ctx context.Context, p Process, settings config.Gateway, load func() (config.Gateway, error)) error {
	return newStandaloneGateway(p, settings, load).run(ctx)
}

// standaloneGateway is the backend of a gateway without a node. It uses a remote cluster.
type standaloneGateway struct {
	*lifeCycle
	settings config.Gateway
	load     func() (config.Gateway, error)

	token     atomic.Pointer[string]
	findings  *logs.Findings
	dialer    *certificate.Dialer // nil without ca
	transport *http.Transport     // of cluster
	cluster   *remote.Client
	responses intake.Budget   // of the nodes, while they are read and decoded
	reports   *reports.Sender // nil until the gateway serves

	readiness struct {
		sync.Mutex
		expires time.Time
		err     error
	}
}

func newStandaloneGateway(p Process, settings config.Gateway, load func() (config.Gateway, error)) *standaloneGateway {
	g := &standaloneGateway{settings: settings, load: load, findings: logs.NewFindings(p.Log)}
	g.token.Store(new(string))
	g.lifeCycle = newLifeCycle(p, g)
	return g
}

func (g *standaloneGateway) plan() plan {
	machine, _ := os.Hostname() // Traces are also useful without it.
	return plan{
		httpAddr: g.settings.HTTPAddr, gatewayAddr: g.settings.GatewayAddr, routes: g.settings.Gateway,
		metricsByTenant: g.settings.MetricsByTenant, shutdownDelay: g.settings.ShutdownDelay, drainTimeout: g.settings.DrainTimeout,
		tracing: tracing.Config{
			Endpoint: g.settings.TraceEndpoint, Ratio: g.settings.TraceRatio, Service: "onced-gateway", Instance: machine,
		},
	}
}

func (g *standaloneGateway) readCredentials() (err error) {
	token, err := g.settings.ReadToken()
	if err != nil {
		return err
	}
	g.token.Store(&token)
	if g.settings.CA == "" {
		return nil
	}
	if g.dialer, err = certificate.NewDialer(g.settings.CA); err != nil {
		return fmt.Errorf("ca: %w", err)
	}
	return nil
}

func (g *standaloneGateway) certificates() []admin.Certificate { return g.gatewayCertificates() }

func (g *standaloneGateway) open(context.Context) (err error) {
	g.transport = g.newTransport()
	g.responses.SetLimit(usableMemory()/16, true)
	g.cluster, err = remote.New(remote.Config{
		Nodes: g.settings.NodeList, ClusterID: g.settings.ClusterID, Token: *g.token.Load(), Transport: g.transport, Logger: g.log,
		Service:    onced.DefaultService, // With an operator's token, it would otherwise look up the keys of all services.
		Timeout:    g.settings.RequestTimeout,
		TryTimeout: g.settings.RequestTimeout / 3, // leaves time for the other nodes

		Unauthenticated: g.noteUnauthenticated,
		AwaitMemory:     g.awaitMemory,
	})
	if err != nil {
		return cli.Refuse(err)
	}
	return nil
}

// awaitMemory is remote.Config.AwaitMemory.
func (g *standaloneGateway) awaitMemory(ctx context.Context, length int64) (release func(), err error) {
	hold := &intake.Hold{Budget: &g.responses}
	return hold.Release, hold.Await(ctx, g.settings.RequestTimeout, 2*length)
}

// noteUnauthenticated reports that a node does not accept the gateway's token. The node cannot report that itself, because
// it cannot tell the gateway from a stranger.
func (g *standaloneGateway) noteUnauthenticated(node string) {
	text := node + " keeps refusing this gateway's token as unknown, expired, or revoked; see docs/security.md#replace-a-token"
	g.findings.Repeat(node, admin.Finding{Kind: admin.FindingRefusedService, Text: text})
}

func (g *standaloneGateway) openHandlers() error {
	g.registry.MustRegister(g.findings)
	g.api.name = "health endpoints"
	g.api.server = httpapi.NewServer(httpapi.ServerConfig{
		Addr: g.settings.HTTPAddr, RequestTimeout: g.settings.RequestTimeout, Logger: g.log,
		Handler: g.rejectOtherClusters(httpapi.NewStatusHandler(g.ready, g.metrics, g.log)),
	})
	return nil
}

// rejectOtherClusters names the gateway's cluster in the response, and fails a health check that names another one. A gateway
// without a cluster passes /healthz, because it runs no protected request and can serve the others.
func (g *standaloneGateway) rejectOtherClusters(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		named := r.Header.Get(wire.ClusterHeader)
		if named != "" && r.URL.Path == "/readyz" {
			_ = g.ready() // It can choose the cluster. next reports its error.
		}
		cluster := g.cluster.ClusterID()
		if cluster != "" {
			w.Header().Set(wire.ClusterHeader, cluster)
		}
		// Only an operator can give a gateway the ID of a restored cluster, so its load balancer can get that ID later.
		restored := g.settings.ClusterID != "" && (wire.Descends(cluster, named) || wire.SameParent(cluster, named))
		if named == "" || cluster == "" || named == cluster || restored {
			next.ServeHTTP(w, r)
			return
		}
		wire.WriteProblem(w, onced.Problemf(onced.CodeUnavailable, "the check is for cluster %.40q, but this gateway uses cluster %s; "+
			"correct the gateway's nodes, or the cluster ID of the load balancer", named, cluster), 0)
	})
}

func (g *standaloneGateway) gatewayDeps() gateway.Deps {
	d := measuredDeps(g.metrics, &remoteKeeper{Keeper: g.cluster, log: g.log}, g.log)
	d.Routes, d.Lookups, d.Report = g.cluster, g.cluster, g.findings.Set
	d.Secret, d.VerbatimSecret = g.settings.Secret.Value, g.settings.Secret.Verbatim
	d.RequestTimeout, d.Console = g.settings.RequestTimeout, g.settings.NodeList[0]+console.Path
	return d
}

func (g *standaloneGateway) logStart() {
	g.log.Info("serving", "health", g.url(), "gateway", g.gatewayURL(), "upstream", g.settings.Gateway.Upstream, "nodes", g.settings.Nodes)
	if g.settings.Secret.Value == nil {
		g.log.Warn("gateway_secret_file is not set: retries through a gateway that has a secret, such as one in a node, fail with idempotency_conflict")
	}
	if g.settings.TokenInClear() {
		g.log.Warn("the token travels unencrypted: use https:// for nodes that are not on this machine", "nodes", g.settings.Nodes)
	}
}

func (g *standaloneGateway) work(ctx context.Context) (wait func()) {
	var check sync.WaitGroup
	check.Go(func() {
		g.logReadiness(ctx)
		g.watchNodeList(ctx)
	})
	g.reports = &reports.Sender{To: g.cluster, Totals: g.totalCounts, FailedReload: g.failedReload}
	check.Go(func() { g.reports.Run(ctx) })
	return check.Wait
}

// done never reports a failure, because the gateway keeps running without its cluster.
func (g *standaloneGateway) done() <-chan struct{} { return nil }
func (g *standaloneGateway) err() error            { return nil }

// close does not fail, because no operation runs under a reservation that is left behind.
func (g *standaloneGateway) close(ctx context.Context) error {
	if g.reports != nil {
		g.reports.Send(ctx)
	}
	if err := g.cluster.Close(ctx); err != nil {
		g.log.Warn("some reservations could not be canceled and will expire", "error", err)
	}
	g.transport.CloseIdleConnections()
	return nil
}

// ready returns why the gateway cannot accept protected requests, or nil. It asks the cluster at most twice per second.
func (g *standaloneGateway) ready() error {
	if g.stopping.Load() {
		return errStopping
	}
	if g.gateway.OnlyObserves() { // A load balancer must not stop requests that pass without the cluster.
		return nil
	}
	r := &g.readiness
	r.Lock()
	defer r.Unlock()
	if time.Now().After(r.expires) {
		r.err = g.cluster.Ready(context.Background(), true)
		r.expires = time.Now().Add(500 * time.Millisecond)
	}
	return r.err
}

// credentialsRefused is logged if the cluster does not accept the gateway's token.
const credentialsRefused = "the cluster refuses this gateway's token: use a token with the gateway role"

func (g *standaloneGateway) logReadiness(ctx context.Context) {
	err := g.cluster.Ready(ctx, true)
	if ctx.Err() != nil {
		return
	}
	switch onced.CodeOf(err) {
	case "":
		g.log.Info("connected to the cluster", "cluster_id", g.cluster.ClusterID())
	case onced.CodeUnavailable:
		g.log.Warn("no node is ready: protected requests fail until one is", "error", err)
	default:
		g.log.Error(credentialsRefused, "error", err)
	}
}

// reload tries new authorities and a new token last, so that nodes that do not respond cannot delay the routes.
func (g *standaloneGateway) reload() {
	tokenRead := g.reloadToken()
	next, err := g.load()
	valid := g.useRoutes(next.Gateway, g.settings, next, err)
	authoritiesRead := g.reloadAuthorities()
	g.findings.Set(admin.FindingReloadFailed, describeReload("this gateway",
		map[string]bool{oldAuthorities: authoritiesRead, oldToken: tokenRead, oldSettings: valid}))
	if tokenRead && g.settings.TokenFile != "" {
		g.logReadiness(context.Background())
	}
}

// reloadToken does not depend on the other settings, like nodeServer.reloadTokens.
func (g *standaloneGateway) reloadToken() (ok bool) {
	if g.settings.TokenFile == "" {
		return true
	}
	token, err := g.settings.ReadToken()
	if err == nil {
		err = g.cluster.UseToken(token)
	}
	if err != nil {
		g.log.Error("reload failed: keeping the old token", "error", disk.Explain(err))
		return false
	}
	g.token.Store(&token)
	g.log.Info("reloaded the token")
	return true
}
