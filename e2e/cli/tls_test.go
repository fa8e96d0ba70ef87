//go:build e2e

package cli

import (
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/testenv"
)

// tlsNode is a node that serves its API over TLS.
type tlsNode struct {
	*rig.Process
	authority *certtest.Authority
	cert, key string // files
}

func startTLSNode(t *testing.T, args ...string) *tlsNode {
	t.Helper()
	dir := t.TempDir()
	s := &tlsNode{authority: certtest.New(t), cert: filepath.Join(dir, "cert.pem"), key: filepath.Join(dir, "key.pem")}
	s.authority.Issue(t, s.cert, s.key, "first", time.Now().Add(time.Hour))
	s.Process = rig.LaunchNode(t, nil, append([]string{"--http-tls-cert", s.cert, "--http-tls-key", s.key}, args...)...)
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(10 * time.Millisecond) {
		if status, _, _ := s.get(t, "/readyz"); status == http.StatusOK {
			return s
		}
		if time.Now().After(end) {
			t.Fatal("the node does not become ready")
		}
	}
}

// get sends a request over a new connection. It also returns the protocol and the common name of the certificate.
func (s *tlsNode) get(t *testing.T, path string) (status int, protocol, name string) {
	t.Helper()
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.authority.Pool()}, ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport}).Get(s.API + path)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	return response.StatusCode, response.Proto, response.TLS.PeerCertificates[0].Subject.CommonName
}

// TestTLS uses a node over TLS with HTTP/2 and with the commands.
func TestTLS(t *testing.T) {
	t.Parallel()
	s := startTLSNode(t)
	if !strings.HasPrefix(s.API, "https://127.0.0.1:") {
		t.Errorf("the log has the address %s", s.API)
	}
	if _, protocol, _ := s.get(t, "/healthz"); protocol != "HTTP/2.0" {
		t.Errorf("got protocol %s, want HTTP/2.0", protocol)
	}
	backup := filepath.Join(t.TempDir(), "backup")
	for _, command := range [][]string{
		{"status"}, {"members", "list"}, {"keys", "list"}, {"bench", "--duration", "200ms", "--concurrency", "2"}, {"backup", backup},
	} {
		command = append(command, "--nodes", s.API)
		stdout, stderr, code := rig.Invoke(t, nil, command...)
		if code != rig.ExitFailed || stdout != "" || !strings.Contains(stderr, "certificate signed by unknown authority") {
			t.Errorf("%s without --ca: exit code %d, stdout %q, stderr %q", command, code, stdout, stderr)
		}
		if stdout, stderr, code := rig.Invoke(t, nil, append(command, "--ca", s.authority.File)...); code != rig.ExitDone {
			t.Errorf("%s: exit code %d, stdout %q, stderr %q", command, code, stdout, stderr)
		}
	}
	if stdout, stderr, code := rig.Invoke(t, []string{"ONCED_CA=" + s.authority.File, "ONCED_NODES=" + s.API}, "status"); code != rig.ExitDone {
		t.Errorf("with environment variables: exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	s.Signal(t, syscall.SIGTERM)
	if code := s.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d", code)
	}
}

// TestTLSMistakesAreExplained checks that commands and a standalone gateway name the fix.
func TestTLSMistakesAreExplained(t *testing.T) {
	t.Parallel()
	secure, plain := startTLSNode(t), rig.StartNode(t, nil)
	upstream, _ := rig.CountingUpstream(t)
	file := rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge"))
	for address, fix := range map[string]string{
		strings.Replace(secure.API, "https:", "http:", 1): "change http:// to https://",
		strings.Replace(plain.API, "http:", "https:", 1):  "use http:// instead of https://",
		secure.API: "set --ca",
	} {
		for _, command := range [][]string{
			{"status"}, {"members", "list"}, {"members", "remove", "n2"}, {"keys", "list"}, {"keys", "get", "k"},
			{"routes", "list"}, {"export", "-"}, {"backup", filepath.Join(t.TempDir(), "backup")}, {"bench", "--duration", "200ms"},
		} {
			stdout, stderr, code := rig.Invoke(t, nil, append(command, "--nodes", address)...)
			if code != rig.ExitFailed || !strings.Contains(stdout+stderr, fix) {
				t.Errorf("%s, want %q: exit code %d, stdout %q, stderr %q", command, fix, code, stdout, stderr)
			}
		}
		g := rig.StartGateway(t, address, file)
		if line := g.WaitLine(t, "no node is ready"); !strings.Contains(line, fix) {
			t.Errorf("the gateway has logged %q, want %q", line, fix)
		}
	}
}

// TestClientsReadTheAuthority also covers the variable of each language, which applies without ONCED_CA.
func TestClientsReadTheAuthority(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "node", "python3")
	s := startTLSNode(t)
	utf16 := "\xff\xfe" + strings.Join(strings.Split(strings.ReplaceAll(rig.ReadFile(t, s.authority.File), "\n", "\r\n"), ""), "\x00") + "\x00"
	joined := strings.TrimSpace(rig.ReadFile(t, certtest.New(t).File)) + strings.ReplaceAll(rig.ReadFile(t, s.authority.File), "\n", "\n  ")
	for variable, command := range map[string][]string{
		"NODE_EXTRA_CA_CERTS": {"node", "-e", "new (require('../../clients/node/onced.cjs').Client)({ timeout: '5s' }).get('k').catch(e => console.log(e.code, e.message))"},
		"SSL_CERT_FILE":       {"python3", "-B", "-c", "import sys; sys.path.insert(0, '../../clients/python'); import onced; onced.Client().get('k', timeout=5)"},
	} {
		t.Run(command[0], func(t *testing.T) {
			t.Parallel()
			for env, want := range map[string]string{
				"ONCED_CA=":                            "set ONCED_CA",
				"ONCED_CA=" + s.authority.File:         "key_not_found",
				"ONCED_CA=" + rig.WriteFile(t, utf16):  "key_not_found",
				"ONCED_CA=" + rig.WriteFile(t, "text"): "contains no certificate",
				"ONCED_CA=" + rig.WriteFile(t, joined): "key_not_found",
				"ONCED_CA=missing.crt":                 "ONCED_CA: ",
				variable + "=" + s.authority.File:      "key_not_found",
			} {
				cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
				cmd.Env = append(rig.PlainEnv(), "ONCED_NODES="+s.API, env)
				if out, _ := cmd.CombinedOutput(); !strings.Contains(string(out), want) {
					t.Errorf("%s: want %q in\n%s", env, want, out)
				}
			}
		})
	}
}

// TestInvalidCertificateIsSkipped checks that a command tries the next node after it has refused a certificate. It
// does so even for a call that it never repeats, because it has not sent the call.
func TestInvalidCertificateIsSkipped(t *testing.T) {
	t.Parallel()
	s := startTLSNode(t)
	invalid := startTLSNode(t) // has another certificate authority
	id := clusterOf(t, s.API, "--ca", s.authority.File)
	_, stderr, code := rig.Invoke(t, nil, "keys", "forget", "--nodes", invalid.API+","+s.API, "--ca", s.authority.File, "--cluster-id", id, "none")
	if code != rig.ExitFailed || !strings.Contains(stderr, "key_not_found") {
		t.Errorf("exit code %d, stderr %q", code, stderr)
	}
}

// TestCertificateReload reloads an invalid, an expired, and a valid certificate.
func TestCertificateReload(t *testing.T) {
	t.Parallel()
	s := startTLSNode(t)
	want := func(name string) {
		t.Helper()
		if _, _, got := s.get(t, "/healthz"); got != name {
			t.Errorf("got certificate %q, want %q", got, name)
		}
	}
	want("first")
	if err := os.WriteFile(s.cert, []byte("no PEM"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Signal(t, syscall.SIGHUP)
	if line := s.WaitLine(t, "keeping the old API certificate"); !strings.Contains(line, "level=ERROR") || !strings.Contains(line, s.cert) {
		t.Error(line)
	}
	want("first")
	s.authority.Issue(t, s.cert, s.key, "second", time.Now().Add(-time.Hour))
	s.Signal(t, syscall.SIGHUP)
	s.WaitLine(t, "reloaded the API certificate")
	if line := s.WaitLine(t, "clients will reject the certificate"); !strings.Contains(line, "level=WARN") || !strings.Contains(line, "it expired at") {
		t.Error(line)
	}
	s.authority.Issue(t, s.cert, s.key, "third", time.Now().Add(time.Hour))
	s.Signal(t, syscall.SIGHUP)
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(10 * time.Millisecond) {
		n := strings.Count(s.Output(), "reloaded the API certificate")
		if n == 2 {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the third certificate was not loaded")
		}
	}
	want("third")
}

// TestUnencryptedTokens checks for which addresses the node logs a warning.
func TestUnencryptedTokens(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "tokens")
	token, line := rig.NewToken(t, "acme", tokens.RoleClient)
	if err := os.WriteFile(path, []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	const warning = "tokens travel unencrypted"
	public := rig.StartNode(t, []string{"ONCED_HTTP_ADDR=0.0.0.0:0"}, "--tokens-file", path, "--redis-addr", "0.0.0.0:0")
	for _, setting := range []string{"http_addr", "redis_addr"} {
		public.WaitLine(t, warning+": set http_tls_cert, because "+setting)
	}
	loopback := rig.StartNode(t, nil, "--tokens-file", path)
	dir := t.TempDir()
	cert, key := filepath.Join(dir, "c"), filepath.Join(dir, "k")
	a := certtest.New(t)
	a.Issue(t, cert, key, "x", time.Now().Add(time.Hour))
	encrypted := rig.LaunchNode(t, []string{"ONCED_HTTP_ADDR=0.0.0.0:0"}, "--tokens-file", path, "--http-tls-cert", cert, "--http-tls-key", key)
	address := "https://127.0.0.1" + encrypted.API[strings.LastIndex(encrypted.API, ":"):]
	stdout, stderr, code := rig.Invoke(t, []string{"ONCED_TOKEN=" + token}, "status", "--nodes", address, "--ca", a.File, "--output", "json")
	if !json.Valid([]byte(stdout)) { // the node may not have a leader yet
		t.Errorf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	for name, r := range map[string]*rig.Process{"loopback": loopback, "TLS": encrypted} {
		if strings.Contains(r.Output(), warning) {
			t.Errorf("%s: the node logged a warning", name)
		}
	}
}

// TestGracefulShutdownOverHTTP2 sends SIGTERM while a call waits for a record.
func TestGracefulShutdownOverHTTP2(t *testing.T) {
	t.Parallel()
	s := startTLSNode(t)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: s.authority.Pool()}, ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()
	h := &http.Client{Transport: transport}
	reserved, err := h.Post(s.API+"/v1/keys/k/reserve", "application/json", strings.NewReader(`{"fingerprint":""}`))
	if err != nil {
		t.Fatal(err)
	}
	reserved.Body.Close()
	responses := make(chan *http.Response, 1)
	go func() {
		response, err := h.Get(s.API + "/v1/keys/k?wait=3s")
		if err != nil {
			t.Error(err)
			response = &http.Response{Body: http.NoBody}
		}
		response.Body.Close()
		responses <- response
	}()
	for end := time.Now().Add(rig.Timeout); ; time.Sleep(5 * time.Millisecond) {
		response, err := h.Get(s.API + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		metrics, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		if strings.Contains(string(metrics), "onced_waiting_duplicates 1\n") {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the call does not wait")
		}
	}
	s.Signal(t, syscall.SIGTERM)
	if response := <-responses; response.StatusCode != http.StatusOK || response.Proto != "HTTP/2.0" {
		t.Errorf("got status %d over %s", response.StatusCode, response.Proto)
	}
	if code := s.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d:\n%s", code, s.Output())
	}
}
