//go:build e2e && linux

package gateway

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

// customer returns a client for the site that connects from an IP address, and follows no redirect.
func (b *balancer) customer(ip string, http2 bool) *http.Client {
	transport := &http.Transport{
		DialContext:       (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}).DialContext,
		TLSClientConfig:   &tls.Config{RootCAs: b.authority.Pool()},
		ForceAttemptHTTP2: http2,
	}
	b.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{
		Transport: transport, Timeout: rig.Timeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// postToSite sends a request whose path is also its key, and returns the response without its body.
func (b *balancer) postToSite(customer *http.Client, path string, header http.Header) *http.Response {
	b.t.Helper()
	r, err := http.NewRequest(http.MethodPost, "https://"+b.site+path, strings.NewReader("{}"))
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header = header
	r.Header.Set("Idempotency-Key", path)
	response, err := customer.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	response.Body.Close()
	return response
}

const redirectingApp = `
from fastapi import FastAPI

app = FastAPI()

@app.post("/orders/")
@app.post("/unprotected/orders/")
def create_order():
    return {}
`

// TestHAProxyKeepsRedirectsOnHTTPS lets FastAPI add a trailing slash.
func TestHAProxyKeepsRedirectsOnHTTPS(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	testenv.Python(t, "fastapi", "uvicorn")
	dir, addr, s := t.TempDir(), rig.FreeAddr(t), newSubnet(t)
	c, _ := gatewaysFor(t, s, "http://"+addr)
	c.Must(os.WriteFile(filepath.Join(dir, "shop.py"), []byte(redirectingApp), 0o600))
	_, port, _ := net.SplitHostPort(addr)
	uvicorn := &harness.Process{
		Args: []string{"python3", "-m", "uvicorn", "--app-dir", dir, "--port", port, "shop:app"},
		Log:  filepath.Join(dir, "log"),
	}
	c.Must(uvicorn.Start())
	t.Cleanup(uvicorn.Kill)
	b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"))
	b.awaitServers("gateway-ready", "g1")
	for _, http2 := range []bool{false, true} {
		for _, path := range []string{"/orders", "/unprotected/orders"} {
			response := b.postToSite(b.customer("127.0.0.1", http2), path, http.Header{})
			if got, want := response.Header.Get("Location"), "https://"+b.site+path+"/"; got != want {
				t.Errorf("%s: got %s to %q, want %q", response.Proto, response.Status, got, want)
			}
		}
	}
}

func TestHAProxyTakesAccountsOnlyFromAuthProxy(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	for setting, trusted := range map[string]bool{
		"ONCED_API=yes":                        false,
		"ONCED_AUTH_PROXY=":                    false,
		"ONCED_AUTH_PROXY=127.0.0.2":           false,
		"ONCED_AUTH_PROXY=127.0.0.2 127.0.0.3": true,
	} {
		t.Run(setting, func(t *testing.T) {
			u, s := rig.NewUpstream(t), newSubnet(t)
			serveAndFail(t, "127.0.0.11"+s.gatewayPort, u)
			serveAndFail(t, "127.0.0.11"+s.apiPort, u)
			b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"), setting)
			b.awaitServers("gateway-ready", "g1")
			for _, http2 := range []bool{false, true} {
				path := fmt.Sprint("/", http2)
				b.postToSite(b.customer("127.0.0.3", http2), path, http.Header{"X-Account": {"ann", "bob"}})
				if got := u.Of(path)[0].Values("X-Account"); (got != nil) != trusted {
					t.Errorf("HTTP/2 %t: the gateway got the accounts %q", http2, got)
				}
			}
		})
	}
}

func TestHAProxyOffersNoAPIByDefault(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	b := newSubnet(t).startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"), "ONCED_AUTH_PROXY=")
	b.awaitServers("gateway-ready") // HAProxy has opened all its ports.
	if conn, err := net.Dial("tcp", b.api); err == nil {
		conn.Close()
		t.Error("the port of the API is open")
	}
}

func TestHAProxyNoticesThatCustomerLeft(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	u, s := rig.NewUpstream(t), newSubnet(t)
	serveAndFail(t, "127.0.0.11"+s.gatewayPort, u)
	serveAndFail(t, "127.0.0.11"+s.apiPort, u)
	b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"))
	b.awaitServers("gateway-ready", "g1")
	for _, http2 := range []bool{false, true} {
		leave(t, u, b.customer("127.0.0.1", http2), "https://"+b.site)
	}
}
