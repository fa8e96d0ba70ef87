package server

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cmd/onced/internal/backup"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/cmd/onced/internal/notify"
	"github.com/onced/onced/cmd/onced/internal/tracing"
	"github.com/onced/onced/console"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/httpapi/confine"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/intake"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/internal/metrics"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/reports"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/internal/usertext"
)

// node is a member of the cluster. It is a *cluster.Node except in tests.
type node interface {
	onced.Keeper
	redistable.Values
	redistable.Markers
	admin.Searcher
	admin.History
	onced.Lookups
	onced.Guards
	admin.Checker
	admin.Memory
	onced.Eraser
	admin.Transfer
	admin.APITokens
	httpapi.Admin
	Routes() routelist.RouteTable
	Discard(context.Context, onced.ID, onced.Token) error
	ListRefusedPayments(context.Context, onced.ListRequest) (onced.ListResult, error)
	UnconfirmedOrders() ([]onced.Record, error)
	Status(context.Context) admin.ClusterStatus
	ClusterID() string     // returns "" until the node has found its cluster
	Names() []string       // returns the names and the addresses of the cluster's nodes
	Ready() error          // returns why the node cannot accept requests, or nil
	Role() string          // returns leader, follower, or "" if it is unknown or the node is not ready
	Done() <-chan struct{} // is closed when the node has stopped by itself
	Err() error            // returns why it has stopped
	SetFinding(kind admin.FindingKind, text string)
	RepeatFinding(subject string, f admin.Finding)
	ReloadTLS() error
	SetEncryptionKeys(crypt.Ring) error
	Shutdown(context.Context) error // hands over leadership and closes the node
}

// Node describes the node that RunNode runs.
type Node struct {
	Settings config.Serve
	Load     func() (config.Serve, error) // reads the settings again at SIGHUP

	// The other fields are optional.
	GatewayListener net.Listener            // is used instead of Settings.GatewayAddr; RunNode closes it
	Observe         func(gateway.Event)     // receives the results of the gateway's requests
	Ready           func(consoleURL string) // is called when the node is first ready
}

// RunNode runs a node until the context ends or something fails.
func RunNode(ctx context.Context, p Process, n Node) error {
	return newNodeServer(p, n).run(ctx)
}

// nodeServer is the backend of a node with its API, gateway, and Redis port.
type nodeServer struct {
	*lifeCycle
	settings config.Serve
	load     func() (config.Serve, error)
	observe  func(gateway.Event)
	onReady  func(consoleURL string)
	openNode func(context.Context, *nodeServer) (node, error)

	credentials    *httpapi.TokenAuth // nil if the API does not require tokens
	certificate    *certificate.Pair  // of the API; nil for plain HTTP
	notices        *logs.Notices
	reports        reports.Store
	clusterTLS     *peer.TLS // nil if the cluster port uses cleartext
	node           node
	limits         *intake.Limits
	memory         intake.Node
	limited        onced.Keeper               // the node with the limits of the tenants, which the API and the gateway share
	backups        *backup.Scheduler          // nil unless backups are scheduled
	encryptionKeys atomic.Pointer[crypt.Ring] // nil until they are reloaded
	notifier       *notify.Notifier

	nextSecret     usertext.Secret                 // what the running reload has read
	reloadedSecret atomic.Pointer[usertext.Secret] // see clusterSecret
}

func newNodeServer(p Process, n Node) *nodeServer {
	s := &nodeServer{settings: n.Settings, load: n.Load, observe: n.Observe, onReady: n.Ready, openNode: openNode}
	s.lifeCycle = newLifeCycle(p, s)
	s.gatewayServer.listener = n.GatewayListener
	return s
}

func (s *nodeServer) plan() plan {
	p := plan{
		httpAddr: s.settings.HTTPAddr, redisAddr: s.settings.RedisAddr, routes: s.settings.Gateway,
		metricsByTenant: s.settings.MetricsByTenant, shutdownDelay: s.settings.ShutdownDelay, drainTimeout: s.settings.DrainTimeout,
		tracing: tracing.Config{
			Endpoint: s.settings.TraceEndpoint, Ratio: s.settings.TraceRatio, Service: "onced", Instance: s.settings.NodeID,
		},
	}
	if p.routes != nil {
		p.gatewayAddr = s.settings.GatewayAddr
	}
	return p
}

func (s *nodeServer) readCredentials() error {
	if s.settings.TokensFile != "" {
		table, err := tokens.Load(s.settings.TokensFile)
		if err != nil {
			return fmt.Errorf("tokens_file: %w", err)
		}
		s.credentials = httpapi.NewTokenAuth(table)
	}
	if s.settings.HTTPTLSCert != "" {
		var err error
		if s.certificate, err = certificate.Load(s.settings.HTTPTLSCert, s.settings.HTTPTLSKey); err != nil {
			return fmt.Errorf("http_tls_cert, http_tls_key: %w", err)
		}
	}
	return nil
}

func (s *nodeServer) open(ctx context.Context) (err error) {
	if err := s.checkFree("cluster_addr", s.settings.ClusterAddr); err != nil {
		return cli.Refuse(err)
	}
	s.notices = logs.NewNotices()
	s.log = slog.New(s.notices.Handler(s.log.Handler()))
	s.node, err = s.openNode(ctx, s)
	return err
}

// checkFree returns an error if addr is in use. The node itself listens only after it has created its data directory.
func (l *listeners) checkFree(setting, addr string) error {
	listener, err := l.listenAt(setting, addr)
	if err != nil {
		return err
	}
	return listener.Close()
}

// backupsOnDataDisk returns how many scheduled backups can be on the disk of the data directory at once.
func backupsOnDataDisk(backupDir, dataDir string, keep int) int {
	if backupDir == "" || !disk.SameFileSystem(backupDir, dataDir) {
		return 0
	}
	return keep + 1 // The oldest one is deleted after the next one is complete.
}

// openNode opens the node. It returns before the cluster has a leader.
func openNode(ctx context.Context, s *nodeServer) (node, error) {
	cache, err := cacheSize(s.settings.CacheSize, usableMemory())
	if err != nil {
		return nil, cli.Refuse(err)
	}
	if err := intake.CheckSize(int64(s.settings.MaxResponseBytes), intake.ResponseFactor, usableMemory()); err != nil {
		return nil, cli.Refuse(fmt.Errorf("max_response_bytes: %w", err))
	}
	c := cluster.Config{
		CacheBytes:       cache,
		BackupsOnDisk:    backupsOnDataDisk(s.settings.BackupDir, s.settings.DataDir, int(s.settings.BackupKeep)),
		NodeID:           s.settings.NodeID,
		DataDir:          s.settings.DataDir,
		ClusterAddr:      s.settings.ClusterAddr,
		ClusterAdvertise: s.settings.ClusterAdvertise,
		Join:             s.settings.Join,
		Replace:          s.settings.Replace,
		ClusterID:        s.settings.ClusterID,
		EncryptionKeys:   s.settings.EncryptionKeys,
		ForgotTokens:     s.settings.TokensFile == "" && !s.settings.NoAuth,
		ElectionTimeout:  s.settings.ElectionTimeout,
		RequestTimeout:   s.settings.RequestTimeout,
		Describe:         s.describe,
		Stopping:         s.stopping.Load,
		Inspect:          s.inspect,
		CheckResult:      s.settings.RedisInFlight.CheckResult,
		Notices:          s.notices,
		Logger:           s.log,
		Registry:         s.registry,
		// After a disk failure, an orderly shutdown may hang, and a leader that hangs stops the cluster
		// (hashicorp/raft#503).
		Fatal: func(err error) { s.process.Exit(fmt.Errorf("the node stopped: %w", err)) },
	}
	for _, p := range s.settings.Peers {
		c.Peers = append(c.Peers, cluster.Peer{ID: p.ID, Address: p.Addr})
	}
	if c.TLS, err = s.settings.ClusterTLS(s.checkSecrets); err != nil {
		return nil, cli.Refuse(disk.Explain(err))
	}
	s.clusterTLS = c.TLS
	n, err := openCluster(ctx, c)
	if cluster.Refused(err) {
		return nil, cli.Refuse(err)
	}
	if err != nil {
		return nil, err
	}
	s.log.Info("opened the key table", "cache_size", config.Bytes(cache>>20<<20).String())
	return n, nil
}

// openHandlers creates the API, the Redis port, the notifier, and the scheduler of backups on top of the node.
func (s *nodeServer) openHandlers() error {
	s.limits = intake.NewLimits(intake.LimitsConfig{Rate: s.settings.TenantRate, Burst: int(s.settings.TenantBurst), MaxKeys: int64(s.settings.TenantMaxKeys)})
	s.memory.SetMemory(usableMemory())
	s.limited = s.memory.Keeper(s.limits.Keeper(s.node))
	var authority httpapi.Authenticator = httpapi.NoAuth{IsHost: s.hostCheck(), Cluster: s.node}
	if s.credentials != nil {
		s.credentials.UseCluster(s.node)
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
			Keeper:           s.limited,
			Internal:         s.node,
			Cluster:          s,
			Authenticator:    authority,
			Admin:            s.node,
			Markers:          s.node,
			Searcher:         s.node,
			Transfer:         s.node,
			ImportMaxKeys:    int64(s.settings.TenantMaxKeys),
			History:          s.node,
			Lookups:          s.node,
			Eraser:           s.node,
			Guards:           s.node,
			Checker:          s.node,
			Remembered:       s.node,
			Routes:           s.node.Routes(),
			Tokens:           s.clusterTokens(),
			Reporter:         &s.reports,
			RepeatFinding:    s.node.RepeatFinding,
			Memory:           &s.memory,
			Metrics:          s.metrics,
			Tracer:           s.tracer,
			Logger:           s.log,
			MaxRequestBytes:  int64(s.settings.MaxRequestBytes),
			MaxResponseBytes: int64(s.settings.MaxResponseBytes),
			RequestTimeout:   s.settings.RequestTimeout,
		})),
	})
	if s.settings.RedisAddr != "" {
		s.redis = s.newRedisServer(s.metrics)
	}
	s.registry.MustRegister(metrics.ReportedCounts(s.totalCounts))
	s.openNotifier()
	return s.openBackups()
}

func (s *nodeServer) gatewayDeps() gateway.Deps {
	const own = onced.DefaultService // This gateway has no token that would confine it.
	d := measuredDeps(s.metrics, confine.Keeper{Service: own, Next: s.limited}, s.log)
	if measure := d.Observe; s.observe != nil {
		d.Observe = func(e gateway.Event) { measure(e); s.observe(e) }
	}
	d.Routes, d.InNode, d.SecretIsDefault = confine.Routes{Service: own, Next: s.node.Routes()}, true, s.settings.GatewaySecretFile == ""
	d.Internal = confine.Keeper{Service: own, Next: s.node} // The gateway's own records do not count toward a tenant's limits.
	d.Lookups = confine.Lookups{Service: own, Next: s.node}
	d.Secret, d.VerbatimSecret = s.settings.GatewaySecret.Value, s.settings.GatewaySecret.Verbatim
	d.RequestTimeout, d.Console = s.settings.RequestTimeout, s.publicURL()+console.Path
	d.Report = func(kind admin.FindingKind, text string) {
		if text != "" {
			text = "on " + s.settings.NodeID + ", " + text
		}
		s.node.SetFinding(kind, text)
	}
	return d
}

// hostCheck returns a function that reports whether a name belongs to a host of the cluster. The settings contain most
// names, and the node knows those of members that joined later.
func (s *nodeServer) hostCheck() func(name string) bool {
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

func (s *nodeServer) logStart() {
	args := []any{"api", s.url(), "cluster", s.settings.ClusterAdvertise, "data_dir", s.settings.DataDir}
	if s.gateway != nil {
		args = append(args, "gateway", s.gatewayURL(), "upstream", s.settings.Gateway.Upstream)
	}
	if s.redis != nil {
		scheme := "redis://"
		if s.certificate != nil {
			scheme = "rediss://"
		}
		args = append(args, "redis", scheme+s.redisListener.Addr().String())
	}
	s.log.Info("serving", args...)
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

func (s *nodeServer) work(ctx context.Context) (wait func()) {
	var tasks sync.WaitGroup
	tasks.Go(func() { s.notify(ctx) })
	if s.onReady != nil {
		tasks.Go(func() {
			if s.awaitReady(ctx) {
				s.onReady(s.publicURL() + console.Path)
			}
		})
	}
	waitForBackups := s.runBackups(ctx)
	return func() {
		waitForBackups()
		tasks.Wait()
	}
}

// awaitReady waits until the node accepts requests. It returns false if the context ends first.
func (s *nodeServer) awaitReady(ctx context.Context) bool {
	for s.node.Ready() != nil {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			return false
		}
	}
	return true
}

func (s *nodeServer) done() <-chan struct{} { return s.node.Done() }

func (s *nodeServer) err() error {
	err := s.node.Err()
	if cluster.Refused(err) { // The cluster can refuse a node only after the node has connected.
		return cli.Refuse(err)
	}
	return fmt.Errorf("the node stopped: %w", err)
}

func (s *nodeServer) close(ctx context.Context) error {
	if err := s.node.Shutdown(ctx); err != nil {
		return fmt.Errorf("leaving the cluster: %w", err)
	}
	return nil
}

// Ready implements httpapi.Cluster.
func (s *nodeServer) Ready() error {
	if s.stopping.Load() {
		return errStopping
	}
	return s.node.Ready()
}

// Role implements httpapi.Cluster.
func (s *nodeServer) Role() string {
	if s.stopping.Load() {
		return ""
	}
	return s.node.Role()
}

// Status implements httpapi.Cluster.
func (s *nodeServer) Status(ctx context.Context) admin.ClusterStatus {
	status := s.node.Status(ctx)
	if s.gateway != nil {
		status.Hints = append(status.Hints, s.gateway.Hints()...)
	}
	return status
}
