package certificate_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"testing"

	"github.com/onced/onced/internal/certificate"
)

// TestSelfSignedIsItsOwnAuthority renews a certificate with the same name and key.
func TestSelfSignedIsItsOwnAuthority(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	issue := func() *tls.Certificate {
		template := &x509.Certificate{DNSNames: []string{"onced"}}
		der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
		if err != nil {
			t.Fatal(err)
		}
		leaf, err := x509.ParseCertificate(der)
		if err != nil {
			t.Fatal(err)
		}
		return &tls.Certificate{Certificate: [][]byte{der}, Leaf: leaf}
	}
	old := issue()
	if certificate.NeedsOtherAuthority(old, old) {
		t.Error("an unchanged certificate needs another authority")
	}
	if !certificate.NeedsOtherAuthority(old, issue()) {
		t.Error("a renewed certificate needs no other authority")
	}
}
