// Package certificate loads TLS certificates from PEM files, and reloads a server's certificate while it runs.
package certificate

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/textfile"
)

// indentation is what a block keeps when it is copied from a YAML file or a page. The PEM decoder would skip such a block.
var indentation = regexp.MustCompile(`(?m)^[ \t]+`)

func readPEM(file string) ([]byte, error) {
	text, err := textfile.Read(file)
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
	pem, err := readPEM(file)
	if err != nil {
		return nil, fmt.Errorf("reading certificate authorities: %w", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("reading certificate authorities: %s contains no PEM certificate", file)
	}
	return roots, nil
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
