package main

import (
	"bufio"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/crypto/x509roots/fallback/bundle"

	"github.com/onced/onced/lab/testenv"
)

// TestPrecedence sets values on the command line, in the environment, and in the file.
func TestPrecedence(t *testing.T) {
	t.Parallel()
	file := writeFile(t, "node_id: of-file\nlog_format: json\nlog_level: warn\nhttp_addr: 127.0.0.1:1\n")
	r := startNode(t, []string{"ONCED_LOG_LEVEL=info"}, "--config", file, "--node-id", "of-flag")
	r.mu.Lock()
	defer r.mu.Unlock()
	var line struct{ Msg, Node, API string }
	for _, text := range r.lines {
		if err := json.Unmarshal([]byte(text), &line); err != nil {
			t.Fatalf("the log_format in the file has no effect: %s", text)
		}
		if line.Msg == "serving" {
			break
		}
	}
	if line.Node != "of-flag" {
		t.Errorf("node_id is %s, want the value of the flag", line.Node)
	}
	if line.Msg != "serving" || line.API == "http://127.0.0.1:1" {
		t.Errorf("the environment does not override the file: %+v", line)
	}
}

// upstream counts its requests. It responds after release is closed.
type upstream struct {
	*httptest.Server
	hits    atomic.Int64
	arrived chan struct{}
	release chan struct{}
}

func newUpstream(t *testing.T) *upstream {
	u := &upstream{arrived: make(chan struct{}, 100), release: make(chan struct{})}
	u.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" { // HAProxy's checks would fill the channel.
			return
		}
		u.hits.Add(1)
		u.arrived <- struct{}{}
		<-u.release
		w.WriteHeader(http.StatusCreated)
		io.WriteString(w, "charged")
	}))
	t.Cleanup(u.Close)
	return u
}

// routes returns a configuration with one protected route.
func routes(upstream, match string) string {
	return "gateway:\n  addr: 127.0.0.1:0\n  upstream: " + upstream + "\n  tenant: header:X-Account\n  routes:\n    - match: " + match + "\n"
}

func post(t *testing.T, url, key string) (status int, body string, header http.Header) {
	t.Helper()
	r, err := http.NewRequest(http.MethodPost, url, strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("X-Account", "acme")
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Error(err)
		return 0, "", nil
	}
	defer response.Body.Close()
	raw, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(raw), response.Header
}

func TestGatewayOfNode(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	close(u.release)
	r := startNode(t, nil, "--config", writeFile(t, routes(u.URL, "POST /charge")))
	for i, replayed := range []string{"false", "true"} {
		status, body, header := post(t, r.gateway+"/charge", "k-1")
		if status != 201 || body != "charged" || header.Get("Idempotency-Replayed") != replayed {
			t.Errorf("request %d: %d %q, replayed %q", i, status, body, header.Get("Idempotency-Replayed"))
		}
	}
	if u.hits.Load() != 1 {
		t.Errorf("the upstream got %d requests, want 1", u.hits.Load())
	}
}

// TestGracefulShutdown sends SIGTERM during an operation. The node is not ready anymore, and the client gets its
// response.
func TestGracefulShutdown(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	r := startNode(t, nil, "--config", writeFile(t, routes(u.URL, "POST /charge")))
	responses := make(chan int, 1)
	go func() {
		status, _, _ := post(t, r.gateway+"/charge", "k-1")
		responses <- status
	}()
	<-u.arrived
	r.signal(t, syscall.SIGTERM)
	r.waitLine(t, "msg=stopping")
	for end := time.Now().Add(timeout); ; time.Sleep(5 * time.Millisecond) {
		response, err := http.Get(r.api + "/readyz")
		if err != nil {
			break
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the node is still ready")
		}
	}
	close(u.release)
	if status := <-responses; status != http.StatusCreated {
		t.Errorf("the client got status %d", status)
	}
	if code := r.exit(t); code != exitDone {
		t.Errorf("exit code %d:\n%s", code, strings.Join(r.lines, "\n"))
	}
}

// TestSecondSignal checks that a second SIGTERM ends the process immediately.
func TestSecondSignal(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	defer close(u.release)
	r := startNode(t, nil, "--config", writeFile(t, routes(u.URL, "POST /charge")))
	go func() {
		request, _ := http.NewRequest(http.MethodPost, r.gateway+"/charge", strings.NewReader("{}"))
		request.Header.Set("Idempotency-Key", "k-1")
		request.Header.Set("X-Account", "acme")
		if response, err := http.DefaultClient.Do(request); err == nil {
			response.Body.Close()
		}
	}()
	<-u.arrived
	r.signal(t, syscall.SIGTERM)
	r.waitLine(t, "msg=stopping")
	r.signal(t, syscall.SIGTERM)
	if code := r.exit(t); code != -1 {
		t.Errorf("exit code %d, want the process to be killed by the signal", code)
	}
}

// TestHangupDuringStart sends SIGHUP while the node reads its tokens file, which is a pipe. The node reloads the file
// after it has started.
func TestHangupDuringStart(t *testing.T) {
	t.Parallel()
	tokens := filepath.Join(t.TempDir(), "tokens")
	if err := syscall.Mkfifo(tokens, 0o600); err != nil {
		t.Fatal(err)
	}
	serveFile := func(before func()) {
		t.Helper()
		pipe, err := os.OpenFile(tokens, os.O_WRONLY, 0) // waits until the node opens the file
		if err != nil {
			t.Fatal(err)
		}
		before()
		pipe.Close()
	}
	r := launchProcess(t, []string{"ONCED_HTTP_ADDR=127.0.0.1:0", "ONCED_CLUSTER_ADDR=" + freeAddr(t)},
		"serve", "--data-dir", t.TempDir(), "--node-id", "n1", "--tokens-file", tokens)
	serveFile(func() { r.signal(t, syscall.SIGHUP) })
	r.waitServing(t)
	serveFile(func() {})
	r.waitLine(t, "reloaded the tokens")
}

// TestClosedLog checks that a process whose standard error was closed keeps running and shuts down gracefully.
func TestClosedLog(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	for name, args := range map[string][]string{
		"node":    {"serve", "--data-dir", t.TempDir(), "--node-id", "n1", "--no-auth", "--cluster-addr", freeAddr(t)},
		"gateway": {"gateway", "--config", writeFile(t, routes(u.URL, "POST /charge"))},
	} {
		t.Run(name, func(t *testing.T) {
			out, in, err := os.Pipe()
			if err != nil {
				t.Fatal(err)
			}
			cmd := exec.Command(binary, append(args, "--http-addr", "127.0.0.1:0")...)
			cmd.Env, cmd.Stderr = plainEnv(), in
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			in.Close()
			t.Cleanup(func() { cmd.Process.Kill() })
			for lines := bufio.NewScanner(out); lines.Scan() && !strings.Contains(lines.Text(), "msg=serving"); {
			}
			out.Close()
			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil { // The process logs this.
				t.Fatal(err)
			}
			if err := cmd.Wait(); err != nil {
				t.Errorf("got %v, want a graceful shutdown", err)
			}
		})
	}
}

// TestReload loads an invalid file, new routes, and a setting that needs a restart.
func TestReload(t *testing.T) {
	t.Parallel()
	u := newUpstream(t)
	close(u.release)
	file := writeFile(t, routes(u.URL, "POST /charge"))
	r := startNode(t, nil, "--config", file)
	change := func(content string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		r.signal(t, syscall.SIGHUP)
	}
	post(t, r.gateway+"/refund", "k-1")
	if _, _, header := post(t, r.gateway+"/refund", "k-1"); header.Get("Idempotency-Replayed") != "" {
		t.Fatal("/refund is protected before the reload")
	}
	change(strings.ReplaceAll(routes(u.URL, "POST /refund"), "match", "mtach"))
	r.waitLine(t, "reload failed: keeping the old settings")
	post(t, r.gateway+"/charge", "k-2")
	if _, _, header := post(t, r.gateway+"/charge", "k-2"); header.Get("Idempotency-Replayed") != "true" {
		t.Error("the invalid file has removed the old routes")
	}
	change("request_timeout: 5s\n" + routes(u.URL, "POST /refund"))
	r.waitLine(t, "restart to apply changed settings")
	r.waitLine(t, "reloaded the routes")
	post(t, r.gateway+"/refund", "k-3")
	if _, _, header := post(t, r.gateway+"/refund", "k-3"); header.Get("Idempotency-Replayed") != "true" {
		t.Error("/refund is not protected after the reload")
	}
}

// TestRootCertificates verifies a public certificate authority without the system's certificates, as in the container.
// The process reads them only once, so the test runs in a new one.
func TestRootCertificates(t *testing.T) {
	if os.Getenv("SSL_CERT_FILE") != os.DevNull {
		testenv.Processes(t)
		cmd := exec.Command(os.Args[0], "-test.run=^TestRootCertificates$")
		cmd.Env = append(plainEnv(), "SSL_CERT_FILE="+os.DevNull, "SSL_CERT_DIR="+t.TempDir())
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
