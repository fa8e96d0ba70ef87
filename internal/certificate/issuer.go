package certificate

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
)

// NeedsOtherAuthority reports whether clients that trust the issuer of old may reject next.
func NeedsOtherAuthority(old, next *tls.Certificate) bool {
	a, b := old.Leaf, next.Leaf
	if a.Equal(b) {
		return false
	}
	// A self-signed certificate is its own authority. Go's clients reject its renewal even if the key is the same.
	if b.CheckSignature(b.SignatureAlgorithm, b.RawTBSCertificate, b.Signature) == nil {
		return true
	}
	if bytes.Equal(a.RawIssuer, b.RawIssuer) && bytes.Equal(a.AuthorityKeyId, b.AuthorityKeyId) {
		return false
	}
	// Public authorities take turns among several issuers.
	return !isPublic(old) || !isPublic(next)
}

// isPublic reports whether the system's authorities accept a certificate, which may have expired.
func isPublic(c *tls.Certificate) bool {
	intermediates := x509.NewCertPool()
	for _, der := range c.Certificate[1:] {
		if parsed, err := x509.ParseCertificate(der); err == nil {
			intermediates.AddCert(parsed)
		}
	}
	_, err := c.Leaf.Verify(x509.VerifyOptions{Intermediates: intermediates, CurrentTime: c.Leaf.NotAfter})
	return err == nil
}
