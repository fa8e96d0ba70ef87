package peer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/disk"
)

// TLS contains the settings for mutual TLS between the nodes: both sides present a certificate from
// the same authority. SecretTLS and FileTLS create it. A nil *TLS means cleartext.
type TLS struct {
	creds      atomic.Pointer[credentials]
	load       func() (*credentials, error) // reads the files
	sharedName string                       // what the nodes must have in common, for error messages
	serverName string                       // the name in every certificate; "" if it is the host of the node's address
}

// credentials are what a single handshake uses.
type credentials struct {
	cert     tls.Certificate
	roots    *x509.CertPool
	accepted []*x509.Certificate // the content of roots
	ids      []string            // see Trust

	authority *x509.Certificate // the root that cert chains to; nil with secrets

	// These are set only with secrets.
	issued   []*tls.Certificate // one from each authority in accepted, newest first
	oldest   *tls.Certificate   // from the oldest secret
	verbatim *tls.Certificate   // from the same secret, as earlier releases read its file
}

func newTLS(sharedName, serverName string, load func() (*credentials, error)) (*TLS, error) {
	c, err := load()
	if err != nil {
		return nil, err
	}
	t := &TLS{sharedName: sharedName, serverName: serverName, load: load}
	t.creds.Store(c)
	return t, nil
}

// FileTLS returns the settings for mutual TLS with PEM files: this node's certificate, including
// intermediate ones, its key, and the certificate authority. Anyone with a certificate from that
// authority can write to the table, so the cluster needs an authority of its own.
//
// A node is both client and server, so its certificate needs both extended key usages, and the host
// name at which the other nodes reach it. FileTLS verifies that, so that the error names the file
// instead of a failed handshake.
func FileTLS(cert, key, ca string) (*TLS, error) {
	return newTLS("certificate authority", "", func() (*credentials, error) { return loadFiles(cert, key, ca) })
}

func loadFiles(certFile, keyFile, caFile string) (*credentials, error) {
	cert, err := certificate.ReadPair(certFile, keyFile)
	if err != nil {
		return nil, fmt.Errorf("reading the cluster certificate %s and its key %s: %w", certFile, keyFile, disk.Explain(err))
	}
	accepted, err := certificate.Authorities(caFile)
	if err != nil {
		return nil, fmt.Errorf("the cluster's certificate authority: %w", disk.Explain(err))
	}
	roots := certificate.Pool(accepted)
	authority, err := checkCertificate(cert, roots)
	if err != nil {
		return nil, fmt.Errorf("checking the cluster certificate %s against %s: %w", certFile, caFile, err)
	}
	c := &credentials{cert: cert, roots: roots, accepted: accepted, authority: authority}
	for _, ca := range accepted {
		c.ids = append(c.ids, certificate.Fingerprint(ca))
	}
	return c, nil
}

// checkCertificate verifies a certificate the way the other nodes do. It returns its root authority, or the one
// that expires last if there are several.
func checkCertificate(cert tls.Certificate, roots *x509.CertPool) (authority *x509.Certificate, _ error) {
	var chain []*x509.Certificate
	intermediates := x509.NewCertPool()
	for _, der := range cert.Certificate {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		chain = append(chain, c)
		intermediates.AddCert(c)
	}
	for usage, name := range map[x509.ExtKeyUsage]string{x509.ExtKeyUsageServerAuth: "server", x509.ExtKeyUsageClientAuth: "client"} {
		paths, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}})
		if err != nil {
			return nil, fmt.Errorf("as a %s certificate: %w", name, err)
		}
		for _, path := range paths {
			if root := path[len(path)-1]; authority == nil || root.NotAfter.After(authority.NotAfter) {
				authority = root
			}
		}
	}
	if len(chain[0].DNSNames)+len(chain[0].IPAddresses) == 0 {
		return nil, errors.New("it contains no host name (subject alternative name)")
	}
	return authority, nil
}

// Authority returns the root authority of this node's certificate, or nil if t is not from FileTLS.
func (t *TLS) Authority() *x509.Certificate { return t.creds.Load().authority }

// Leaf returns this node's certificate.
func (t *TLS) Leaf() *x509.Certificate { return t.creds.Load().cert.Leaf }

// Trust returns the IDs of the secrets or authorities that this node accepts, and of the one that it prefers or has its
// certificate from. See SecretID and certificate.Fingerprint.
func (t *TLS) Trust() (accepts []string, uses string) {
	c := t.creds.Load()
	if c.authority != nil {
		return slices.Clone(c.ids), certificate.Fingerprint(c.authority)
	}
	return slices.Clone(c.ids), c.ids[0]
}

// config returns the settings for one handshake.
func (t *TLS) config() *tls.Config {
	c := t.creds.Load()
	cfg := &tls.Config{
		MinVersion:                  tls.VersionTLS13,
		Certificates:                []tls.Certificate{c.cert},
		RootCAs:                     c.roots,
		ClientCAs:                   c.roots,
		ClientAuth:                  tls.RequireAndVerifyClientCert,
		SessionTicketsDisabled:      true, // a resumed session would not verify certificates against reloaded files
		DynamicRecordSizingDisabled: true, // frames are large
	}
	if t.serverName != "" {
		c.negotiate(cfg)
	}
	return cfg
}

// accept performs the server's side of the TLS handshake.
func (t *TLS) accept(ctx context.Context, raw net.Conn) (net.Conn, error) {
	if t == nil {
		return raw, nil
	}
	c := tls.Server(raw, t.config())
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, t.explain(err, "the caller")
	}
	return c, nil
}

// dial performs the client's side of the TLS handshake with the node at addr.
func (t *TLS) dial(ctx context.Context, raw net.Conn, addr string) (net.Conn, error) {
	if t == nil {
		return raw, nil
	}
	cfg := t.config()
	cfg.ServerName = t.serverName
	if cfg.ServerName == "" {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return nil, err
		}
		cfg.ServerName = host
	}
	c := tls.Client(raw, cfg)
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, t.explain(explainEOF(err), addr)
	}
	return c, nil
}

// explain adds the usual cause to an error of a TLS handshake with the node peer. In TLS 1.3, a
// client whose certificate is rejected gets the error from its first read, after the handshake.
func (t *TLS) explain(err error, peer string) error {
	if t == nil || err == nil {
		return err
	}
	var authority x509.UnknownAuthorityError
	var record tls.RecordHeaderError
	switch text := err.Error(); {
	case errors.As(err, &authority):
		return fmt.Errorf("the certificate of %s is from another authority: its %s differs from this node's: %w", peer, t.sharedName, err)
	case strings.Contains(text, "remote error: tls: unknown certificate authority"),
		strings.Contains(text, "remote error: tls: bad certificate"):
		return fmt.Errorf("%s does not accept this node's certificate: its %s differs from this node's: %w", peer, t.sharedName, err)
	case errors.As(err, &record):
		return fmt.Errorf("%s does not use TLS: it has no %s, or is not a onced node: %w", peer, t.sharedName, err)
	}
	return fmt.Errorf("TLS handshake with %s: %w", peer, err)
}
