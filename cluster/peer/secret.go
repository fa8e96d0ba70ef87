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
	"encoding/hex"
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"slices"
	"strings"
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
	// hasAuthority and an ID are offered in the same way, once for each of the caller's secrets.
	hasAuthority = "onced-authority-"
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
	return RotatingSecretTLS(func() ([]Secret, error) { return []Secret{{Value: secret}}, nil }, nodeID)
}

// Secret is a cluster secret. Verbatim is what earlier releases took for it in the same file, or nil.
type Secret struct{ Value, Verbatim []byte }

// RotatingSecretTLS is like SecretTLS for the secrets that read returns, newest first. It calls read now and at each
// reload. Two nodes connect if they have any secret in common, so a new one can be added to them in any order.
func RotatingSecretTLS(read func() ([]Secret, error), nodeID string) (*TLS, error) {
	return newTLS("cluster secret", peerName, func() (*credentials, error) {
		secrets, err := read()
		if err != nil {
			return nil, err
		}
		if len(secrets) == 0 {
			return nil, errors.New("cluster secret: at least one is required")
		}
		c := &credentials{roots: x509.NewCertPool()}
		for _, s := range secrets {
			if err := c.addSecret(s, nodeID); err != nil {
				return nil, err
			}
		}
		c.cert = *c.issued[0]
		return c, nil
	})
}

// SecretID returns the name under which Trust lists a secret.
func SecretID(s Secret) (string, error) {
	c := &credentials{roots: x509.NewCertPool()}
	if err := c.addSecret(s, ""); err != nil {
		return "", err
	}
	return c.ids[0], nil
}

// addSecret adds a secret that is older than those before it.
func (c *credentials) addSecret(s Secret, nodeID string) (err error) {
	secret, verbatim := bytes.TrimRight(s.Value, " \t\r\n"), s.Verbatim
	if err := CheckSecret(secret); err != nil {
		if CheckSecret(verbatim) != nil {
			return fmt.Errorf("cluster secret: %w", err)
		}
		secret, verbatim = verbatim, nil // What looks like a comment is what makes it hard to guess.
	}
	if c.oldest, err = c.trust(secret, nodeID); err != nil {
		return err
	}
	c.ids, c.verbatim = append(c.ids, issuerID(c.oldest.Leaf)), c.oldest
	if verbatim != nil {
		c.verbatim, err = c.trust(verbatim, nodeID)
	}
	return err
}

// trust adds the authority of a secret to the roots, and returns a certificate from it.
func (c *credentials) trust(secret []byte, nodeID string) (*tls.Certificate, error) {
	ca, key, err := authority(secret)
	if err != nil {
		return nil, fmt.Errorf("deriving the certificate authority from the cluster secret: %w", err)
	}
	cert, err := issue(ca, key, nodeID)
	if err == nil {
		cert.Leaf, err = x509.ParseCertificate(cert.Certificate[0])
	}
	if err != nil {
		return nil, fmt.Errorf("creating the certificate of node %s: %w", nodeID, err)
	}
	c.roots.AddCert(ca)
	c.accepted, c.issued = append(c.accepted, ca), append(c.issued, &cert)
	return &cert, nil
}

// issuerID identifies the secret behind a certificate, with a part of what every caller can read in it.
func issuerID(leaf *x509.Certificate) string { return hex.EncodeToString(leaf.AuthorityKeyId[:4]) }

// negotiate chooses between the certificates for the secrets and their readings. The caller lists its authorities, the other
// node picks the newest that it has too, and the caller responds with a certificate from the same one. The list only guides the
// choice: TLS verifies both certificates as always.
func (c *credentials) negotiate(cfg *tls.Config) {
	cfg.NextProtos = []string{textReading}
	for _, cert := range c.issued {
		cfg.NextProtos = append(cfg.NextProtos, hasAuthority+issuerID(cert.Leaf))
	}
	cfg.Certificates = nil
	cfg.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		for _, cert := range c.issued {
			if slices.Contains(hello.SupportedProtos, hasAuthority+issuerID(cert.Leaf)) {
				return cert, nil
			}
		}
		if slices.Contains(hello.SupportedProtos, textReading) { // A release without rotation has only the oldest secret.
			return c.oldest, nil
		}
		return c.verbatim, nil
	}
	answer := &c.cert
	cfg.VerifyConnection = func(s tls.ConnectionState) error {
		for _, cert := range c.issued {
			if bytes.Equal(s.PeerCertificates[0].AuthorityKeyId, cert.Leaf.AuthorityKeyId) {
				answer = cert
			}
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

// minSecret is the length of the shortest secret, in bytes. In Base64, 128 random bits take 22.
const minSecret = 22

// commonPairs holds the letter pairs that make up most of English text, and the rows of a keyboard.
// Pairs of hexadecimal digits are left out, because random ones form them often.
const commonPairs = "qwertyuiop asdfghjkl zxcvbnm " +
	"ag ai al am an ap ar at ay bl bu by ch ck cl co ct di el em en ep eq es et ev ex ey fi fo ge go ha he " +
	"hi ho ic id ie if ig il im in is it ke la ld le li lo lt lu ly ma mb me mi mo mp na nc nd ne ng ni no " +
	"ns nt oc od of ol om on or os ot ou ow pa pe pl po pr pt pu qu ra re ri ro rs ru ry sa se sh si so sp " +
	"st su ta tc te th ti to tr ts ue ul un up ur us ut va ve vi wa wh wi yp "

var uuid = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// CheckSecret returns an error if a secret is easy to guess, because it is short or at least half
// of it is predictable. A node sends its certificate to every caller, who can then test guesses
// offline.
func CheckSecret(secret []byte) error {
	if len(secret) < minSecret {
		return fmt.Errorf("the secret is %d bytes long; expected at least %d, such as the output of `openssl rand -hex 32`",
			len(secret), minSecret)
	}
	secret = secret[:min(len(secret), 1024)] // this is enough to judge a large file
	n := 0
	for i := range secret {
		if predictable(secret[:i+1]) {
			n++
		}
	}
	length := len(secret)
	if uuid.Match(secret) { // Its four hyphens belong to the format, and do not separate words.
		n, length = n-4, length-4
	}
	if 2*n >= length {
		return errors.New("the secret can be guessed, because it consists of words, repetitions, or sequences; " +
			"expected a random one, such as the output of `openssl rand -hex 32`")
	}
	return nil
}

// predictable reports whether the last byte of s follows from those before it.
func predictable(s []byte) bool {
	i := len(s) - 1
	if i < 1 {
		return false
	}
	if s[i] == s[i-1] || strings.IndexByte(" -_.", s[i]) >= 0 {
		return true
	}
	if i > 1 && (s[i]-s[i-1] == s[i-1]-s[i-2] || bytes.Contains(s[:i], s[i-2:])) {
		return true // a sequence such as 123, or a repetition
	}
	return inWord(s[i-1], s[i])
}

// inWord reports whether two bytes are letters that often follow each other in text.
func inWord(a, b byte) bool {
	if isLower(a) && !isLower(b) {
		return false // "aB" begins a new word
	}
	a, b = a|0x20, b|0x20 // lower case
	return isLower(a) && isLower(b) && strings.Contains(commonPairs, string([]byte{a, b}))
}

func isLower(b byte) bool { return 'a' <= b && b <= 'z' }
