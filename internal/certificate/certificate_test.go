package certificate_test

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/saved"
)

// handshake connects to a server that uses p, and returns the common name of its certificate.
func handshake(t *testing.T, p *certificate.Pair, roots *x509.CertPool, maxVersion uint16) (name, protocol string, err error) {
	t.Helper()
	clientConn, serverConn := net.Pipe()
	defer clientConn.Close()
	go func() {
		defer serverConn.Close()
		server := tls.Server(serverConn, p.Config())
		if server.Handshake() == nil {
			server.Read(make([]byte, 1)) // waits until the client closes the connection
		}
	}()
	c := tls.Client(clientConn, &tls.Config{RootCAs: roots, ServerName: "127.0.0.1", NextProtos: []string{"h2"}, MinVersion: tls.VersionTLS10, MaxVersion: maxVersion})
	if err := c.Handshake(); err != nil {
		return "", "", err
	}
	state := c.ConnectionState()
	return state.PeerCertificates[0].Subject.CommonName, state.NegotiatedProtocol, nil
}

func TestReload(t *testing.T) {
	a := certtest.New(t)
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	a.Issue(t, cert, key, "first", time.Now().Add(time.Hour))
	p, err := certificate.Load(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	want := func(name string) {
		t.Helper()
		if got, protocol, err := handshake(t, p, a.Pool(), 0); err != nil || got != name || protocol != "h2" {
			t.Errorf("got certificate %q, protocol %q, error %v; want %q", got, protocol, err, name)
		}
	}
	want("first")
	a.Issue(t, cert, filepath.Join(dir, "other.pem"), "half", time.Now().Add(time.Hour))
	if err := p.Reload(); err == nil || !strings.Contains(err.Error(), cert) || !strings.Contains(err.Error(), key) {
		t.Errorf("mismatched key: got error %v", err)
	}
	want("first")
	a.Issue(t, cert, key, "second", time.Now().Add(time.Hour))
	if err := p.Reload(); err != nil {
		t.Error(err)
	}
	want("second")
	if _, _, err := handshake(t, p, a.Pool(), tls.VersionTLS11); err == nil {
		t.Error("the server accepts TLS 1.1")
	}
}

func TestLoadErrors(t *testing.T) {
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if _, err := certificate.Load(cert, key); err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("missing files: got error %v", err)
	}
	certtest.New(t).Issue(t, cert, key, "x", time.Now().Add(time.Hour))
	if err := os.WriteFile(key, []byte("no PEM"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := certificate.Load(cert, key); err == nil || !strings.Contains(err.Error(), "PEM") {
		t.Errorf("invalid key: got error %v", err)
	}
}

func TestCheck(t *testing.T) {
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	notAfter := time.Now().Add(time.Hour)
	certtest.New(t).Issue(t, cert, key, "x", notAfter)
	p, err := certificate.Load(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	for at, want := range map[time.Duration]string{0: "", 2 * time.Hour: "it expired at", -3 * time.Hour: "it is not valid before"} {
		switch err := p.Check(time.Now().Add(at)); {
		case want == "" && err != nil, want != "" && (err == nil || !strings.Contains(err.Error(), want)):
			t.Errorf("%s from now: got error %v, want %q", at, err, want)
		}
	}
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	authority, dir := certtest.New(t), t.TempDir()
	files := []string{filepath.Join(dir, "cert"), filepath.Join(dir, "key"), authority.File}
	authority.Issue(t, files[0], files[1], "node", time.Now().Add(time.Hour))
	var texts []string
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		texts = append(texts, string(content))
	}
	saved.Each(t, "ca.pem", texts[2], func(t *testing.T, path string) {
		if roots, err := certificate.Roots(path); err != nil || !roots.Equal(authority.Pool()) {
			t.Errorf("got other authorities, or %v", err)
		}
	})
	saved.Each(t, "both.pem", texts[0]+"# its key\n  "+strings.ReplaceAll(texts[1], "\n", "\n  "), func(t *testing.T, path string) {
		if pair, err := certificate.Load(path, path); err != nil || pair.Leaf().Subject.CommonName != "node" {
			t.Errorf("got another certificate, or %v", err)
		}
	})
}
