// Package certificate loads TLS certificates from PEM files, and reloads a server's certificate and a client's authorities
// while they run.
package certificate

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/usertext"
)

// indentation is what a block keeps when it is copied from a YAML file or a page. The PEM decoder would skip such a block.
var indentation = regexp.MustCompile(`(?m)^[ \t]+`)

func readPEM(file string) ([]byte, error) {
	text, err := usertext.Read(file)
	return indentation.ReplaceAll(text, nil), err
}

// ReadPair reads a certificate chain and its private key once.
func ReadPair(certFile, keyFile string) (tls.Certificate, error) {
	chain, err := readPEM(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readPEM(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(chain, key)
}

// Roots returns the certificate authorities in a PEM file. It returns nil, which stands for the system's authorities,
// if file is empty.
func Roots(file string) (*x509.CertPool, error) {
	if file == "" {
		return nil, nil
	}
	authorities, err := Authorities(file)
	if err != nil {
		return nil, err
	}
	return Pool(authorities), nil
}

// Authorities returns the certificates in a PEM file, each once. Like x509.CertPool, it skips other blocks.
func Authorities(file string) (all []*x509.Certificate, _ error) {
	text, err := readPEM(file)
	if err != nil {
		return nil, fmt.Errorf("reading certificate authorities: %w", err)
	}
	// Joining two files glues their lines together if the first does not end with a line break.
	text = bytes.ReplaceAll(text, []byte("----------BEGIN"), []byte("-----\n-----BEGIN"))
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" || len(block.Headers) > 0 {
			continue
		}
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && !slices.ContainsFunc(all, c.Equal) {
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("reading certificate authorities: %s contains no PEM certificate", file)
	}
	return all, nil
}

// Pool returns a pool with the given authorities.
func Pool(authorities []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, c := range authorities {
		pool.AddCert(c)
	}
	return pool
}

// Fingerprint returns the first 8 hexadecimal digits of a certificate's SHA-256 fingerprint, to tell certificates apart.
func Fingerprint(c *x509.Certificate) string {
	sum := sha256.Sum256(c.Raw)
	return hex.EncodeToString(sum[:4])
}

// Includes reports whether one of the authorities has the key of ca, so that it accepts the same certificates.
func Includes(authorities []*x509.Certificate, ca *x509.Certificate) bool {
	return slices.ContainsFunc(authorities, func(c *x509.Certificate) bool {
		return bytes.Equal(c.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
	})
}

// Vouch reports whether the other side of a connection has proved its identity with one of the authorities.
func Vouch(authorities []*x509.Certificate, c *tls.Conn) bool {
	return slices.ContainsFunc(c.ConnectionState().VerifiedChains, func(chain []*x509.Certificate) bool {
		return Includes(authorities, chain[len(chain)-1])
	})
}

// Pair is a certificate chain with its private key. It is safe for concurrent use.
type Pair struct {
	certFile, keyFile string
	current           atomic.Pointer[tls.Certificate]
}

// Load reads a certificate chain and its private key.
func Load(certFile, keyFile string) (*Pair, error) {
	p := &Pair{certFile: certFile, keyFile: keyFile}
	return p, p.Reload()
}

// Reload reads the files again. New connections use the new certificate. If Reload returns an error, for example
// because only one of the files has been replaced so far, the old certificate remains in use.
func (p *Pair) Reload() error {
	cert, err := ReadPair(p.certFile, p.keyFile)
	if err != nil {
		return fmt.Errorf("reading certificate %s and key %s: %w", p.certFile, p.keyFile, err)
	}
	p.current.Store(&cert)
	return nil
}

// Leaf returns the certificate without those of its authorities.
func (p *Pair) Leaf() *x509.Certificate { return p.current.Load().Leaf }

// Chain returns the certificate with those of its authorities. It must not be modified.
func (p *Pair) Chain() *tls.Certificate { return p.current.Load() }

// Config returns the TLS configuration of a server.
func (p *Pair) Config() *tls.Config {
	return &tls.Config{
		MinVersion:     tls.VersionTLS12,
		NextProtos:     []string{"h2", "http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return p.current.Load(), nil },
	}
}

// Check returns an error if clients will reject the certificate at the given time. The server can still use it, because
// the wrong clock may be its own.
func (p *Pair) Check(now time.Time) error {
	leaf := p.Leaf()
	switch {
	case now.After(leaf.NotAfter):
		return fmt.Errorf("it expired at %s", leaf.NotAfter.Format(time.RFC3339))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("it is not valid before %s", leaf.NotBefore.Format(time.RFC3339))
	case len(leaf.DNSNames)+len(leaf.IPAddresses) == 0:
		return errors.New("it has no host name (subject alternative name)")
	}
	return nil
}
