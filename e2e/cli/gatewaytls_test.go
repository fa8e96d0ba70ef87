//go:build e2e

package cli

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/certtest"
)

// issue writes a certificate from a new authority, and returns a pool with the authority.
func issue(t *testing.T, certFile, keyFile string) *x509.CertPool {
	t.Helper()
	authority := certtest.New(t)
	authority.Issue(t, certFile, keyFile, "gateway", time.Now().Add(time.Hour))
	return authority.Pool()
}

// charge sends a protected request over HTTP/2 and TLS. It returns the protocol and whether the response was replayed.
func charge(gateway string, roots *x509.CertPool) (string, error) {
	h2 := new(http.Protocols)
	h2.SetHTTP2(true)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, Protocols: h2}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequest(http.MethodPost, gateway+"/charge", strings.NewReader("{}"))
	if err != nil {
		return "", err
	}
	request.Header.Set("Idempotency-Key", "k-1")
	request.Header.Set("X-Account", "acme")
	response, err := (&http.Client{Transport: transport, Timeout: 20 * time.Second}).Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	return response.Proto + " " + response.Header.Get("Idempotency-Replayed"), nil
}

// TestGatewayTLS serves the gateway over TLS and reloads its certificate.
func TestGatewayTLS(t *testing.T) {
	t.Parallel()
	u := rig.NewHeldService(t)
	close(u.Release)
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	first := issue(t, cert, key)
	secured := strings.Replace(rig.RouteConfig(u.URL, "POST /charge"), "gateway:\n", "gateway:\n  tls_cert: "+cert+"\n  tls_key: "+key+"\n", 1)
	r := rig.StartNode(t, nil, "--config", rig.WriteFile(t, secured))
	if !strings.HasPrefix(r.Gateway, "https://") {
		t.Fatalf("the log has the gateway address %s", r.Gateway)
	}
	for _, want := range []string{"HTTP/2.0 false", "HTTP/2.0 true"} {
		if got, err := charge(r.Gateway, first); err != nil || got != want {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
	}
	if err := os.WriteFile(key, []byte("no key"), 0o600); err != nil {
		t.Fatal(err)
	}
	r.Signal(t, syscall.SIGHUP)
	r.WaitLine(t, "keeping the old settings")
	if _, err := charge(r.Gateway, first); err != nil {
		t.Fatalf("the invalid key has replaced the old certificate: %v", err)
	}
	second := issue(t, cert, key)
	r.Signal(t, syscall.SIGHUP)
	r.WaitLine(t, "reloaded the routes")
	if got, err := charge(r.Gateway, second); err != nil || got != "HTTP/2.0 true" {
		t.Fatalf("got %q, %v", got, err)
	}
	if _, err := charge(r.Gateway, first); err == nil {
		t.Error("the gateway still uses the old certificate")
	}
	if u.Hits.Load() != 1 {
		t.Errorf("the upstream got %d requests, want 1", u.Hits.Load())
	}
	r.Signal(t, syscall.SIGTERM)
	if code := r.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d", code)
	}
}

func TestInvalidGatewayTLS(t *testing.T) {
	t.Parallel()
	for lines, want := range map[string]string{
		"  tls_cert: /nowhere/cert.pem\n":                              "tls_cert requires tls_key",
		"  tls_cert: /nowhere/cert.pem\n  tls_key: /nowhere/key.pem\n": "/nowhere/cert.pem",
		"  upstream_ca: /nowhere/ca.pem\n":                             "requires an https upstream",
	} {
		file := rig.WriteFile(t, strings.Replace(rig.RouteConfig("http://127.0.0.1:1", "POST /charge"), "gateway:\n", "gateway:\n"+lines, 1))
		_, stderr, code := rig.Invoke(t, nil, "serve", "--data-dir", t.TempDir(), "--config", file)
		if code != rig.ExitRefused || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, %q", lines, code, stderr)
		}
	}
}
