package routes

import (
	"time"

	"github.com/onced/onced/fingerprint"
	"github.com/onced/onced/internal/s3"
)

// Config is the gateway block of the configuration file, as written. The file is decoded strictly, so that an
// unknown option is an error. See docs/routes.md for the options.
type Config struct {
	Addr     string  `yaml:"addr"`                 // host:port; the command listens there
	Upstream string  `yaml:"upstream"`             // http://host:port, https://host:port, or h2c://host:port
	Tenant   string  `yaml:"account" was:"tenant"` // required: header:NAME, jwt:CLAIM, cookie:NAME, authorization, authorize:PART, or single
	Routes   []Route `yaml:"routes"`               // the first match applies
	Service  string  `yaml:"service"`              // the name of the service, the same on all its gateways

	JWTKeys       string `yaml:"jwt_keys"`        // URL or file with the public keys that verify tokens; for jwt:CLAIM
	JWTSecretFile string `yaml:"jwt_secret_file"` // the secret that verifies tokens, instead of JWTKeys
	JWTIssuer     string `yaml:"jwt_issuer"`      // the iss of valid tokens, or several, one on each line; "" means any
	JWTAudience   string `yaml:"jwt_audience"`    // an aud of valid tokens; "" means any

	Authorize        string   `yaml:"authorize"`         // the default of the routes' option
	AuthorizeCache   Duration `yaml:"authorize_cache"`   // 5s, how long the service's grant counts
	AuthorizeTimeout Duration `yaml:"authorize_timeout"` // 5s

	TLSCert     string   `yaml:"tls_cert"`     // PEM file with the listener's certificate
	TLSKey      string   `yaml:"tls_key"`      // PEM file with its key
	UpstreamCA  string   `yaml:"upstream_ca"`  // PEM file with the certificate authorities for an https upstream; "" means the system's
	CORSOrigins []string `yaml:"cors_origins"` // origins whose pages can read errors and replays

	ProbeHeaders map[string]string `yaml:"lookup_headers" was:"probe_headers"` // credentials for lookups that cannot use the client's headers

	Blobs         *Blobs   `yaml:"blobs"`           // where large responses are stored; nil means nowhere
	DetectWindow  Duration `yaml:"detect_window"`   // 1m; 0s disables the detection of clients that change keys
	MaxBodyMemory Size     `yaml:"max_body_memory"` // 256MiB, for the bodies of all requests
	HeaderTimeout Duration `yaml:"header_timeout"`  // 10s, for the headers of a request; changes require a restart
	BodyTimeout   Duration `yaml:"body_timeout"`    // 10s, the longest pause in the body of a protected request
	MinBodyRate   Size     `yaml:"min_body_rate"`   // 2KiB per second
}

// Route is an entry of Config.Routes.
type Route struct {
	Match             string              `yaml:"match"`                          // METHOD /path/{name}/*; without a method, POST and PATCH
	Key               string              `yaml:"key"`                            // required (default), optional, or off
	KeyFrom           []KeySource         `yaml:"key_from"`                       // the first source that is present; by default, header:Idempotency-Key
	KeyPattern        string              `yaml:"key_pattern"`                    // a regular expression for the whole key
	Authorize         string              `yaml:"authorize"`                      // asks the service about the caller, such as GET /whoami; off, or by default the gateway's
	Scope             string              `yaml:"scope"`                          // account or route; by default, the contract's
	Contract          string              `yaml:"contract"`                       // default, ietf, stripe, realtime, acp, or webhook
	Lease             Duration            `yaml:"lease"`                          // 30s
	Timeout           Duration            `yaml:"timeout"`                        // 30s, for the whole operation at the upstream
	Retention         Duration            `yaml:"retention"`                      // by default, the contract's
	Tombstone         Duration            `yaml:"tombstone"`                      // 0s
	Wait              Duration            `yaml:"wait"`                           // 0s
	OnUnknown         string              `yaml:"on_unknown"`                     // hold, retry, or probe; by default, the contract's
	Probe             string              `yaml:"lookup" was:"probe"`             // the lookup for on_unknown: probe
	ProbeAfter        Duration            `yaml:"lookup_after" was:"probe_after"` // by default, Timeout
	Store             []string            `yaml:"store"`                          // by default, the contract's
	Release           []string            `yaml:"release"`                        // by default, the contract's
	Fingerprint       Fingerprint         `yaml:"fingerprint"`
	KeepHeaders       []string            `yaml:"keep_headers"`                             // headers to replay that are left out by default
	OmitResponse      bool                `yaml:"omit_response"`                            // stores only the status of a response
	MaxRequest        Size                `yaml:"max_request"`                              // 1MiB
	MaxResponse       Size                `yaml:"max_response"`                             // 1MiB
	MaxConcurrent     Count               `yaml:"max_concurrent"`                           // 1024 requests at the upstream
	ReuseConnections  bool                `yaml:"reuse_connections"`                        // to the upstream
	RetentionByStatus map[string]Duration `yaml:"retention_by_status"`                      // by code or class; the code takes precedence
	Mode              string              `yaml:"mode"`                                     // protect (default) or observe
	ProbeByAccount    bool                `yaml:"lookup_by_account" was:"probe_by_account"` // the lookup finds only the operations of the request's account
	Labels            map[string]string   `yaml:"labels"`                                   // the part of a request that has each value, such as path:order
	OncePer           *Guard              `yaml:"once_per"`                                 // refuses a new key while another one is running, is unknown, or may have succeeded
	OneAtATime        *Guard              `yaml:"one_at_a_time"`                            // refuses a new key while another one is running or unknown
	Pays              *Pays               `yaml:"pays"`                                     // asks the service whether the order is paid before each attempt
}

// Fingerprint determines which parts of two requests are compared.
type Fingerprint struct {
	Body         fingerprint.Mode `yaml:"body"`          // auto (default), raw, or none
	Headers      []string         `yaml:"headers"`       // request headers to include
	IgnoreFields []string         `yaml:"ignore_fields"` // JSON pointers of fields to leave out
	OnlyFields   []string         `yaml:"only_fields"`   // JSON pointers of the only fields to include
}

// Blobs configures where responses larger than max_response are stored. Exactly one of Dir and S3 is required.
type Blobs struct {
	Dir     string     `yaml:"dir"`      // a directory that all gateways share
	S3      *s3.Config `yaml:"s3"`       // a bucket
	MaxBlob Size       `yaml:"max_blob"` // 256MiB
	Timeout Duration   `yaml:"timeout"`  // 30s, for storing and for opening a response
}

// Validate returns an error for the first option that is invalid. See [ErrorPath].
func (c Config) Validate() error {
	_, err := Compile(c, nil)
	return err
}

// LongestTimeout returns the longest timeout of a protected route, which is how long a shutdown can take. It
// returns 0 if there is no protected route. The configuration must be valid.
func (c Config) LongestTimeout() time.Duration {
	var longest time.Duration
	for _, r := range c.Routes {
		if r.Key != keyOff {
			timeout, _ := r.Timeout.parse(defaultTimeout, 0, maxTimeout)
			longest = max(longest, timeout)
		}
	}
	return longest
}
