package main

import (
	"bytes"
	"fmt"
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

	"github.com/onced/onced/internal/certificate/certtest"
	"github.com/onced/onced/internal/tokens"
)

// startGateway starts a standalone gateway on free ports.
func startGateway(t *testing.T, nodes, file string, args ...string) *process {
	t.Helper()
	args = append([]string{"gateway", "--nodes", nodes, "--http-addr", "127.0.0.1:0", "--config", file}, args...)
	return startProcess(t, nil, args...)
}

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

// countingUpstream counts its charges and returns the number of each.
func countingUpstream(t *testing.T) (url string, charges *atomic.Int64) {
	charges = new(atomic.Int64)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusCreated)
		fmt.Fprintf(w, "charge %d", charges.Add(1))
	}))
	t.Cleanup(s.Close)
	return s.URL, charges
}

// TestStandaloneGateway uses a node that requires tokens.
func TestStandaloneGateway(t *testing.T) {
	t.Parallel()
	upstream, charges := countingUpstream(t)
	path := filepath.Join(t.TempDir(), "tokens")
	token, line := newToken(t, "edge", tokens.RoleGateway)
	acme, acmeLine := newToken(t, "acme", tokens.RoleClient)
	if err := os.WriteFile(path, []byte(line+acmeLine), 0o600); err != nil {
		t.Fatal(err)
	}
	node := startNode(t, nil, "--tokens-file", path)
	tokenFile := writeFile(t, token+"\n")
	g := startGateway(t, node.api, writeFile(t, routes(upstream, "POST /charge")), "--token-file", tokenFile)
	g.waitLine(t, "connected to the cluster")
	sendCharge(t, g.gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
	sendCharge(t, g.gateway, "acme", "k", "{ }").want(t, "retry", 201, "true")
	sendCharge(t, g.gateway, "acme", "k", `{"more":1}`).want(t, "different request", 409, "idempotency_conflict")
	sendCharge(t, g.gateway, "globex", "k", "{}").want(t, "another account", 201, "false")
	if charges.Load() != 2 {
		t.Errorf("%d charges", charges.Load())
	}
	if status, body := request(t, "GET", node.api+"/v1/keys/k", acme, ""); status != 200 || !strings.Contains(body, `"state":"completed"`) || !strings.Contains(body, "charge 1") {
		t.Errorf("the record is %d %s", status, body)
	}
	waitReady(t, g.api)
	if status, body := request(t, "GET", g.api+"/healthz", "", ""); status != 200 {
		t.Errorf("healthz: %d %s", status, body)
	}
	_, metrics := request(t, "GET", g.api+"/metrics", "", "")
	for _, want := range []string{"onced_executed_total 2\n", "onced_replayed_total 1\n", "onced_conflicts_total 1\n", "onced_unknown_total 0\n",
		`onced_gateway_request_duration_seconds_count{outcome="replayed",route="POST /charge"} 1`} {
		if !strings.Contains(metrics, want) {
			t.Errorf("%q is missing in the metrics", want)
		}
	}
	if status, _ := request(t, "GET", g.api+"/v1/keys/k", "", ""); status != 404 {
		t.Errorf("the health address returns %d for a call on a key, want 404", status)
	}
	g.signal(t, syscall.SIGTERM)
	if code := g.exit(t); code != exitDone {
		t.Errorf("exit code %d:\n%s", code, strings.Join(g.lines, "\n"))
	}
	for _, line := range g.lines {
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
	file := writeFile(t, routes(s.URL, "POST /charge"))
	node := startNode(t, nil, "--config", file)
	g := startGateway(t, node.api, file)
	for _, marker := range []string{"false", "true"} {
		response := sendCharge(t, g.gateway, "acme", "k", "{}")
		response.want(t, "standalone gateway", 200, marker)
		if string(response.body) != body {
			t.Errorf("got %d bytes, want %d", len(response.body), len(body))
		}
	}
	sendCharge(t, node.gateway, "acme", "k", "{}").want(t, "node's gateway", 200, "true")
}

// TestGatewayOverTLS connects to a node over TLS, with the right and with a wrong certificate authority.
func TestGatewayOverTLS(t *testing.T) {
	t.Parallel()
	upstream, charges := countingUpstream(t)
	node := startTLSNode(t)
	file := writeFile(t, "ca: "+node.authority.File+"\n"+routes(upstream, "POST /charge"))
	g := startGateway(t, node.api, file)
	sendCharge(t, g.gateway, "acme", "k", "{}").want(t, "first request", 201, "false")
	sendCharge(t, g.gateway, "acme", "k", "{}").want(t, "retry", 201, "true")
	foreign := startGateway(t, node.api, file, "--ca", certtest.New(t).File, "--request-timeout", "500ms")
	sendCharge(t, foreign.gateway, "acme", "k", "{}").want(t, "wrong authority", 503, "unavailable")
	if line := foreign.waitLine(t, failedCall); !strings.Contains(line, "unknown authority") {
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
	right, rightLine := newToken(t, "edge", tokens.RoleGateway)
	next, nextLine := newToken(t, "edge", tokens.RoleGateway)
	wrong, wrongLine := newToken(t, "edge", tokens.RoleClient)
	write := func(path string, lines ...string) {
		if err := os.WriteFile(path, []byte(strings.Join(lines, "")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(path, rightLine, wrongLine)
	node := startNode(t, nil, "--tokens-file", path)
	u := newUpstream(t)
	tokenFile := writeFile(t, wrong)
	g := startGateway(t, node.api, writeFile(t, routes(u.URL, "POST /charge")), "--token-file", tokenFile, "--request-timeout", "2s")
	g.waitLine(t, "level=ERROR msg=\"the cluster refuses this gateway's token")
	if status, body := request(t, "GET", g.api+"/readyz", "", ""); status != 503 || !strings.Contains(body, "requires the role gateway") {
		t.Errorf("readyz: %d %s", status, body)
	}
	refused := sendCharge(t, g.gateway, "acme", "k", "{}")
	refused.want(t, "token of a client", 503, "unavailable")
	if u.hits.Load() != 0 || strings.Contains(string(refused.body), node.api) {
		t.Errorf("the upstream got %d requests, the client got %s", u.hits.Load(), refused.body)
	}

	write(tokenFile, right)
	g.signal(t, syscall.SIGHUP)
	g.waitLine(t, "reloaded the token")
	responses := make(chan gatewayResponse, 1)
	go func() { responses <- sendCharge(t, g.gateway, "acme", "k", "{}") }()
	<-u.arrived
	write(path, nextLine) // revokes the gateway's token during the operation
	node.signal(t, syscall.SIGHUP)
	node.waitLine(t, "reloaded the tokens")
	close(u.release)
	(<-responses).want(t, "recording timed out", 504, "outcome_unknown")
	g.waitLine(t, "console=\""+node.api+"/ui/#key?digest=")
	write(tokenFile, next)
	g.signal(t, syscall.SIGHUP)
	g.waitLine(t, "connected to the cluster")
	for end := time.Now().Add(timeout); ; time.Sleep(20 * time.Millisecond) {
		if s := sendCharge(t, g.gateway, "acme", "k", "{}"); s.replayed == "true" {
			break
		} else if time.Now().After(end) {
			t.Fatalf("the response is not recorded: %d %s", s.status, s.body)
		}
	}
	if u.hits.Load() != 1 {
		t.Errorf("%d charges", u.hits.Load())
	}
}

// TestGatewaySecret uses one key through several gateways. They recognize a retry only if they share a secret.
func TestGatewaySecret(t *testing.T) {
	t.Parallel()
	upstream, charges := countingUpstream(t)
	secret := writeFile(t, "5c1f0b6e9d3a4782b1e6c09f7a2d8354\n")
	file := writeFile(t, routes(upstream, "POST /charge"))
	node := startNode(t, nil, "--config", file, "--cluster-secret-file", secret)
	same := startGateway(t, node.api, file, "--gateway-secret-file", secret)
	none := startGateway(t, node.api, file)
	none.waitLine(t, "gateway_secret_file is not set")
	sendCharge(t, node.gateway, "acme", "k", "{}").want(t, "node's gateway", 201, "false")
	sendCharge(t, same.gateway, "acme", "k", "{}").want(t, "same secret", 201, "true")
	sendCharge(t, none.gateway, "acme", "k", "{}").want(t, "no secret", 409, "idempotency_conflict")
	own := startNode(t, nil, "--config", file, "--cluster-secret-file", secret, "--gateway-secret-file", writeFile(t, "e07d48a2c95b6f13d8a4710cb3f95e62"))
	foreign := startGateway(t, own.api, file, "--gateway-secret-file", secret)
	sendCharge(t, own.gateway, "acme", "k", "{}").want(t, "gateway_secret_file of the node", 201, "false")
	sendCharge(t, foreign.gateway, "acme", "k", "{}").want(t, "cluster secret", 409, "idempotency_conflict")
	if charges.Load() != 2 {
		t.Errorf("%d charges", charges.Load())
	}
}

// failedCall is in the log line of a call that has run out of time, and in that of one that an outage has refused at once.
const failedCall = " the call"

// TestGatewayWithoutNodes checks that only unprotected requests work if no node responds.
func TestGatewayWithoutNodes(t *testing.T) {
	t.Parallel()
	upstream, charges := countingUpstream(t)
	nodes := "http://" + freeAddr(t) + ",http://" + freeAddr(t)
	g := startGateway(t, nodes, writeFile(t, routes(upstream, "POST /charge")), "--request-timeout", "500ms")
	g.waitLine(t, "no node is ready: ")
	s := sendCharge(t, g.gateway, "acme", "k", "{}")
	s.want(t, "protected", 503, "unavailable")
	if charges.Load() != 0 || strings.Contains(string(s.body), "127.0.0.1") {
		t.Errorf("%d charges, the client got %s", charges.Load(), s.body)
	}
	if line := g.waitLine(t, failedCall); !strings.Contains(line, "connection refused") {
		t.Error(line)
	}
	if status, _ := request(t, "GET", g.gateway+"/", "", ""); status != 201 {
		t.Errorf("unprotected: %d", status)
	}
	if status, body := request(t, "GET", g.api+"/readyz", "", ""); status != 503 || !strings.Contains(body, "no node is ready") {
		t.Errorf("readyz: %d %s", status, body)
	}
	g.signal(t, syscall.SIGTERM)
	if code := g.exit(t); code != exitDone {
		t.Errorf("exit code %d:\n%s", code, strings.Join(g.lines, "\n"))
	}
}

// TestShutdownWaitsForRecording pauses the node before the upstream responds, and stops the gateway. The gateway must
// not end before the node has recorded the response.
func TestShutdownWaitsForRecording(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	node := startNode(t, nil)
	g := startGateway(t, node.api, writeFile(t, routes(u.URL, "POST /charge")), "--request-timeout", "1s")
	responses := make(chan gatewayResponse, 1)
	go func() { responses <- sendCharge(t, g.gateway, "acme", "k", "{}") }()
	<-u.arrived
	node.signal(t, syscall.SIGSTOP)
	close(u.release)
	(<-responses).want(t, "paused node", 504, "outcome_unknown")
	g.signal(t, syscall.SIGTERM)
	g.waitLine(t, "msg=stopping")
	select {
	case <-g.done:
		t.Error("the gateway ended before the response was recorded")
	case <-time.After(time.Second): // longer than a shutdown without pending responses
	}
	node.signal(t, syscall.SIGCONT)
	if code := g.exit(t); code != exitDone {
		t.Errorf("exit code %d:\n%s", code, strings.Join(g.lines, "\n"))
	}
	stdout, stderr, code := invoke(t, nil, "keys", "get", "--nodes", node.api, "--tenant", "acme", "k")
	if code != exitDone || !strings.Contains(stdout, "completed") || !strings.Contains(stdout, "charged") {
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
	node := startNode(t, nil, "--max-response-bytes", "8MiB")
	g := startGateway(t, node.api, writeFile(t, routes(u.URL, "POST /charge")+"      wait: 30s\n      max_response: 8MiB\n"))
	responses := make(chan gatewayResponse, 2)
	go func() { responses <- sendCharge(t, g.gateway, "acme", "k", "{}") }()
	<-arrived
	go func() { responses <- sendCharge(t, g.gateway, "acme", "k", "{}") }()
	for end := time.Now().Add(timeout); ; time.Sleep(10 * time.Millisecond) {
		if _, metrics := request(t, "GET", node.api+"/metrics", "", ""); strings.Contains(metrics, "onced_waiting_duplicates 1\n") {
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
		t.Errorf("%d charges, replayed %v:\n%s", hits.Load(), replayed, strings.Join(g.lines, "\n"))
	}
}

func TestGatewayReload(t *testing.T) {
	t.Parallel()
	upstream, _ := countingUpstream(t)
	node := startNode(t, nil)
	file := writeFile(t, routes(upstream, "POST /refund"))
	g := startGateway(t, node.api, file)
	sendCharge(t, g.gateway, "acme", "k", "{}").want(t, "unprotected", 201, "")
	if err := os.WriteFile(file, []byte(strings.ReplaceAll(routes(upstream, "POST /charge"), "match", "mtach")), 0o600); err != nil {
		t.Fatal(err)
	}
	g.signal(t, syscall.SIGHUP)
	g.waitLine(t, "reload failed: keeping the old settings")
	if err := os.WriteFile(file, []byte("log_level: debug\n"+routes(upstream, "POST /charge")), 0o600); err != nil {
		t.Fatal(err)
	}
	g.signal(t, syscall.SIGHUP)
	if line := g.waitLine(t, "restart to apply changed settings"); !strings.Contains(line, "log-level") {
		t.Error(line)
	}
	g.waitLine(t, "reloaded the routes")
	sendCharge(t, g.gateway, "acme", "k", "{}").want(t, "protected", 201, "false")
}
