//go:build e2e

package cli

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/certtest"
)

// gatewayResponse is the response to a charge.
type gatewayResponse struct {
	status   int
	replayed string
	code     string
	body     []byte
}

func sendCharge(t *testing.T, gateway, account, key, body string) gatewayResponse {
	t.Helper()
	r, err := http.NewRequest(http.MethodPost, gateway+"/charge", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("X-Account", account)
	r.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Error(err)
		return gatewayResponse{}
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(response.Body)
	if err != nil {
		t.Error(err)
	}
	code := ""
	if _, rest, ok := strings.Cut(string(raw), `"code":"`); ok && response.StatusCode >= 400 {
		code = rest[:strings.IndexByte(rest, '"')]
	}
	return gatewayResponse{response.StatusCode, response.Header.Get("Idempotency-Replayed"), code, raw}
}

// want checks the status, and either the header Idempotency-Replayed or the problem's code.
func (r gatewayResponse) want(t *testing.T, name string, status int, marker string) {
	t.Helper()
	if r.status != status || r.replayed != marker && r.code != marker {
		t.Errorf("%s: got %d, replayed %q, code %q, %.200s; want %d %s", name, r.status, r.replayed, r.code, r.body, status, marker)
	}
}

// TestStandaloneGateway uses a node that requires tokens.
func TestStandaloneGateway(t *testing.T) {
	t.Parallel()
	upstream, charges := rig.CountingUpstream(t)
	path := filepath.Join(t.TempDir(), "tokens")
	token, line := rig.NewToken(t, "edge", tokens.RoleGateway)
	acme, acmeLine := rig.NewToken(t, "acme", tokens.RoleClient)
	if err := os.WriteFile(path, []byte(line+acmeLine), 0o600); err != nil {
		t.Fatal(err)
	}
	node := rig.StartNode(t, nil, "--tokens-file", path)
	tokenFile := rig.WriteFile(t, token+"\n")
	g := rig.StartGateway(t, node.API, rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--token-file", tokenFile)
	g.WaitLine(t, "connected to the cluster")
	sendCharge(t, g.Gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
	sendCharge(t, g.Gateway, "acme", "k", "{ }").want(t, "retry", 201, "true")
	sendCharge(t, g.Gateway, "acme", "k", `{"more":1}`).want(t, "different request", 409, "idempotency_conflict")
	sendCharge(t, g.Gateway, "globex", "k", "{}").want(t, "another account", 201, "false")
	if charges.Load() != 2 {
		t.Errorf("%d charges", charges.Load())
	}
	if status, body := rig.Request(t, "GET", node.API+"/v1/keys/k", acme, ""); status != 200 || !strings.Contains(body, `"state":"completed"`) || !strings.Contains(body, "charge 1") {
		t.Errorf("the record is %d %s", status, body)
	}
	rig.WaitReady(t, g.API)
	if status, body := rig.Request(t, "GET", g.API+"/healthz", "", ""); status != 200 {
		t.Errorf("healthz: %d %s", status, body)
	}
	_, metrics := rig.Request(t, "GET", g.API+"/metrics", "", "")
	for _, want := range []string{"onced_executed_total 2\n", "onced_replayed_total 1\n", "onced_conflicts_total 1\n", "onced_unknown_total 0\n",
		`onced_gateway_request_duration_seconds_count{outcome="replayed",route="POST /charge"} 1`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("%q is missing in the metrics", want)
		}
	}
	if status, _ := rig.Request(t, "GET", g.API+"/v1/keys/k", "", ""); status != 404 {
		t.Errorf("the health address returns %d for a call on a key, want 404", status)
	}
	g.Signal(t, syscall.SIGTERM)
	if code := g.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d:\n%s", code, g.Output())
	}
	for _, line := range g.Lines() {
		if strings.Contains(line, token) {
			t.Errorf("the log contains the token: %s", line)
		}
	}
}

// TestLargeResponse stores a response of the maximum size, whose JSON form is much longer.
func TestLargeResponse(t *testing.T) {
	t.Parallel()
	body, note := strings.Repeat(`"`, 1<<20), strings.Repeat(`"`, 255<<10)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Note", note)
		io.WriteString(w, body)
	}))
	t.Cleanup(s.Close)
	file := rig.WriteFile(t, rig.RouteConfig(s.URL, "POST /charge"))
	node := rig.StartNode(t, nil, "--config", file)
	g := rig.StartGateway(t, node.API, file)
	for _, marker := range []string{"false", "true"} {
		response := sendCharge(t, g.Gateway, "acme", "k", "{}")
		response.want(t, "standalone gateway", 200, marker)
		if string(response.body) != body {
			t.Errorf("got %d bytes, want %d", len(response.body), len(body))
		}
	}
	sendCharge(t, node.Gateway, "acme", "k", "{}").want(t, "node's gateway", 200, "true")
}

// TestGatewayOverTLS connects to a node over TLS, with the right and with a wrong certificate authority.
func TestGatewayOverTLS(t *testing.T) {
	t.Parallel()
	upstream, charges := rig.CountingUpstream(t)
	node := startTLSNode(t)
	file := rig.WriteFile(t, "ca: "+node.authority.File+"\n"+rig.RouteConfig(upstream, "POST /charge"))
	g := rig.StartGateway(t, node.API, file)
	sendCharge(t, g.Gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
	sendCharge(t, g.Gateway, "acme", "k", "{}").want(t, "retry", 201, "true")
	foreign := rig.StartGateway(t, node.API, file, "--ca", certtest.New(t).File, "--request-timeout", "500ms")
	sendCharge(t, foreign.Gateway, "acme", "k", "{}").want(t, "wrong authority", 503, "unavailable")
	if line := foreign.WaitLine(t, failedCall); !strings.Contains(line, "unknown authority") {
		t.Error(line)
	}
	if charges.Load() != 1 {
		t.Errorf("%d charges", charges.Load())
	}
}

// TestGatewayToken starts a gateway with a token of the wrong role, and corrects it with a reload. Then it replaces the
// token during an operation. The response is still recorded.
func TestGatewayToken(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "tokens")
	right, rightLine := rig.NewToken(t, "edge", tokens.RoleGateway)
	next, nextLine := rig.NewToken(t, "edge", tokens.RoleGateway)
	wrong, wrongLine := rig.NewToken(t, "edge", tokens.RoleClient)
	write := func(path string, lines ...string) {
		if err := os.WriteFile(path, []byte(strings.Join(lines, "")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(path, rightLine, wrongLine)
	node := rig.StartNode(t, nil, "--tokens-file", path)
	u := rig.NewHeldService(t)
	tokenFile := rig.WriteFile(t, wrong)
	g := rig.StartGateway(t, node.API, rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge")), "--token-file", tokenFile, "--request-timeout", "2s")
	g.WaitLine(t, "level=ERROR msg=\"the cluster refuses this gateway's token")
	if status, body := rig.Request(t, "GET", g.API+"/readyz", "", ""); status != 503 || !strings.Contains(body, "requires the role gateway") {
		t.Errorf("readyz: %d %s", status, body)
	}
	refused := sendCharge(t, g.Gateway, "acme", "k", "{}")
	refused.want(t, "token of a client", 503, "unavailable")
	if u.Hits.Load() != 0 || strings.Contains(string(refused.body), node.API) {
		t.Errorf("the upstream got %d requests, the client got %s", u.Hits.Load(), refused.body)
	}

	write(tokenFile, right)
	g.Signal(t, syscall.SIGHUP)
	g.WaitLine(t, "reloaded the token")
	responses := make(chan gatewayResponse, 1)
	go func() { responses <- sendCharge(t, g.Gateway, "acme", "k", "{}") }()
	<-u.Arrived
	write(path, nextLine) // revokes the gateway's token during the operation
	node.Signal(t, syscall.SIGHUP)
	node.WaitLine(t, "reloaded the tokens")
	close(u.Release)
	(<-responses).want(t, "recording timed out", 504, "outcome_unknown")
	g.WaitLine(t, "console=\""+node.API+"/ui/#key?digest=")
	write(tokenFile, next)
	g.Signal(t, syscall.SIGHUP)
	g.WaitLine(t, "connected to the cluster")
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(20 * time.Millisecond) {
		if s := sendCharge(t, g.Gateway, "acme", "k", "{}"); s.replayed == "true" {
			break
		} else if time.Now().After(end) {
			t.Fatalf("the response is not recorded: %d %s", s.status, s.body)
		}
	}
	if u.Hits.Load() != 1 {
		t.Errorf("%d charges", u.Hits.Load())
	}
}

// TestGatewaySecret uses one key through several gateways. They recognize a retry only if they share a secret.
func TestGatewaySecret(t *testing.T) {
	t.Parallel()
	upstream, charges := rig.CountingUpstream(t)
	secret := rig.WriteFile(t, "5c1f0b6e9d3a4782b1e6c09f7a2d8354\n")
	file := rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge"))
	node := rig.StartNode(t, nil, "--config", file, "--cluster-secret-file", secret)
	same := rig.StartGateway(t, node.API, file, "--gateway-secret-file", secret)
	none := rig.StartGateway(t, node.API, file)
	none.WaitLine(t, "gateway_secret_file is not set")
	sendCharge(t, node.Gateway, "acme", "k", "{}").want(t, "node's gateway", 201, "false")
	sendCharge(t, same.Gateway, "acme", "k", "{}").want(t, "same secret", 201, "true")
	sendCharge(t, none.Gateway, "acme", "k", "{}").want(t, "no secret", 409, "idempotency_conflict")
	own := rig.StartNode(t, nil, "--config", file, "--cluster-secret-file", secret, "--gateway-secret-file", rig.WriteFile(t, "e07d48a2c95b6f13d8a4710cb3f95e62"))
	foreign := rig.StartGateway(t, own.API, file, "--gateway-secret-file", secret)
	sendCharge(t, own.Gateway, "acme", "k", "{}").want(t, "gateway_secret_file of the node", 201, "false")
	sendCharge(t, foreign.Gateway, "acme", "k", "{}").want(t, "cluster secret", 409, "idempotency_conflict")
	if charges.Load() != 2 {
		t.Errorf("%d charges", charges.Load())
	}
}

// failedCall is in the log line of a call that has run out of time, and in that of one that an outage has refused at once.
const failedCall = " the call"

// TestGatewayWithoutNodes checks that only unprotected requests work if no node responds.
func TestGatewayWithoutNodes(t *testing.T) {
	t.Parallel()
	upstream, charges := rig.CountingUpstream(t)
	nodes := "http://" + rig.FreeAddr(t) + ",http://" + rig.FreeAddr(t)
	g := rig.StartGateway(t, nodes, rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--request-timeout", "500ms")
	g.WaitLine(t, "no node is ready: ")
	s := sendCharge(t, g.Gateway, "acme", "k", "{}")
	s.want(t, "protected", 503, "unavailable")
	if charges.Load() != 0 || strings.Contains(string(s.body), "127.0.0.1") {
		t.Errorf("%d charges, the client got %s", charges.Load(), s.body)
	}
	if line := g.WaitLine(t, failedCall); !strings.Contains(line, "connection refused") {
		t.Error(line)
	}
	if status, _ := rig.Request(t, "GET", g.Gateway+"/", "", ""); status != 201 {
		t.Errorf("unprotected: %d", status)
	}
	if status, body := rig.Request(t, "GET", g.API+"/readyz", "", ""); status != 503 || !strings.Contains(body, "no node is ready") {
		t.Errorf("readyz: %d %s", status, body)
	}
	g.Signal(t, syscall.SIGTERM)
	if code := g.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d:\n%s", code, g.Output())
	}
}

// TestShutdownWaitsForRecording pauses the node before the upstream responds, and stops the gateway. The gateway must
// not end before the node has recorded the response.
func TestShutdownWaitsForRecording(t *testing.T) {
	t.Parallel()
	u := rig.NewHeldService(t)
	node := rig.StartNode(t, nil)
	g := rig.StartGateway(t, node.API, rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge")), "--request-timeout", "1s")
	responses := make(chan gatewayResponse, 1)
	go func() { responses <- sendCharge(t, g.Gateway, "acme", "k", "{}") }()
	<-u.Arrived
	node.Signal(t, syscall.SIGSTOP)
	close(u.Release)
	(<-responses).want(t, "paused node", 504, "outcome_unknown")
	g.Signal(t, syscall.SIGTERM)
	g.WaitLine(t, "msg=stopping")
	select {
	case <-g.Done():
		t.Error("the gateway ended before the response was recorded")
	case <-time.After(time.Second): // longer than a shutdown without pending responses
	}
	node.Signal(t, syscall.SIGCONT)
	if code := g.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d:\n%s", code, g.Output())
	}
	stdout, stderr, code := rig.Invoke(t, nil, "keys", "get", "--nodes", node.API, "--tenant", "acme", "k")
	if code != rig.ExitDone || !strings.Contains(stdout, "completed") || !strings.Contains(stdout, "charged") {
		t.Errorf("exit code %d, %s%s", code, stdout, stderr)
	}
}

// TestGatewayWait sends a duplicate that waits for the first request and gets its response of 8 MiB.
func TestGatewayWait(t *testing.T) {
	t.Parallel()
	large := make([]byte, 8<<20)
	rand.NewChaCha8([32]byte{1}).Read(large)
	arrived, release := make(chan struct{}), make(chan struct{})
	var hits atomic.Int64
	u := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body) // An unread body could reset the connection before the response.
		hits.Add(1)
		close(arrived)
		<-release
		w.Write(large)
	}))
	t.Cleanup(u.Close)
	node := rig.StartNode(t, nil, "--max-response-bytes", "8MiB")
	g := rig.StartGateway(t, node.API, rig.WriteFile(t, rig.RouteConfig(u.URL, "POST /charge")+"      wait: 30s\n      max_response: 8MiB\n"))
	responses := make(chan gatewayResponse, 2)
	go func() { responses <- sendCharge(t, g.Gateway, "acme", "k", "{}") }()
	<-arrived
	go func() { responses <- sendCharge(t, g.Gateway, "acme", "k", "{}") }()
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(10 * time.Millisecond) {
		if _, metrics := rig.Request(t, "GET", node.API+"/metrics", "", ""); strings.Contains(metrics, "onced_waiting_duplicates 1\n") {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the duplicate does not wait")
		}
	}
	close(release)
	replayed := map[string]int{}
	for range 2 {
		s := <-responses
		replayed[s.replayed]++
		if s.status != 200 || !bytes.Equal(s.body, large) {
			t.Errorf("%d with %d bytes: %.300s", s.status, len(s.body), s.body)
		}
	}
	if hits.Load() != 1 || replayed["true"] != 1 || replayed["false"] != 1 {
		t.Errorf("%d charges, replayed %v:\n%s", hits.Load(), replayed, g.Output())
	}
}

func TestGatewayReload(t *testing.T) {
	t.Parallel()
	upstream, _ := rig.CountingUpstream(t)
	node := rig.StartNode(t, nil)
	file := rig.WriteFile(t, rig.RouteConfig(upstream, "POST /refund"))
	g := rig.StartGateway(t, node.API, file)
	sendCharge(t, g.Gateway, "acme", "k", "{}").want(t, "unprotected", 201, "")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(rig.RouteConfig(upstream, "POST /charge"), "match", "mtach")), 0o600); err != nil {
		t.Fatal(err)
	}
	g.Signal(t, syscall.SIGHUP)
	g.WaitLine(t, "reload failed: keeping the old settings")
	if err := os.WriteFile(file, []byte("log_level: debug\n"+rig.RouteConfig(upstream, "POST /charge")), 0o600); err != nil {
		t.Fatal(err)
	}
	g.Signal(t, syscall.SIGHUP)
	if line := g.WaitLine(t, "restart to apply changed settings"); !strings.Contains(line, "log-level") {
		t.Error(line)
	}
	g.WaitLine(t, "reloaded the routes")
	sendCharge(t, g.Gateway, "acme", "k", "{}").want(t, "protected", 201, "false")
}
