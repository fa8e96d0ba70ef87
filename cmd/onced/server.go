package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/onced/onced"
	"github.com/onced/onced/backup"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/console"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/limits"
	"github.com/onced/onced/internal/notices"
	"github.com/onced/onced/metrics"
)

// node is a member of the cluster. It is a *cluster.Node except in tests.
type node interface {
	onced.Keeper
	onced.Values
	onced.Markers
	onced.History
	onced.Transfer
	httpapi.Admin
	Status(context.Context) onced.ClusterStatus
	ClusterID() string     // returns "" until the node has found its cluster
	Names() []string       // returns the names and the addresses of the cluster's nodes
	Ready() error          // returns why the node cannot accept requests, or nil
	Role() string          // returns leader, follower, or "" if it is unknown or the node is not ready
	Done() <-chan struct{} // is closed when the node has stopped by itself
	Err() error            // returns why it has stopped
	ReloadTLS() error
	Shutdown(context.Context) error // hands over leadership and closes the node
}

// server runs a node with its API, gateway, and Redis port.
type server struct {
	settings    config.Serve
	load        func() (config.Serve, error) // reads the settings again
	credentials *httpapi.TokenAuth           // nil if the API does not require tokens
	certificate *certificate.Pair            // of the API; nil for plain HTTP
	open        func(context.Context, *server) (node, error)
	exit        func(error)         // ends the process
	observe     func(gateway.Event) // receives the results of the gateway's requests; can be nil

	registry   *prometheus.Registry
	metrics    *metrics.Metrics
	notices    *notices.Log
	clusterTLS *peer.TLS // nil unless the cluster port uses certificate files
	node       node
	backups    *backup.Scheduler // nil unless backups are scheduled
	serving    atomic.Bool       // set when start has set all fields
	listeners
}

// run serves until the context ends or something fails.
func (s *server) run(ctx context.Context) error {
	if err := s.start(ctx); err != nil {
		s.close()
		return err
	}
	stopReloads := reloadOnHangup(s.hangups, s.reloadTokens, s.reloadCertificates, s.reloadRoutes)
	defer stopReloads()
	stopBackups := s.runBackups(ctx)
	defer stopBackups()
	s.logStart()
	return s.wait(ctx)
}

// wait returns when the context has ended or something has failed, and the server has stopped.
func (s *server) wait(ctx context.Context) error {
	var failure error
	select {
	case <-ctx.Done():
		s.log.Info("stopping", "drain_timeout", s.settings.DrainTimeout)
	case <-s.node.Done():
		// The cluster can refuse a node only after the node has connected.
		if failure = s.node.Err(); cluster.Refused(failure) {
			failure = refusal{failure}
		} else {
			failure = fmt.Errorf("the node stopped: %w", failure)
		}
	case failure = <-s.failed:
	}
	if failure != nil && !errors.As(failure, new(refusal)) {
		s.log.Error("stopping after a failure", "error", failure)
	}
	return errors.Join(failure, s.stop(ctx))
}

// start opens the ports first, so that an address in use is reported before anything is written. It accepts requests
// last.
func (s *server) start(ctx context.Context) error {
	gatewayAddr := ""
	if s.settings.Gateway != nil {
		gatewayAddr = s.settings.GatewayAddr
	}
	if err := s.listen(s.settings.HTTPAddr, gatewayAddr, s.settings.RedisAddr); err != nil {
		return refusal{err}
	}
	if err := checkFree(s.settings.ClusterAddr); err != nil {
		return refusal{fmt.Errorf("cluster_addr: %w", err)}
	}
	s.registry, s.notices = newRegistry(s.certificates), notices.New()
	s.log = slog.New(s.notices.Handler(s.log.Handler()))
	var err error
	if s.node, err = s.open(ctx, s); err != nil {
		return err
	}
	if err := errors.Join(s.openBackups(), s.openHandlers()); err != nil {
		return errors.Join(refusal{err}, s.node.Shutdown(context.WithoutCancel(ctx)))
	}
	s.serve()
	s.serving.Store(true)
	return nil
}

// checkFree returns an error if addr is in use. The node itself listens only after it has created its data directory.
func checkFree(addr string) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	return listener.Close()
}

// openNode opens the node. It returns before the cluster has a leader.
func openNode(ctx context.Context, s *server) (node, error) {
	c := cluster.Config{
		NodeID:           s.settings.NodeID,
		DataDir:          s.settings.DataDir,
		ClusterAddr:      s.settings.ClusterAddr,
		ClusterAdvertise: s.settings.ClusterAdvertise,
		Join:             s.settings.Join,
		Replace:          s.settings.Replace,
		ClusterID:        s.settings.ClusterID,
		Secret:           s.settings.Secret,
		ElectionTimeout:  s.settings.ElectionTimeout,
		RequestTimeout:   s.settings.RequestTimeout,
		Describe:         s.describe,
		Inspect:          s.inspect,
		Notices:          s.notices,
		Logger:           s.log,
		Registry:         s.registry,
		// After a disk failure, an orderly shutdown may hang, and a leader that hangs stops the cluster
		// (hashicorp/raft#503).
		Fatal: func(err error) { s.exit(fmt.Errorf("the node stopped: %w", err)) },
	}
	for _, p := range s.settings.Peers {
		c.Peers = append(c.Peers, cluster.Peer{ID: p.ID, Address: p.Addr})
	}
	if s.settings.ClusterTLSCert != "" {
		var err error
		if c.TLS, err = peer.FileTLS(s.settings.ClusterTLSCert, s.settings.ClusterTLSKey, s.settings.ClusterTLSCA); err != nil {
			return nil, refusal{err}
		}
		s.clusterTLS = c.TLS
	}
	n, err := openCluster(ctx, c)
	if cluster.Refused(err) {
		return nil, refusal{err}
	}
	if err != nil {
		return nil, err
	}
	return n, nil
}

// openHandlers creates the API, the gateway, and the Redis port on top of the node.
func (s *server) openHandlers() error {
	m := metrics.New(metrics.Options{Registry: s.registry, ByTenant: s.settings.MetricsByTenant})
	s.metrics = m
	// The API and the gateway share the limits of a tenant.
	keeper := limits.Keeper(s.node, limits.Config{Rate: s.settings.TenantRate, Burst: int(s.settings.TenantBurst), MaxKeys: int64(s.settings.TenantMaxKeys)})
	var authority httpapi.Authenticator = httpapi.NoAuth{IsHost: s.hostCheck()}
	if s.credentials != nil {
		authority = s.credentials
	}
	var tlsConfig *tls.Config
	if s.certificate != nil {
		tlsConfig = s.certificate.Config()
	}
	s.api.name = "API"
	s.api.server = httpapi.NewServer(httpapi.ServerConfig{
		Addr:           s.settings.HTTPAddr,
		TLS:            tlsConfig,
		RequestTimeout: s.settings.RequestTimeout,
		Logger:         s.log,
		Handler: console.New(httpapi.New(httpapi.Config{
			Keeper:           keeper,
			Internal:         s.node,
			Cluster:          s,
			Authenticator:    authority,
			Admin:            s.node,
			Markers:          s.node,
			Transfer:         s.node,
			ImportMaxKeys:    int64(s.settings.TenantMaxKeys),
			History:          s.node,
			Metrics:          m,
			Tracer:           s.tracer,
			Logger:           s.log,
			MaxRequestBytes:  int64(s.settings.MaxRequestBytes),
			MaxResponseBytes: int64(s.settings.MaxResponseBytes),
			RequestTimeout:   s.settings.RequestTimeout,
		})),
	})
	if s.settings.RedisAddr != "" {
		s.redis = s.newRedisServer(m)
	}
	if s.settings.Gateway == nil {
		return nil
	}
	d := gatewayDeps(m, keeper, s.log)
	if measure := d.Observe; s.observe != nil {
		d.Observe = func(e gateway.Event) { measure(e); s.observe(e) }
	}
	d.Internal = s.node // The gateway's own records do not count toward a tenant's limits.
	d.Secret, d.RequestTimeout, d.Console = s.settings.GatewaySecret, s.settings.RequestTimeout, s.publicURL()+console.Path
	return s.openGateway(*s.settings.Gateway, d)
}

// hostCheck returns a function that reports whether a name belongs to a host of the cluster. The settings contain most
// names, and the node knows those of members that joined later.
func (s *server) hostCheck() func(name string) bool {
	machine, _ := os.Hostname() // Without it, requests must use another name.
	hosts := []string{machine, s.settings.NodeID, s.settings.HTTPAddr, s.settings.ClusterAdvertise}
	for _, p := range s.settings.Peers {
		hosts = append(hosts, p.ID, p.Addr)
	}
	return func(name string) bool {
		hasName := func(host string) bool { return strings.EqualFold((&url.URL{Host: host}).Hostname(), name) }
		return slices.ContainsFunc(hosts, hasName) || slices.ContainsFunc(s.node.Names(), hasName)
	}
}

// gatewayDeps returns the dependencies of a gateway that uses the keeper.
func gatewayDeps(m *metrics.Metrics, keeper onced.Keeper, log *slog.Logger) gateway.Deps {
	return gateway.Deps{
		Keeper:   m.Keeper(keeper),
		Internal: keeper,
		Logger:   log,
		Meter:    m,
		Observe: func(e gateway.Event) {
			if e.Outcome != "" {
				m.Gateway(e.Request.Context(), e.Route, string(e.Outcome), e.Duration)
			}
			if e.Probe != "" {
				m.Probe(e.Route, string(e.Probe))
			}
		},
	}
}

func newRegistry(certificates metrics.Certificates) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	r.MustRegister(metrics.BuildInfo(build()), certificates)
	return r
}

// logStart logs the addresses, and warns of settings that are valid but may be a mistake.
func (s *server) logStart() {
	args := []any{"api", s.url(), "cluster", s.settings.ClusterAdvertise, "data_dir", s.settings.DataDir}
	if s.gateway != nil {
		scheme := "http://"
		if s.settings.Gateway.TLSCert != "" {
			scheme = "https://"
		}
		args = append(args, "gateway", scheme+s.gatewayServer.listener.Addr().String(), "upstream", s.settings.Gateway.Upstream)
	}
	if s.redis != nil {
		scheme := "redis://"
		if s.certificate != nil {
			scheme = "rediss://"
		}
		args = append(args, "redis", scheme+s.redisListener.Addr().String())
	}
	s.log.Info("serving", args...)
	if s.settings.LogStore != "" {
		s.log.Warn("log_store has no effect, because there is only one kind of log; remove the setting")
	}
	if s.settings.NoAuth {
		s.log.Warn("no_auth: every caller has all roles")
	}
	if s.credentials != nil {
		s.warnNoTokens(s.credentials.Len())
	}
	if s.settings.TokensInClear(s.settings.HTTPAddr) {
		s.log.Warn("tokens travel unencrypted: set http_tls_cert, because http_addr is not loopback", "http_addr", s.settings.HTTPAddr)
	}
	if s.settings.TokensInClear(s.settings.RedisAddr) {
		s.log.Warn("tokens travel unencrypted: set http_tls_cert, because redis_addr is not loopback", "redis_addr", s.settings.RedisAddr)
	}
	s.warnCertificate()
}

// stop finishes the requests in flight before the node leaves the cluster.
func (s *server) stop(ctx context.Context) error {
	err := s.drain(ctx, s.settings.DrainTimeout)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	if shutdownErr := s.node.Shutdown(ctx); shutdownErr != nil {
		err = errors.Join(err, fmt.Errorf("leaving the cluster: %w", shutdownErr))
	}
	if err == nil {
		s.log.Info("stopped")
	}
	return err
}

// Ready implements httpapi.Cluster.
func (s *server) Ready() error {
	if s.stopping.Load() {
		return errStopping
	}
	return s.node.Ready()
}

// Role implements httpapi.Cluster.
func (s *server) Role() string {
	if s.stopping.Load() {
		return ""
	}
	return s.node.Role()
}

// Status implements httpapi.Cluster.
func (s *server) Status(ctx context.Context) onced.ClusterStatus {
	status := s.node.Status(ctx)
	if s.gateway != nil {
		status.Hints = append(status.Hints, s.gateway.Hints()...)
	}
	return status
}
