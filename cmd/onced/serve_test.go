package main

import (
	"crypto/x509"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// TestRootCertificates verifies a public certificate authority without the system's certificates, as in the container.
// The process reads them only once, so the test runs in a new one.
func TestRootCertificates(t *testing.T) {
	if os.Getenv("SSL_CERT_FILE") != os.DevNull {
		cmd := exec.Command(os.Args[0], "-test.run=^TestRootCertificates$")
		cmd.Env = append(os.Environ(), "SSL_CERT_FILE="+os.DevNull, "SSL_CERT_DIR="+t.TempDir())
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	for root := range bundle.Roots() {
		if root.Constraint != nil {
			continue
		}
		authority, err := x509.ParseCertificate(root.Certificate)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := authority.Verify(x509.VerifyOptions{CurrentTime: authority.NotBefore.AddDate(0, 1, 0)}); err != nil {
			t.Errorf("%s is not trusted: %v", authority.Subject, err)
		}
		return
	}
	t.Fatal("the bundle is empty")
}
