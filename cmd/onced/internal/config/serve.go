// Package config reads the settings of onced serve and onced gateway.
//
// Every setting has one name, written in three ways: --node-id on the command line, ONCED_NODE_ID in the environment,
// and node_id in the YAML file. A flag overrides the environment, which overrides the file, which overrides the
// default. [Load] and [LoadGateway] merge these sources and refuse settings that are invalid or unsafe, with a
// one-line error.
package config

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/onced/onced/cmd/onced/internal/notify"
	"github.com/onced/onced/cmd/onced/internal/secretfile"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/s3"
	"github.com/onced/onced/internal/usertext"
)

// Serve contains the settings of onced serve. The command line parser reads the tags, and scripts/reference writes
// docs/settings.md from them. Parentheses at the end of a help text contain the default. The settings that have kong:"-"
// exist only in the file, and are nil without it.
type Serve struct {
	Config string `name:"config" yaml:"-" placeholder:"FILE" help:"YAML file with the gateway's routes and any of these settings, with _ instead of - in their names."`

	NodeID            string `name:"node-id" yaml:"node_id" placeholder:"NAME" help:"Name of this node in the cluster (the host name)."`
	DataDir           string `name:"data-dir" yaml:"data_dir" placeholder:"DIR" default:"./onced-data" help:"Directory for this node's log and key table (${default})."`
	CacheSize         Bytes  `name:"cache-size" yaml:"cache_size" placeholder:"SIZE" help:"Memory limit of the cache for finding keys, from 16MiB to half of the usable memory. 0 selects the default (a quarter of the usable memory)."`
	EncryptionKeyFile string `name:"encryption-key-file" yaml:"encryption_key_file" placeholder:"FILE" help:"Keys that encrypt the data directory and backups, one from onced secret on each line. The first key encrypts new data as soon as all nodes have it. SIGHUP reloads the file (off)."`
	// LogStore lets Load refuse a flag of earlier releases with an explanation.
	LogStore string `name:"log-store" yaml:"-" hidden:""`

	HTTPAddr         string        `group:"API" name:"http-addr" yaml:"http_addr" placeholder:"HOST:PORT" default:"127.0.0.1:8480" help:"Address for the HTTP API (${default})."`
	HTTPTLSCert      string        `group:"API" name:"http-tls-cert" yaml:"http_tls_cert" placeholder:"FILE" help:"Certificate chain for the API and the Redis port, in PEM. SIGHUP reloads it."`
	HTTPTLSKey       string        `group:"API" name:"http-tls-key" yaml:"http_tls_key" placeholder:"FILE" help:"Private key of --http-tls-cert."`
	TokensFile       string        `group:"API" name:"tokens-file" yaml:"tokens_file" placeholder:"FILE" help:"API tokens that the node accepts, each as a line from onced token new. SIGHUP reloads the file."`
	NoAuth           bool          `group:"API" name:"no-auth" yaml:"no_auth" help:"Do not require API tokens. Every caller has all roles and names its tenant in the Onced-Tenant header."`
	RequestTimeout   time.Duration `group:"API" name:"request-timeout" yaml:"request_timeout" placeholder:"DURATION" default:"10s" help:"Time limit of a call, not counting the time that the caller asks to wait for a running operation (${default})."`
	MaxRequestBytes  Bytes         `group:"API" name:"max-request-bytes" yaml:"max_request_bytes" placeholder:"SIZE" default:"1MiB" help:"Largest request body (${default})."`
	MaxResponseBytes Bytes         `group:"API" name:"max-response-bytes" yaml:"max_response_bytes" placeholder:"SIZE" default:"1MiB" help:"Largest response body or Redis value that is stored (${default})."`
	RedisAddr        string        `group:"API" name:"redis-addr" yaml:"redis_addr" placeholder:"HOST:PORT" help:"Address for Redis clients. It uses the same certificate and API tokens as the HTTP API (off)."`

	ClusterAddr       string        `group:"Cluster" name:"cluster-addr" yaml:"cluster_addr" placeholder:"HOST:PORT" default:"127.0.0.1:8481" help:"Address for connections from other nodes (${default})."`
	ClusterAdvertise  string        `group:"Cluster" name:"cluster-advertise" yaml:"cluster_advertise" placeholder:"HOST:PORT" help:"Address at which other nodes reach this one (its entry in --peers, or --cluster-addr)."`
	Peers             Peers         `group:"Cluster" name:"peers" yaml:"peers" placeholder:"ID=HOST:PORT,..." help:"The nodes that create the cluster, such as n1=host1:8481,n2=host2:8481. Set the same list on every node. Without --peers or --join, the node forms a cluster of its own."`
	Join              string        `group:"Cluster" name:"join" yaml:"join" placeholder:"HOST:PORT" help:"Cluster address of a node whose cluster this node joins, instead of --peers. The new node votes as soon as it has caught up. A node that has created a cluster and is still alone in it refuses this setting."`
	Replace           string        `group:"Cluster" name:"replace" yaml:"replace" placeholder:"NAME" help:"Name of a dead member. If the data directory is empty, this node takes that member's place after it has been silent for a minute. Requires --peers or --join."`
	ClusterID         string        `group:"Cluster" name:"cluster-id" yaml:"cluster_id" placeholder:"ID" help:"The cluster's ID, from onced status. With it, the node never creates a cluster, and refuses the data and the nodes of other clusters."`
	ClusterSecretFile string        `group:"Cluster" name:"cluster-secret-file" yaml:"cluster_secret_file" placeholder:"FILE" help:"Secret that all nodes share, from onced secret. They derive certificates for mutual TLS from it."`
	ClusterTLSCert    string        `group:"Cluster" name:"cluster-tls-cert" yaml:"cluster_tls_cert" placeholder:"FILE" help:"This node's certificate for mutual TLS, in PEM, instead of a secret."`
	ClusterTLSKey     string        `group:"Cluster" name:"cluster-tls-key" yaml:"cluster_tls_key" placeholder:"FILE" help:"Private key of --cluster-tls-cert."`
	ClusterTLSCA      string        `group:"Cluster" name:"cluster-tls-ca" yaml:"cluster_tls_ca" placeholder:"FILE" help:"CA of the nodes. It must not sign any other certificates."`
	ElectionTimeout   time.Duration `group:"Cluster" name:"election-timeout" yaml:"election_timeout" placeholder:"DURATION" default:"400ms" help:"Time without contact from the leader before an election. Set the same value on every node (${default})."`

	GatewayAddr       string `group:"Gateway" name:"gateway-addr" yaml:"gateway_addr" placeholder:"HOST:PORT" help:"Address for the gateway, if there are routes (gateway.addr in the file, or 127.0.0.1:8080)."`
	GatewaySecretFile string `group:"Gateway" name:"gateway-secret-file" yaml:"gateway_secret_file" placeholder:"FILE" help:"Secret for fingerprints and accounts, the same for all gateways of a service (the cluster's secret)."`

	TenantRate    float64 `group:"Limits for each tenant" name:"tenant-rate" yaml:"tenant_rate" placeholder:"N" help:"Reserves per second that this node accepts from a tenant, including 'SET NX' on the Redis port (unlimited)."`
	TenantBurst   Count   `group:"Limits for each tenant" name:"tenant-burst" yaml:"tenant_burst" placeholder:"N" help:"Reserves that a tenant can send at once after a pause (one second's worth)."`
	TenantMaxKeys Count   `group:"Limits for each tenant" name:"tenant-max-keys" yaml:"tenant_max_keys" placeholder:"N" help:"Records that a tenant can have, including Redis keys. Set the same value on every node (unlimited)."`

	BackupDir      string        `group:"Backups" name:"backup-dir" yaml:"backup_dir" placeholder:"DIR" help:"Directory for scheduled backups, outside the data directory. For a bucket, set backup_s3 in the file instead (off)."`
	BackupInterval time.Duration `group:"Backups" name:"backup-interval" yaml:"backup_interval" placeholder:"DURATION" default:"1h" help:"Time between backups, from 1s to 168h (${default})."`
	BackupKeep     Count         `group:"Backups" name:"backup-keep" yaml:"backup_keep" placeholder:"N" default:"24" help:"Number of backups to keep (${default})."`
	BackupS3       *s3.Config    `kong:"-" group:"Backups" name:"backup-s3" yaml:"backup_s3" help:"Bucket for scheduled backups, with the same options as blobs.s3 of a gateway (off)."`

	NotifyURL        string        `group:"Notifications" name:"notify-url" yaml:"notify_url" placeholder:"URL" help:"Send a signed webhook to this URL when an outcome stays unknown, and when it is settled. Set the same value on every node (off)."`
	NotifySecretFile string        `group:"Notifications" name:"notify-secret-file" yaml:"notify_secret_file" placeholder:"FILE" help:"Secret that signs the webhooks, from onced secret or from the receiver. Required with --notify-url."`
	NotifyAfter      time.Duration `group:"Notifications" name:"notify-after" yaml:"notify_after" placeholder:"DURATION" default:"1m" help:"How long an outcome must stay unknown after a lookup could have settled it, from 1s to 30d (${default})."`

	ShutdownDelay   Delay         `group:"Operations" name:"shutdown-delay" yaml:"shutdown_delay" placeholder:"DURATION" help:"How long the process keeps serving after SIGTERM while its health checks fail. With 'auto', that is 8s if a load balancer checks the process, and otherwise 0s (auto)."`
	DrainTimeout    time.Duration `group:"Operations" name:"drain-timeout" yaml:"drain_timeout" placeholder:"DURATION" help:"How long a shutdown waits for requests in flight (the longest timeout of a route, at least 10s)."`
	MetricsByTenant bool          `group:"Operations" name:"metrics-by-tenant" yaml:"metrics_by_tenant" help:"Add the tenant label to the counters of reserves in /metrics. Avoid it with many tenants, because each one adds time series."`
	TraceEndpoint   string        `group:"Operations" name:"trace-endpoint" yaml:"trace_endpoint" placeholder:"URL" help:"Send OpenTelemetry traces to this OTLP/HTTP receiver, such as http://127.0.0.1:4318 (off)."`
	TraceRatio      float64       `group:"Operations" name:"trace-ratio" yaml:"trace_ratio" placeholder:"RATIO" default:"0.01" help:"Sampling ratio for requests without a traceparent header, from 0 to 1 (${default})."`
	LogLevel        string        `group:"Operations" name:"log-level" yaml:"log_level" placeholder:"LEVEL" default:"info" help:"Lowest level that is logged: debug, info, warn, or error (${default})."`
	LogFormat       string        `group:"Operations" name:"log-format" yaml:"log_format" placeholder:"FORMAT" default:"text" help:"Format of the log: text or json (${default})."`

	RedisInFlight redistable.MarkerList `kong:"-" group:"API" name:"redis-in-flight" yaml:"redis_in_flight" help:"Describes the Redis values that mark a running operation, so that onced can find stuck keys."`
	Gateway       *gateway.Config       `kong:"-" group:"Gateway" yaml:"gateway" help:"The service to protect, and its routes. Without this block, the node runs no gateway. See docs/routes.md."`

	// Secrets is the content of ClusterSecretFile, and Secret its newest one. Without a file of its own, GatewaySecret is
	// Secrets.Gateway.
	Secrets       secretfile.File `kong:"-" yaml:"-"`
	Secret        usertext.Secret `kong:"-" yaml:"-"`
	GatewaySecret usertext.Secret `kong:"-" yaml:"-"`
	// EncryptionKeys is the content of EncryptionKeyFile.
	EncryptionKeys crypt.Ring `kong:"-" yaml:"-"`
	// Receiver contains NotifyURL and the content of NotifySecretFile. It is nil if notifications are off.
	Receiver *notify.Receiver `kong:"-" yaml:"-"`
}

// Load returns the settings of a node. parsed contains the values of flags and environment variables, and defaults
// for all other settings. isSet reports whether a flag or its environment variable was set.
func Load(parsed Serve, isSet func(flag string) bool) (_ Serve, err error) {
	if isSet("log-store") {
		return Serve{}, errors.New("--log-store or ONCED_LOG_STORE " + logStoreRemoved)
	}
	s := parsed
	file, err := merge(parsed.Config, &s, parsed, isSet)
	if err != nil {
		return Serve{}, err
	}
	defer func() { err = file.locate(err) }()
	s.LogLevel, s.LogFormat = cleanLevel(s.LogLevel), strings.ToLower(s.LogFormat)
	clearIfOff(&s.RedisAddr, &s.BackupDir, &s.TraceEndpoint)
	if s.NodeID == "" {
		if s.NodeID, err = os.Hostname(); err != nil {
			return Serve{}, fmt.Errorf("node_id: %w; set it", err)
		}
	}
	if s.ClusterAdvertise == "" {
		s.ClusterAdvertise = s.Peers.Addr(s.NodeID)
	}
	if s.ClusterAdvertise == "" {
		s.ClusterAdvertise = s.ClusterAddr
	}
	if err := s.readSecretFiles(); err != nil {
		return Serve{}, err
	}
	if s.EncryptionKeys, err = ReadEncryptionKeys(s.EncryptionKeyFile, s.DataDir, s.BackupDir); err != nil {
		return Serve{}, err
	}
	if s.Receiver, err = s.readReceiver(); err != nil {
		return Serve{}, err
	}
	if err := completeGateway(s.Gateway, &s.GatewayAddr, &s.DrainTimeout); err != nil {
		return Serve{}, err
	}
	return s, s.check()
}

// TokensInClear reports whether the tokens of calls to addr, which is http_addr or redis_addr, travel over the network
// unencrypted.
func (s *Serve) TokensInClear(addr string) bool {
	return s.TokensFile != "" && s.HTTPTLSCert == "" && addr != "" && !IsLoopback(addr)
}
