package routes

import (
	"time"

	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/s3"
)

// Config is the gateway block of the configuration file, as written. The file is decoded strictly, so that an
// unknown option is an error. An empty field means its default.
//
// The comments of the options, also those in nested blocks, are Markdown. scripts/reference copies them to docs/routes.md.
type Config struct {
	// The address at which the gateway listens. `--gateway-addr` overrides it. A change requires a restart.
	// Default: `127.0.0.1:8080`.
	Addr string `yaml:"addr"`
	// The address of your service, with `http://`, `https://`, or `h2c://`. Required.
	Upstream string `yaml:"upstream"`
	// Where the gateway finds the [account](authorize.md) of a request: `header:NAME`, `jwt:CLAIM`, `cookie:NAME`,
	// `authorization`, `authorize:header:NAME`, `authorize:body:POINTER`, or `single`. Required.
	Tenant string `yaml:"account"`
	// The list of up to 1,000 [routes](#options-of-a-route). The first one that matches a request applies. Default: none.
	Routes []Route `yaml:"routes"`
	// A name for your service, the same on all its gateways. With a name, onced [notices changed settings](changes.md)
	// even after a restart. Default: none.
	Service string `yaml:"service"`
	// A URL or a file with the [public keys](authorize.md#keys-of-the-issuer) that verify JWTs for `account: jwt:CLAIM`.
	// Default: none.
	JWTKeys string `yaml:"jwt_keys"`
	// A file with the shared secret that verifies JWTs with HS256, HS384, or HS512. Use it instead of `jwt_keys`.
	// Default: none.
	JWTSecretFile string `yaml:"jwt_secret_file"`
	// The `iss` that a JWT must have, or a [list](authorize.md#several-issuers) of up to 16 issuers that have the same
	// accounts. Default: any.
	JWTIssuer string `yaml:"jwt_issuer"`
	// The `aud` that a JWT must have, or its `client_id` if it has no `aud`. `""` accepts the tokens of all
	// applications of the issuer. Default: required with `account: jwt:CLAIM`.
	JWTAudience string `yaml:"jwt_audience"`
	// The endpoint of your service that [says who the customer is](authorize.md#authorize-replays), such as `GET /whoami`. It applies to all
	// protected routes. Default: none.
	Authorize string `yaml:"authorize"`
	// How long the gateway remembers that `authorize` has accepted a customer, up to 5 minutes. With `0s`, it calls the
	// endpoint for every request. Default: `5s`.
	AuthorizeCache Duration `yaml:"authorize_cache"`
	// How long the gateway waits for the `authorize` endpoint, up to 1 minute. Default: `5s`.
	AuthorizeTimeout Duration `yaml:"authorize_timeout"`
	// A PEM file with the gateway's certificate. Default: no TLS.
	TLSCert string `yaml:"tls_cert"`
	// A PEM file with the private key for `tls_cert`. Default: no TLS.
	TLSKey string `yaml:"tls_key"`
	// A PEM file with the CA certificates for an `https://` upstream, which then also apply to `pays.lookup`.
	// Default: the system's.
	UpstreamCA string `yaml:"upstream_ca"`
	// The origins whose [pages](gateway.md#browsers) can read the gateway's errors and replays. Default: none.
	CORSOrigins []string `yaml:"cors_origins"`
	// The credentials for [lookups](lookups.md#headers-of-a-lookup) that cannot use the client's headers, such as a
	// `pays.lookup` with a full URL. Default: none.
	ProbeHeaders map[string]string `yaml:"lookup_headers"`
	// A file with a line such as `Authorization: Bearer TOKEN` for each header. Use it instead of `lookup_headers`, to keep
	// secrets out of the routes. Default: none.
	LookupHeadersFile string `yaml:"lookup_headers_file"`
	// Where the gateway stores [large responses](#large-responses). Default: none.
	Blobs *Blobs `yaml:"blobs"`
	// How far back the gateway looks to detect [clients that change keys](gateway.md#clients-that-change-keys), up to
	// 1 hour. `0s` turns the detection off. Default: `1m`.
	DetectWindow Duration `yaml:"detect_window"`
	// The memory for the bodies of all requests in flight. One account can use half of it, or all of it with `account:
	// single`. On a small machine, the default is [lower](performance.md#memory). Default: `256MiB`.
	MaxBodyMemory Size `yaml:"max_body_memory"`
	// How long a client can take to send the URL and the headers, which can have 64 KiB. (Your service's response headers
	// can have 256 KiB.) A change requires a restart. Default: `10s`.
	HeaderTimeout Duration `yaml:"header_timeout"`
	// How long a client can pause while it sends a body. Unprotected requests get at least 30 seconds. Default: `10s`.
	BodyTimeout Duration `yaml:"body_timeout"`
	// The least that a client must send of a protected request's body per second. The default equals 16 kbit/s.
	// Default: `2KiB`.
	MinBodyRate Size `yaml:"min_body_rate"`
}

// Route is an entry of Config.Routes. The names and the order of its fields must stay, because onced doctor compares a
// digest of them between releases. Only in a file does lookup imply its policy, so Go code that sets Probe also sets
// OnUnknown.
type Route struct {
	// The [method and path](#match-requests) of the route's requests, such as `POST /orders/{order}/pay`. A path alone
	// protects POST and PATCH, and also a PUT or DELETE that has a key. Required.
	Match string `yaml:"match"`
	// Whether a request needs a key. With `optional`, requests without a key pass unprotected, unless the route has
	// [`pays`](payments.md#clients-without-keys). With `off`, all requests do. Default: `required`.
	Key string `yaml:"key"`
	// The [parts of a request](#key-sources) that can hold the key. Default: `[header:Idempotency-Key]`.
	KeyFrom []KeySource `yaml:"key_from"`
	// A regular expression that the whole key must match. Default: any key.
	KeyPattern string `yaml:"key_pattern"`
	// Another [endpoint](authorize.md#routes-that-differ) that says who the customer is, or `off` to call none for this route. Default: the
	// gateway's.
	Authorize string `yaml:"authorize"`
	// Within what a key is unique: the `account`, or also the `route`. With `route`, the same key with another method or
	// path is a different key. Default: `account`.
	Scope string `yaml:"scope"`
	// The [format of errors, and some defaults](contracts.md): `default`, `ietf`, `stripe`, `realtime`, `acp`, or
	// `webhook`. Default: `default`.
	Contract string `yaml:"contract"`
	// How long a key stays reserved if its gateway fails, from 100 ms to 24 hours. Default: `30s`.
	Lease Duration `yaml:"lease"`
	// How long the operation can take before its client gets `504`, up to 24 hours. Default: `30s`.
	Timeout Duration `yaml:"timeout"`
	// How long a response is replayed, from 1 second to 400 days. A change affects only new keys.
	// A [later retry](how-it-works.md#late-retries) gets no stored response, so the retention should exceed the
	// period in which your clients retry. Default: `24h`.
	Retention Duration `yaml:"retention"`
	// How long after the retention a retry fails with `key_expired` instead of running again, up to 400 days.
	// With `0s` and a retention of at least 24 hours, the same request
	// [fails until it is 30 days old](how-it-works.md#late-retries). Default: `0s`.
	Tombstone Duration `yaml:"tombstone"`
	// How long a duplicate waits for the running request or its lookup, or a new key for its guard or the circuit breaker, up to 60
	// seconds. If it is not set, a browser that submits a [form](forms.md) waits 10 seconds, and the breaker delays for 30. Default: `0s`.
	Wait Duration `yaml:"wait"`
	// What follows an [unknown outcome](lookups.md): `hold` keeps the key until an operator settles it, `lookup` asks your
	// service, and `retry` lets a retry run the operation again. Default: `hold`.
	OnUnknown string `yaml:"on_unknown"`
	// The request that [asks your service](lookups.md) whether the operation with a key has happened, such as `GET
	// /charges/{key}`. It implies `on_unknown: lookup`, and is refused with another policy. Default: none.
	Probe string `yaml:"lookup"`
	// How long your service [can keep working](lookups.md#the-time-limit) on a request after the gateway has given
	// up. With `hold`, it is also the wait for a [late response](gateway.md#late-responses). Default: the same as `timeout`.
	ProbeAfter Duration `yaml:"lookup_after"`
	// The statuses whose responses are [stored](gateway.md#outcomes). A code overrides its class. The classes exclude 307,
	// 308, and 408. Default: `[2xx, 3xx, 4xx]`.
	Store []string `yaml:"store"`
	// The statuses that mean that nothing happened, so that a retry can run. Default: `[401, 421, 425, 429]`.
	Release []string `yaml:"release"`
	// How the gateway [compares a retry](#fingerprints) with the first request. Default: method, path, query, and body.
	Fingerprint Fingerprint `yaml:"fingerprint"`
	// Which of `Set-Cookie`, `WWW-Authenticate`, and `Date` a replay includes. Default: none.
	KeepHeaders []string `yaml:"keep_headers"`
	// Whether the route [stores only the status](#store-only-the-status) of a response, without the body and the headers.
	// Default: `false`.
	OmitResponse bool `yaml:"omit_response"`
	// The largest request body, before and after decoding, up to 1 GiB and 1/16 of the [memory](performance.md#memory).
	// A larger request gets `413`, and reserves no key. Default: `1MiB`.
	MaxRequest Size `yaml:"max_request"`
	// The largest response that the cluster stores, up to 8 MiB. See [large responses](#large-responses). Default: `1MiB`.
	MaxResponse Size `yaml:"max_response"`
	// The most requests that can be in flight to your service. Replays and late responses do not count. With `key: off`, the default is no
	// limit. Default: `1024`.
	MaxConcurrent Count `yaml:"max_concurrent"`
	// Whether the gateway reuses HTTP/1.1 connections to your service. If a reused connection breaks, the outcome is
	// unknown. Default: `false`.
	ReuseConnections bool `yaml:"reuse_connections"`
	// Other retentions for some statuses or classes, such as `{4xx: 10s}`. A code overrides its class. Default: none.
	RetentionByStatus map[string]Duration `yaml:"retention_by_status"`
	// With [`observe`](rollout.md#observe-a-route), every request passes, and onced only counts the duplicates.
	// [`emergency`](rollout.md#sell-without-a-majority) does the same, but still refuses a paid order. Default: `protect`.
	Mode string `yaml:"mode"`
	// Declares that `lookup` finds only the operations of the request's account, which matters in a
	// [gap](changes.md#gaps). Default: `false`.
	ProbeByAccount bool `yaml:"lookup_by_account"`
	// Up to 8 [labels](guards.md#labels), each with the [part of the request](#values-of-labels) that holds its value,
	// such as `{order: "path:order"}`. Default: none.
	Labels map[string]string `yaml:"labels"`
	// A [guard](#options-of-a-guard) that lets only [one key succeed](guards.md#once_per) for each value of a label.
	// Default: none.
	OncePer *Guard `yaml:"once_per"`
	// A [guard](#options-of-a-guard) that lets only [one key run at a time](guards.md#one_at_a_time) for each value of a
	// label. Default: none.
	OneAtATime *Guard `yaml:"one_at_a_time"`
	// Makes the route a [payment](#payments), so that the gateway asks your service about the order before each attempt.
	// Default: none.
	Pays *Pays `yaml:"pays"`
	// Whether the [circuit breaker](gateway.md#when-your-service-fails) delays and refuses new keys while your service fails. Default: on,
	// except with `account: single` or `on_unknown: retry`.
	Breaker *bool `yaml:"breaker"`
}

// Fingerprint determines which parts of two requests are compared.
type Fingerprint struct {
	// How bodies are compared: `auto` (by their type), `raw` (byte by byte), or `none` (not at all). Default: `auto`.
	Body fingerprint.Mode `yaml:"body"`
	// The request headers that are compared, too. Default: none.
	Headers []string `yaml:"headers"`
	// The [parts](#parts-of-a-request) that are not compared, such as `body:/sent_at`. Default: none.
	IgnoreFields []string `yaml:"ignore_fields"`
	// The only parts that are compared. Use it instead of `ignore_fields`. Default: all.
	OnlyFields []string `yaml:"only_fields"`
}

// Blobs configures where responses larger than max_response are stored. Exactly one of Dir and S3 is required.
type Blobs struct {
	// A directory that all gateways share. Set either `dir` or `s3`. Default: none.
	Dir string `yaml:"dir"`
	// A bucket that all gateways share. Default: none.
	S3 *s3.Config `yaml:"s3"`
	// The largest response that is stored there, up to 64 GiB. Default: `256MiB`.
	MaxBlob Size `yaml:"max_blob"`
	// How long a client waits while a response is stored or opened. Default: `30s`.
	Timeout Duration `yaml:"timeout"`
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
