package importer

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"

	"github.com/gomodule/redigo/redis"

	"github.com/onced/onced/internal/certificate"
)

// RedisTLS names the PEM files for a rediss:// URL. Each can be "".
type RedisTLS struct{ CAFile, CertFile, KeyFile string }

// Open connects to the server.
func (r *Redis) Open(ctx context.Context, url string) error {
	u, err := parseURL(url, "redis", "rediss")
	switch {
	case err != nil:
		return err
	case u.RawQuery != "" || u.Fragment != "": // The client would ignore them.
		return errors.New("the URL of the source cannot have parameters; put the database in the path, as in redis://HOST:6379/3, " +
			"and use rediss:// with --source-ca and --source-cert for TLS")
	case u.Scheme == "redis" && r.TLS != RedisTLS{}:
		return errors.New("--source-ca and --source-cert require TLS; begin the URL with rediss://")
	}
	r.database = cmp.Or(strings.TrimLeft(u.Path, "/0"), "0")
	var asked atomic.Bool
	config, err := r.TLS.config(&asked)
	if err != nil {
		return err
	}
	r.conn, err = redis.DialURLContext(ctx, url, redis.DialTLSConfig(config), redis.DialReadTimeout(sourceTimeout), redis.DialWriteTimeout(sourceTimeout))
	if err == nil {
		r.info, _ = redis.String(r.conn.Do("INFO")) // The user may not be allowed to run it.
		err = r.conn.Err()
	}
	if err != nil {
		return fmt.Errorf("connecting to Redis at %s: %w", u.Host, r.TLS.explain(err, u.Scheme == "rediss", asked.Load()))
	}
	return nil
}

// config returns a configuration that sets asked when the server asks for a certificate.
func (t RedisTLS) config(asked *atomic.Bool) (*tls.Config, error) {
	roots, err := certificate.Roots(t.CAFile)
	if err != nil {
		return nil, fmt.Errorf("--source-ca: %w", err)
	}
	own := new(tls.Certificate) // An empty one is not sent.
	if t.CertFile != "" {
		pair, err := certificate.Load(t.CertFile, t.KeyFile)
		if err == nil {
			own, err = pair.Config().GetCertificate(nil)
		}
		if err != nil {
			return nil, fmt.Errorf("--source-cert: %w", err)
		}
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: roots, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		asked.Store(true)
		return own, nil
	}}, nil
}

// explain adds the likely cause to the error of a new connection. A server that rejects the client's certificate closes
// the connection after the handshake, so the error itself rarely says why.
func (t RedisTLS) explain(err error, secure, asked bool) error {
	network, _ := errors.AsType[*net.OpError](err)
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		return fmt.Errorf("%w; set --source-ca to the authority that has signed the server's certificate", err)
	case errors.As(err, new(redis.Error)), errors.As(err, new(*tls.CertificateVerificationError)), errors.Is(err, context.Canceled),
		network != nil && network.Op == "dial", strings.HasPrefix(err.Error(), "invalid database"):
		return err
	case asked && t.CertFile == "":
		return errors.New("the server requires a client certificate; set --source-cert and --source-key")
	case asked:
		return errors.New("the server has refused the client certificate; check that it trusts the authority of --source-cert, " +
			"and that the certificate is for clients and has not expired")
	case secure:
		return fmt.Errorf("%w; if the server does not use TLS, begin the URL with redis://", err)
	}
	return fmt.Errorf("%w; if the server uses TLS, begin the URL with rediss://", err)
}
