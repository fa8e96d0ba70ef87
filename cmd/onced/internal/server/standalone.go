package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/console"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/metrics"
	"github.com/onced/onced/tracing"
)

// RunGateway runs a gateway without a node until the context ends or something fails. load reads the settings again at
// SIGHUP.
func RunGateway(ctx context.Context, p Process, settings config.Gateway, load func() (config.Gateway, error)) error {
	token, err := settings.ReadToken()
	if err != nil {
		return refusal{err}
	}
	roots, err := certificate.Roots(settings.CA)
	if err != nil {
		return refusal{fmt.Errorf("ca: %w", err)}
	}
	cluster, err := client.New(client.Config{
		Nodes: settings.NodeList, Token: token, RootCAs: roots, Logger: p.Log,
		Timeout:    settings.RequestTimeout,
		TryTimeout: settings.RequestTimeout / 3, // leaves time for the other nodes
	})
	if err != nil {
		return refusal{err}
	}
	g := &standaloneGateway{settings: settings, load: load, cluster: cluster, listeners: listeners{process: p, log: p.Log}}
	machine, _ := os.Hostname() // Traces are also useful without it.
	stopTracing, err := g.startTracing(ctx, tracing.Config{
		Endpoint: settings.TraceEndpoint, Ratio: settings.TraceRatio, Service: "onced-gateway", Instance: machine,
	})
	if err != nil {
		return refusal{err}
	}
	defer stopTracing()
	defer runtime.KeepAlive(heapBallast())
	return g.run(ctx)
}

// standaloneGateway is a gateway without a node. It uses a remote cluster.
type standaloneGateway struct {
	settings config.Gateway
	load     func() (config.Gateway, error) // reads the settings again
	cluster  *client.Client
	listeners

	readiness struct {
		sync.Mutex
		expires time.Time
		err     error
	}
}

// run serves until the context ends or something fails.
func (g *standaloneGateway) run(ctx context.Context) error {
	if err := g.start(); err != nil {
		g.close()
		return refusal{err}
	}
	stopReloads := reloadOnHangup(g.process.Hangups, g.reloadToken, g.reloadRoutes)
	defer stopReloads()

	g.log.Info("serving", "health", g.url(), "gateway", "http://"+g.gatewayServer.listener.Addr().String(),
		"upstream", g.settings.Gateway.Upstream, "nodes", g.settings.Nodes)
	if g.settings.Secret == nil {
		g.log.Warn("gateway_secret_file is not set: retries through a gateway that has a secret, such as one in a node, fail with idempotency_conflict")
	}
	if g.settings.TokenInClear() {
		g.log.Warn("the token travels unencrypted: use https:// for nodes that are not on this machine", "nodes", g.settings.Nodes)
	}
	go g.logReadiness()

	var failure error
	select {
	case <-ctx.Done():
		g.log.Info("stopping", "drain_timeout", g.settings.DrainTimeout)
	case failure = <-g.failed:
		g.log.Error("stopping after a failure", "error", failure)
	}
	return errors.Join(failure, g.stop(ctx))
}

func (g *standaloneGateway) start() error {
	if err := g.listen(g.settings.HTTPAddr, g.settings.GatewayAddr, ""); err != nil {
		return err
	}
	m := metrics.New(metrics.Options{Registry: g.newRegistry(g.gatewayCertificates), ByTenant: g.settings.MetricsByTenant})
	g.api.name = "health endpoints"
	g.api.server = httpapi.NewServer(httpapi.ServerConfig{
		Addr: g.settings.HTTPAddr, RequestTimeout: g.settings.RequestTimeout, Logger: g.log,
		Handler: httpapi.NewStatusHandler(g.ready, m, g.log),
	})
	d := gatewayDeps(m, &remoteKeeper{Keeper: g.cluster, log: g.log}, g.log)
	d.Secret, d.RequestTimeout, d.Console = g.settings.Secret, g.settings.RequestTimeout, g.settings.NodeList[0]+console.Path
	if err := g.openGateway(*g.settings.Gateway, d); err != nil {
		return err
	}
	g.serve()
	return nil
}

// stop finishes the requests in flight before it closes the connections to the cluster.
func (g *standaloneGateway) stop(ctx context.Context) error {
	err := g.drain(ctx, g.settings.DrainTimeout)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	if closeErr := g.cluster.Close(ctx); closeErr != nil {
		g.log.Warn("some reservations could not be canceled and will expire", "error", closeErr)
	}
	if err == nil {
		g.log.Info("stopped")
	}
	return err
}

// ready returns why the gateway cannot accept protected requests, or nil. It asks the cluster at most twice per second.
func (g *standaloneGateway) ready() error {
	if g.stopping.Load() {
		return errStopping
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

func (g *standaloneGateway) logReadiness() {
	switch err := g.cluster.Ready(context.Background(), true); onced.CodeOf(err) {
	case "":
		g.log.Info("connected to the cluster")
	case onced.CodeUnavailable:
		g.log.Warn("no node is ready: protected requests fail until one is", "error", err)
	default:
		g.log.Error(credentialsRefused, "error", err)
	}
}

// reloadToken does not depend on the other settings, like server.reloadTokens.
func (g *standaloneGateway) reloadToken() {
	if g.settings.TokenFile == "" {
		return
	}
	token, err := g.settings.ReadToken()
	if err == nil {
		err = g.cluster.UseToken(token)
	}
	if err != nil {
		g.log.Error("reload failed: keeping the old token", "error", err)
		return
	}
	g.log.Info("reloaded the token")
	g.logReadiness()
}

func (g *standaloneGateway) reloadRoutes() {
	next, err := g.load()
	g.useRoutes(next.Gateway, g.settings, next, err)
}
