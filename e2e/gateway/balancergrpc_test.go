//go:build e2e && linux

package gateway

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/lab/testenv"
)

// grpcCaller takes an address, a CA file, and pairs of a method and a key. It prints the status of each call.
const grpcCaller = `
import sys, grpc
credentials = grpc.ssl_channel_credentials(open(sys.argv[2], "rb").read())
channel = grpc.secure_channel(sys.argv[1], credentials, [("grpc.enable_http_proxy", 0)])
for method, key in zip(sys.argv[3::2], sys.argv[4::2]):
    call = channel.unary_unary(method).future(b"1299 EUR", metadata=[("idempotency-key", key)] if key else [], timeout=60)
    print(call.code().name)`

// startGRPCUpstream starts a service with HTTP/2 whose gRPC method /Decline fails. It passes plain HTTP to an upstream.
func startGRPCUpstream(t *testing.T) *rig.Upstream {
	u := &rig.Upstream{Requests: map[string][]http.Header{}}
	u.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Content-Type") != "application/grpc" {
			u.ServeHTTP(w, r)
			return
		}
		message, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "application/grpc")
		if r.URL.Path == "/Decline" {
			w.Header().Set("Grpc-Status", "9")
			return
		}
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "0")
		w.Write(message)
	}))
	u.Config.Protocols = new(http.Protocols)
	u.Config.Protocols.SetUnencryptedHTTP2(true)
	u.Start()
	t.Cleanup(u.Close)
	u.URL = strings.Replace(u.URL, "http:", "h2c:", 1)
	return u
}

// TestHAProxyKeepsGRPCStatus sends gRPC and HTTP/1.1 through deploy/haproxy.cfg, to gateways that are ready and that are only live.
func TestHAProxyKeepsGRPCStatus(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "haproxy")
	testenv.Python(t, "grpc")
	u, s := startGRPCUpstream(t), newSubnet(t)
	c, _ := twoGateways(t, s, u)
	b := s.startHAProxy(t, rig.Recipe(t, "deploy/haproxy.cfg"))
	wantStatuses := func(want string, calls ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "python3", append([]string{"-c", grpcCaller, b.site, b.authority.File}, calls...)...)
		if out, err := cmd.Output(); err != nil || strings.Join(strings.Fields(string(out)), " ") != want {
			t.Errorf("%q: got %q and the error %v, want %s", calls, out, err, want)
		}
	}
	b.awaitServers("gateway-ready", "g1", "g2")
	wantStatuses("OK OK FAILED_PRECONDITION FAILED_PRECONDITION INVALID_ARGUMENT", "/Charge", "a", "/Charge", "a", "/Decline", "b", "/Decline", "b", "/Charge", "")
	c.Must(chargeOnce(u, b.gateway, "/plain"))

	c.Kill()
	b.awaitServers("gateway-ready")
	b.awaitServers("gateway-live", "g1", "g2")
	wantStatuses("UNAVAILABLE OK", "/Charge", "c", "/unprotected/Charge", "")
	c.Must(chargeOnce(u, b.gateway, "/unprotected/plain"))
}
