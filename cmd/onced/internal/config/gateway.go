package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/usertext"
)

// Gateway contains the settings of onced gateway. Settings that Serve also has mean the same thing.
type Gateway struct {
	Config string `name:"config" yaml:"-" placeholder:"FILE" help:"YAML file with the gateway's routes and any of these settings, with _ instead of - in their names."`

	Nodes     string `group:"Cluster" name:"nodes" yaml:"nodes" placeholder:"URL,..." default:"http://127.0.0.1:8480" help:"API addresses of all nodes. The gateway prefers the leader (${default})."`
	ClusterID string `group:"Cluster" name:"cluster-id" yaml:"cluster_id" placeholder:"ID" help:"The cluster's ID, from onced status. With it, the gateway never uses another cluster, not even a restored one."`
	CA        string `group:"Cluster" name:"ca" yaml:"ca" placeholder:"FILE" help:"CA certificates for https:// nodes, in PEM. SIGHUP reloads them (the system's)."`
	Token     string `group:"Cluster" name:"token" yaml:"token" placeholder:"TOKEN" help:"API token with the gateway role. Prefer --token-file, because other users of this machine can see flags."`
	TokenFile string `group:"Cluster" name:"token-file" yaml:"token_file" placeholder:"FILE" help:"File with the API token. It overrides ONCED_TOKEN, and SIGHUP reloads it."`

	GatewayAddr       string        `group:"Gateway" name:"gateway-addr" yaml:"gateway_addr" placeholder:"HOST:PORT" help:"Address for the gateway (gateway.addr in the file, or 127.0.0.1:8080)."`
	GatewaySecretFile string        `group:"Gateway" name:"gateway-secret-file" yaml:"gateway_secret_file" placeholder:"FILE" help:"Secret for fingerprints and accounts, the same for all gateways of a service, including those in the nodes."`
	RequestTimeout    time.Duration `group:"Gateway" name:"request-timeout" yaml:"request_timeout" placeholder:"DURATION" default:"10s" help:"How long a request waits for the cluster's decision, not counting the route's wait (${default})."`

	HTTPAddr        string        `group:"Operations" name:"http-addr" yaml:"http_addr" placeholder:"HOST:PORT" default:"127.0.0.1:8482" help:"Address for /healthz, /readyz, and /metrics, which require no API token (${default})."`
	ShutdownDelay   Delay         `group:"Operations" name:"shutdown-delay" yaml:"shutdown_delay" placeholder:"DURATION" help:"How long the process keeps serving after SIGTERM while its health checks fail. With 'auto', that is 8s if a load balancer checks the process, and otherwise 0s (auto)."`
	DrainTimeout    time.Duration `group:"Operations" name:"drain-timeout" yaml:"drain_timeout" placeholder:"DURATION" help:"How long a shutdown waits for requests in flight (the longest timeout of a route, at least 10s)."`
	MetricsByTenant bool          `group:"Operations" name:"metrics-by-tenant" yaml:"metrics_by_tenant" help:"Add the tenant label to the counters of reserves in /metrics. Avoid it with many tenants, because each one adds time series."`
	TraceEndpoint   string        `group:"Operations" name:"trace-endpoint" yaml:"trace_endpoint" placeholder:"URL" help:"Send OpenTelemetry traces to this OTLP/HTTP receiver, such as http://127.0.0.1:4318 (off)."`
	TraceRatio      float64       `group:"Operations" name:"trace-ratio" yaml:"trace_ratio" placeholder:"RATIO" default:"0.01" help:"Sampling ratio for requests without a traceparent header, from 0 to 1 (${default})."`
	LogLevel        string        `group:"Operations" name:"log-level" yaml:"log_level" placeholder:"LEVEL" default:"info" help:"Lowest level that is logged: debug, info, warn, or error (${default})."`
	LogFormat       string        `group:"Operations" name:"log-format" yaml:"log_format" placeholder:"FORMAT" default:"text" help:"Format of the log: text or json (${default})."`

	Gateway *gateway.Config `kong:"-" yaml:"gateway" help:"The service to protect, and its routes. This block is required. See docs/routes.md."`

	Secret   usertext.Secret `kong:"-" yaml:"-"` // content of GatewaySecretFile
	NodeList []string        `kong:"-" yaml:"-"` // base URLs of Nodes
}

// LoadGateway is like Load, but for onced gateway. It does not read the token. See ReadToken.
func LoadGateway(parsed Gateway, isSet func(flag string) bool) (_ Gateway, err error) {
	g := parsed
	file, err := merge(parsed.Config, &g, parsed, isSet)
	if err != nil {
		return Gateway{}, err
	}
	defer func() { err = file.locate(err) }()
	g.LogLevel, g.LogFormat = cleanLevel(g.LogLevel), strings.ToLower(g.LogFormat)
	clearIfOff(&g.TraceEndpoint)
	if g.Gateway == nil {
		return Gateway{}, errors.New("config: set it to a file with a gateway block")
	}
	if g.Secret, err = readSecret("gateway_secret_file", g.GatewaySecretFile); err != nil {
		return Gateway{}, err
	}
	if err := completeGateway(g.Gateway, &g.GatewayAddr, &g.DrainTimeout); err != nil {
		return Gateway{}, err
	}
	if g.NodeList, err = remote.ParseNodes(g.Nodes); err != nil {
		return Gateway{}, fmt.Errorf("nodes: %w", err)
	}
	return g, g.check()
}

// completeGateway sets the gateway's address, which can come from a setting or from the block in the file, and the
// drain timeout. block is nil if there is no gateway.
func completeGateway(block *gateway.Config, addr *string, drain *time.Duration) error {
	const defaultAddr, minDrain = "127.0.0.1:8080", 10 * time.Second
	if block == nil {
		if *addr != "" {
			return errors.New("gateway_addr: there is no gateway; add a gateway block to the configuration file")
		}
		*addr, *drain = defaultAddr, cmp.Or(*drain, minDrain)
		return nil
	}
	*addr = cmp.Or(*addr, block.Addr, defaultAddr)
	block.Addr = *addr
	if err := block.Validate(); err != nil {
		return disk.Explain(err)
	}
	*drain = cmp.Or(*drain, max(minDrain, block.LongestTimeout()))
	return nil
}

// ReadToken returns the token for the nodes, or "" if none is set.
func (g *Gateway) ReadToken() (string, error) {
	if g.TokenFile == "" {
		return g.Token, nil
	}
	token, err := usertext.Word(g.TokenFile)
	if errors.As(err, new(*fs.PathError)) {
		return "", fmt.Errorf("token_file: %w", err)
	} else if err != nil {
		return "", fmt.Errorf("token_file: %w; put the first line of `onced token new` into it", err)
	}
	return token, nil
}

// TokenInClear reports whether the token travels over the network unencrypted.
func (g *Gateway) TokenInClear() bool {
	for _, node := range g.NodeList {
		u, err := url.Parse(node)
		if err == nil && u.Scheme == "http" && !IsLoopback(net.JoinHostPort(u.Hostname(), "80")) {
			return g.Token != "" || g.TokenFile != ""
		}
	}
	return false
}
