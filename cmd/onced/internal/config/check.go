package config

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/wire"
)

// Limits of settings.
const (
	MinCacheSize Bytes = 16 << 20

	MinElectionTimeout = 100 * time.Millisecond // With less, a slow disk can cause elections.
	MaxElectionTimeout = 30 * time.Second
	MinRequestTimeout  = 100 * time.Millisecond
	MaxRequestTimeout  = 10 * time.Minute
	MinDrainTimeout    = 100 * time.Millisecond
	MaxDrainTimeout    = 24 * time.Hour
	MaxShutdownDelay   = time.Hour
	MinTenantRate      = 0.001
	MaxTenantRate      = 1e6
	MaxTenantBurst     = 1_000_000
	// MaxBodyBytes keeps log entries small enough that they do not delay heartbeats.
	MaxBodyBytes Bytes = 8 << 20
)

// checker collects the first failed requirement.
type checker struct{ err error }

// require fails with a message unless ok is true.
func (c *checker) require(ok bool, format string, args ...any) {
	if !ok && c.err == nil {
		c.err = fmt.Errorf(format, args...)
	}
}

// valid fails with err, if it is not nil, after the name of the setting.
func (c *checker) valid(setting string, err error) {
	c.require(err == nil, "%s: %w", setting, err)
}

func (c *checker) between(setting string, value, low, high time.Duration) {
	c.require(value >= low && value <= high, "%s: %s is out of range; use %s to %s", setting, value, low, high)
}

func (c *checker) logging(level, format string) {
	c.valid("log_level", oneOf(level, "debug", "info", "warn", "error"))
	c.valid("log_format", oneOf(format, "text", "json"))
}

func (c *checker) clusterID(id string) {
	c.require(id == "" || wire.IsClusterID(id), "cluster_id: %q is invalid; use the 32 hexadecimal digits that onced status shows", id)
}

func (c *checker) traceRatio(ratio float64) {
	c.require(ratio >= 0 && ratio <= 1, "trace_ratio: %g is out of range; use 0 to 1, such as 0.01 for one request in 100", ratio)
}

func (s *Serve) check() error {
	var c checker
	c.valid("node_id", peer.CheckNodeID(s.NodeID))
	c.require(s.DataDir != "", "data_dir: the path must not be empty")
	c.valid("http_addr", checkListenAddr(s.HTTPAddr))
	c.valid("gateway_addr", checkListenAddr(s.GatewayAddr))
	s.checkRedis(&c)
	s.checkCluster(&c)
	s.checkExposure(&c)
	s.checkBackups(&c)
	if s.Receiver != nil {
		c.between("notify_after", s.NotifyAfter, time.Second, maxNotifyAfter)
	}

	c.require(s.TenantRate == 0 || s.TenantRate >= MinTenantRate && s.TenantRate <= MaxTenantRate, // also refuses NaN
		"tenant_rate: %g is out of range; use %g to %g reserves per second, or 0 for no limit", s.TenantRate, MinTenantRate, MaxTenantRate)
	c.require(s.TenantBurst >= 0 && s.TenantBurst <= MaxTenantBurst,
		"tenant_burst: %d is out of range; use 1 to %d, or 0 for one second's worth of reserves", s.TenantBurst, MaxTenantBurst)
	c.require(s.TenantBurst == 0 || s.TenantRate > 0, "tenant_burst: it has no effect without tenant_rate; set both")
	c.require(s.TenantMaxKeys >= 0, "tenant_max_keys: %d is negative; use 0 for no limit", s.TenantMaxKeys)

	c.between("request_timeout", s.RequestTimeout, MinRequestTimeout, MaxRequestTimeout)
	c.between("election_timeout", s.ElectionTimeout, MinElectionTimeout, MaxElectionTimeout)
	c.between("shutdown_delay", s.ShutdownDelay.Duration(true), 0, MaxShutdownDelay)
	c.between("drain_timeout", s.DrainTimeout, MinDrainTimeout, MaxDrainTimeout)
	for name, size := range map[string]Bytes{"max_request_bytes": s.MaxRequestBytes, "max_response_bytes": s.MaxResponseBytes} {
		c.require(size > 0 && size <= MaxBodyBytes, "%s: %s is out of range; use 1 to %s", name, size, MaxBodyBytes)
	}
	c.require(s.CacheSize == 0 || s.CacheSize >= MinCacheSize, "cache_size: %d bytes are too few; use at least %s, or 0 for the default", s.CacheSize, MinCacheSize)
	c.traceRatio(s.TraceRatio)
	c.logging(s.LogLevel, s.LogFormat)
	return c.err
}

func (s *Serve) checkRedis(c *checker) {
	if s.RedisAddr != "" {
		c.valid("redis_addr", checkListenAddr(s.RedisAddr))
	}
	c.require(s.RedisInFlight == nil || s.RedisAddr != "", "redis_in_flight: it has no effect without redis_addr; set both")
	c.markers(s.RedisInFlight)
}

// checkCluster checks that the nodes can find each other.
func (s *Serve) checkCluster(c *checker) {
	c.valid("cluster_addr", checkListenAddr(s.ClusterAddr))
	c.valid("cluster_advertise", checkListenAddr(s.ClusterAdvertise))
	host, _, _ := net.SplitHostPort(s.ClusterAdvertise)
	ip := net.ParseIP(host)
	c.require(host != "" && !ip.IsUnspecified(), "cluster_advertise: set it to an address that other nodes can reach, because %s is not one", s.ClusterAdvertise)
	if s.Replace != "" {
		c.valid("replace", peer.CheckNodeID(s.Replace))
		c.require(s.Join != "" || len(s.Peers) > 1, "replace: the node cannot find the other members; set peers or join")
	}
	c.clusterID(s.ClusterID)
	if s.Join != "" {
		c.require(len(s.Peers) == 0, "join: peers is set too; set only join to add a node to a running cluster, or only peers to create one")
		c.valid("join", peer.CheckAddr(s.Join))
		c.valid("cluster_advertise", peer.CheckAddr(s.ClusterAdvertise))
	}
	if len(s.Peers) == 0 {
		return
	}
	_, port, _ := net.SplitHostPort(s.ClusterAddr)
	c.require(port != "0", "cluster_addr: other nodes cannot find port 0; set a port")
	seen := map[string]bool{}
	var names []string
	for _, p := range s.Peers {
		names = append(names, p.ID)
		c.valid("peers", peer.CheckNodeID(p.ID))
		c.valid("peers", peer.CheckAddr(p.Addr))
		c.require(!seen[p.ID] && !seen[p.Addr], "peers: %s=%s repeats a name or an address", p.ID, p.Addr)
		seen[p.ID], seen[p.Addr] = true, true
	}
	own := s.Peers.Addr(s.NodeID)
	c.require(own != "", "peers: this node, %s, is not in the list; set node_id, which is the host name by default, "+
		"to this node's name in the list (%s), or add the node to the list on every node", s.NodeID, strings.Join(names, ", "))
	c.require(own == s.ClusterAdvertise, "cluster_advertise: it is %s, but peers has %s for this node; use the same address", s.ClusterAdvertise, own)
}

// checkExposure checks that other machines cannot use the cluster without credentials.
func (s *Serve) checkExposure(c *checker) {
	files := s.ClusterTLSCert != "" && s.ClusterTLSKey != "" && s.ClusterTLSCA != ""
	c.require(files || s.ClusterTLSCert+s.ClusterTLSKey+s.ClusterTLSCA == "", "cluster_tls_cert, cluster_tls_key, cluster_tls_ca: set all three or none")
	c.require((s.HTTPTLSCert == "") == (s.HTTPTLSKey == ""), "http_tls_cert, http_tls_key: set both or neither")
	c.require(!s.NoAuth || s.TokensFile == "", "no_auth: tokens_file is set too; set only one of them")

	cluster := []string{s.ClusterAddr, s.ClusterAdvertise}
	for _, p := range s.Peers {
		cluster = append(cluster, p.Addr)
	}
	if s.Join != "" {
		cluster = append(cluster, s.Join)
	}
	for _, addr := range cluster {
		c.require(files || s.Secret.Value != nil || IsLoopback(addr),
			"cluster_secret_file: set it (or cluster_tls_cert, _key, and _ca), because other machines can reach %s and could write to the table", addr)
	}
	exposed := append([]string{s.HTTPAddr}, cluster...)
	if s.Gateway != nil {
		exposed = append(exposed, s.GatewayAddr)
	}
	if s.RedisAddr != "" {
		exposed = append(exposed, s.RedisAddr)
	}
	for _, addr := range exposed {
		c.require(s.NoAuth || s.TokensFile != "" || IsLoopback(addr),
			"tokens_file: set it, or set no_auth to let every caller in, because other machines can reach %s", addr)
	}
}

func (g *Gateway) check() error {
	var c checker
	c.valid("http_addr", checkListenAddr(g.HTTPAddr))
	c.valid("gateway_addr", checkListenAddr(g.GatewayAddr))
	c.clusterID(g.ClusterID)
	// The file overrides ONCED_TOKEN, which operators set to their own token for the other commands.
	c.require(g.Token == "" || g.TokenFile == "" || g.Token == os.Getenv(EnvName("token")), "token: token_file is set too; set only one of them")
	c.between("request_timeout", g.RequestTimeout, MinRequestTimeout, MaxRequestTimeout)
	c.between("shutdown_delay", g.ShutdownDelay.Duration(true), 0, MaxShutdownDelay)
	c.between("drain_timeout", g.DrainTimeout, MinDrainTimeout, MaxDrainTimeout)
	c.traceRatio(g.TraceRatio)
	c.logging(g.LogLevel, g.LogFormat)
	return c.err
}

// checkListenAddr returns an error unless addr is HOST:PORT with a numeric port. The host can be empty.
func checkListenAddr(addr string) error {
	_, port, err := net.SplitHostPort(addr)
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	if err != nil {
		return fmt.Errorf("%q is not HOST:PORT", addr)
	}
	return nil
}

// IsLoopback reports whether only this machine can reach addr. It does not resolve names other than localhost, because
// their meaning can change.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && (host == "localhost" || net.ParseIP(host).IsLoopback())
}

func oneOf(value string, choices ...string) error {
	if !slices.Contains(choices, value) {
		return fmt.Errorf("%q is unknown; use %s", value, strings.Join(choices, ", "))
	}
	return nil
}
