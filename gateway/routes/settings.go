package routes

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/s3"
)

const (
	defaultBodyMemory = 256 << 20
	maxBodyMemory     = 1 << 40
	defaultBodyRate   = 2 << 10 // 16 kbit/s, at which a TLS record or an HTTP/2 frame of 16 KiB arrives within body_timeout
	defaultMaxBlob    = 256 << 20
	maxMaxBlob        = 64 << 30
)

// Settings is a valid configuration with its defaults. It is immutable.
type Settings struct {
	Service       string // the service option; can be ""
	Upstream      *url.URL
	Roots         *x509.CertPool   // for an https upstream; nil means the system's
	Certificate   *tls.Certificate // for the listener; nil means no TLS
	CORSOrigins   []string         // origins whose pages can read errors and replays, or "*"
	Account       Account
	Authorization Authorization
	// ProbeHeaders authorize lookups that cannot use the client's headers.
	ProbeHeaders http.Header // nil if the option is not set
	Policies     []*Policy   // one for each route

	DetectWindow  time.Duration // 0 means off
	BodyMemory    int64         // bytes
	HeaderTimeout time.Duration
	BodyTimeout   time.Duration
	BodyRate      int64         // bytes per second
	Blobs         *BlobSettings // nil means that large responses are not stored

	implied      []*Policy // the Policy.Implied of each route that has one
	secretDigest string
	machine      string // the name of this machine
}

// BlobSettings is the valid blobs option with its defaults.
type BlobSettings struct {
	Dir     string // "" means S3
	S3      *s3.Config
	MaxSize int64
	Timeout time.Duration
}

// maxRoutes limits the time of a start, at which the gateway and the cluster compare all pairs of routes.
const maxRoutes = 1000

// Compile validates a configuration and applies the defaults. secret is the key for fingerprints and accounts.
// [ErrorPath] returns which option an error is about.
func Compile(config Config, secret []byte) (*Settings, error) {
	s := &Settings{Service: config.Service, CORSOrigins: config.CORSOrigins, secretDigest: describeSecret(secret)}
	var c checker
	c.check("service", checkService(config.Service))
	var err error
	s.Upstream, err = upstream.ParseURL(config.Upstream)
	if err == nil && sameAddress(config.Addr, s.Upstream.Host) {
		err = fmt.Errorf("%s is the gateway's own address, so every request would return to the gateway", config.Addr)
	}
	if c.check("upstream", err); err == nil {
		s.Roots, err = upstream.ReadRoots(config.UpstreamCA, s.Upstream)
		c.check("upstream_ca", err)
	}
	s.Certificate, err = readCertificate(config.TLSCert, config.TLSKey)
	c.check("tls_cert", err)
	c.check("cors_origins", checkOrigins(config.CORSOrigins))
	s.Account, err = parseAccount(config.Tenant, c.tokens(config), secret)
	c.check("account", err)
	s.setAuthorization(&c, config)
	s.setProbeHeaders(&c, config)
	s.Blobs, err = compileBlobs(config.Blobs)
	c.check("blobs", err)
	s.DetectWindow = c.duration("detect_window", config.DetectWindow, time.Minute, 0, time.Hour)
	s.BodyMemory = c.size("max_body_memory", config.MaxBodyMemory, defaultBodyMemory, maxBodyMemory)
	s.HeaderTimeout = c.duration("header_timeout", config.HeaderTimeout, 10*time.Second, 100*time.Millisecond, time.Hour)
	s.BodyTimeout = c.duration("body_timeout", config.BodyTimeout, 10*time.Second, 100*time.Millisecond, time.Hour)
	s.BodyRate = c.size("min_body_rate", config.MinBodyRate, defaultBodyRate, maxRequest)
	if n := len(config.Routes); n > maxRoutes {
		c.check("routes", fmt.Errorf("there are %d; expected at most %d, so combine some with placeholders", n, maxRoutes))
	}
	if c.err != nil {
		return nil, &optionError{prefix: "gateway: ", err: c.err}
	}
	if s.machine, err = os.Hostname(); err != nil {
		return nil, fmt.Errorf("gateway: reading the name of this machine: %w", err)
	}
	for i, r := range config.Routes {
		if err := s.addRoute(r, secret); err != nil {
			return nil, &optionError{prefix: fmt.Sprintf("gateway: routes[%d] (%s): ", i, r.Match), path: []any{"routes", i}, err: err}
		}
		if p := s.Policies[i]; p.Protected() && p.MaxRequest > s.BodyMemory {
			c.check("max_body_memory", fmt.Errorf("%d bytes are less than max_request of routes[%d] (%s), which is %d", s.BodyMemory, i, r.Match, p.MaxRequest))
		}
	}
	if c.err != nil {
		return nil, &optionError{prefix: "gateway: ", err: c.err}
	}
	s.imply()
	return s, nil
}

// addRoute adds the next route.
func (s *Settings) addRoute(r Route, secret []byte) error {
	p, err := compileRoute(r, secret)
	if err != nil {
		return err
	}
	for i, earlier := range s.Policies {
		if earlier.pattern.covers(&p.pattern) && !earlier.yieldTo(p) {
			return optionErr("match", fmt.Errorf("routes[%d] (%s) matches all requests of this route, so move this route before it", i, earlier.Match))
		}
		if p.sharesLookupWith(earlier) && (p.LooksUpParts() || p.strictLookups() || earlier.strictLookups()) { // otherwise, see Hints
			return optionErr("lookup", errors.New(sharedLookupAdvice(earlier)))
		}
		if earlier.hidesKeysOf(p) {
			return optionErr("match", fmt.Errorf("routes[%d] (%s) takes requests that earlier releases left to this route, and would not find their keys: "+
				"give both the same key, scope, key_from, contract, and fingerprint; or, if no such keys are live, write its placeholders as {name} and *", i, earlier.Match))
		}
	}
	if err := s.checkGuards(p); err != nil {
		return err
	}
	if err := s.checkKeyless(p); err != nil {
		return optionErr("key", err)
	}
	if err := s.setAuthorize(p, r.Authorize); err != nil {
		return optionErr("authorize", err)
	}
	if p.Protected() && p.OnLapse == onced.Hold {
		p.services = s.servicesOf(secret, p)
		p.Service = p.services[0]
	}
	p.account = s.Account
	p.prepareForOutages(r.Breaker)
	s.Policies = append(s.Policies, p)
	return nil
}

// sameAddress reports whether two addresses are certainly the same.
func sameAddress(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	return errA == nil && errB == nil && portA == portB && portA != "0" && (hostA == hostB || isLocal(hostA) && isLocal(hostB))
}

func isLocal(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || host == "" || ip != nil && (ip.IsLoopback() || ip.IsUnspecified())
}

// readCertificate reads the listener's certificate. It returns nil if none is configured.
func readCertificate(cert, key string) (*tls.Certificate, error) {
	if cert == "" && key == "" {
		return nil, nil
	}
	if cert == "" || key == "" {
		return nil, errors.New("tls_cert requires tls_key, and tls_key requires tls_cert")
	}
	pair, err := certificate.ReadPair(cert, key)
	return &pair, err
}

// checkOrigins returns an error unless the list is valid for cors_origins.
func checkOrigins(list []string) error {
	if slices.Equal(list, []string{"*"}) {
		return nil
	}
	for i, text := range list {
		u, err := url.Parse(text)
		if text == "*" {
			return elementErr(i, errors.New("* allows every origin without credentials: expected either * or a list of origins"))
		}
		if err != nil || u.Scheme == "" || u.Host == "" || text != u.Scheme+"://"+u.Host || text != strings.ToLower(text) || strings.Contains(text, "*") ||
			u.Scheme == "http" && u.Port() == "80" || u.Scheme == "https" && u.Port() == "443" {
			return elementErr(i, fmt.Errorf("invalid origin %q: expected an origin as browsers send it, such as https://shop.example or http://localhost:3000", text))
		}
	}
	return nil
}

func compileBlobs(b *Blobs) (*BlobSettings, error) {
	if b == nil {
		return nil, nil
	}
	if (b.Dir == "") == (b.S3 == nil) {
		return nil, errors.New("expected either dir or s3")
	}
	var c checker
	if b.S3 != nil {
		c.check("s3", optionErr(b.S3.Check()))
	}
	s := &BlobSettings{
		Dir: b.Dir, S3: b.S3,
		MaxSize: c.size("max_blob", b.MaxBlob, defaultMaxBlob, maxMaxBlob),
		Timeout: c.duration("timeout", b.Timeout, 30*time.Second, 100*time.Millisecond, time.Hour),
	}
	return s, c.err
}
