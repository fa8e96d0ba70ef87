package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"slices"
	"time"
)

const (
	// caSalt and caInfo separate this use of the secret from others. Nodes with different values
	// cannot connect.
	caSalt = "onced cluster authority"
	caInfo = "ed25519 key, version 1"

	// peerName is the host name in every certificate. The nodes' addresses may change, and a
	// certificate cannot authenticate them, because anyone with the secret can create one.
	peerName = "peer.onced.internal"

	// textReading is offered as an application protocol. Earlier releases ignore it.
	textReading = "onced-text-secret"
)

// The certificates are always valid, so that they do not depend on the nodes' clocks.
var (
	validFrom  = time.Unix(0, 0).UTC()
	validUntil = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)
)

// SecretTLS returns the settings for mutual TLS with a secret that all nodes share. It derives the
// key of a certificate authority from the secret, and creates a certificate for this node in
// memory. It ignores white space at the end of the secret. It returns an error if CheckSecret does.
func SecretTLS(secret []byte, nodeID string) (*TLS, error) {
	return SavedSecretTLS(secret, nil, nodeID)
}

// SavedSecretTLS is like SecretTLS, but also connects to nodes of earlier releases. They used the file's bytes unchanged as
// the secret, which verbatim contains. verbatim can be nil.
func SavedSecretTLS(secret, verbatim []byte, nodeID string) (*TLS, error) {
	secret = bytes.TrimRight(secret, " \t\r\n")
	if err := CheckSecret(secret); err != nil {
		if CheckSecret(verbatim) != nil {
			return nil, fmt.Errorf("cluster secret: %w", err)
		}
		secret, verbatim = verbatim, nil // What looks like a comment is what makes it hard to guess.
	}
	c := &credentials{roots: x509.NewCertPool()}
	var err error
	if c.cert, err = c.trust(secret, nodeID); err == nil && verbatim != nil {
		c.verbatim = new(tls.Certificate)
		*c.verbatim, err = c.trust(verbatim, nodeID)
	}
	if err != nil {
		return nil, err
	}
	t := &TLS{sharedName: "cluster secret", serverName: peerName}
	t.creds.Store(c)
	return t, nil
}

// trust adds the authority of a secret to the roots, and returns a certificate from it.
func (c *credentials) trust(secret []byte, nodeID string) (tls.Certificate, error) {
	ca, key, err := authority(secret)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("deriving the certificate authority from the cluster secret: %w", err)
	}
	c.roots.AddCert(ca)
	cert, err := issue(ca, key, nodeID)
	if err == nil {
		cert.Leaf, err = x509.ParseCertificate(cert.Certificate[0])
	}
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("creating the certificate of node %s: %w", nodeID, err)
	}
	return cert, nil
}

// negotiateReading chooses between the certificates for the two readings of the secret. A caller that reads its file as
// text says so, and answers with a certificate from the authority of the node that it has called.
func (c *credentials) negotiateReading(cfg *tls.Config) {
	cfg.NextProtos = []string{textReading}
	if c.verbatim == nil {
		return
	}
	cfg.Certificates = nil
	cfg.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if slices.Contains(hello.SupportedProtos, textReading) {
			return &c.cert, nil
		}
		return c.verbatim, nil
	}
	answer := &c.cert
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		if bytes.Equal(s.PeerCertificates[0].AuthorityKeyId, c.verbatim.Leaf.AuthorityKeyId) {
			answer = c.verbatim
		}
		return nil
	}
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return answer, nil }
}

// authority derives the certificate authority from the secret. The result is always the same.
func authority(secret []byte) (*x509.Certificate, ed25519.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, secret, []byte(caSalt), caInfo, ed25519.SeedSize)
	if err != nil {
		return nil, nil, err
	}
	key := ed25519.NewKeyFromSeed(seed)
	id := sha256.Sum256(key.Public().(ed25519.PublicKey))
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "onced cluster authority"},
		SubjectKeyId:          id[:20],
		NotBefore:             validFrom,
		NotAfter:              validUntil,
		IsCA:                  true,
		MaxPathLenZero:        true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return cert, key, err
}

// issue creates a node's certificate with a new key, which is only kept in memory.
func issue(ca *x509.Certificate, caKey ed25519.PrivateKey, nodeID string) (tls.Certificate, error) {
	public, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 120))
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{
		SerialNumber: serial,
		Subject:      pkix.Name{CommonName: nodeID},
		DNSNames:     []string{peerName},
		NotBefore:    validFrom,
		NotAfter:     validUntil,
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca, public, caKey)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, nil
}
