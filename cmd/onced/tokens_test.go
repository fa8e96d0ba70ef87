package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/internal/tokens"
)

// newToken returns a token and its line for the tokens file.
func newToken(t *testing.T, tenant string, role tokens.Roles) (token, line string) {
	t.Helper()
	stdout, stderr, code := invoke(t, nil, "token", "new", "--tenant", tenant, "--role", role.String())
	lines := strings.SplitAfter(stdout, "\n")
	limited := role == tokens.RoleClient || role == tokens.RoleSupport
	if strings.Contains(stderr, "--tenant does not limit the role") == limited {
		t.Errorf("the note for the role %s is %q", role, stderr)
	}
	if code != exitDone || len(lines) != 3 || lines[2] != "" {
		t.Fatalf("exit code %d, stdout %q, stderr %q", code, stdout, stderr)
	}
	return strings.TrimSpace(lines[0]), lines[1]
}

// request sends a request and returns the status and the body.
func request(t *testing.T, method, url, token, body string) (int, string) {
	t.Helper()
	r, err := http.NewRequest(method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	raw, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(raw)
}

// TestTokensFile revokes a token while the node runs, and reloads an invalid file.
func TestTokensFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "tokens")
	write := func(lines ...string) {
		if err := os.WriteFile(path, []byte(strings.Join(lines, "")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	client, clientLine := newToken(t, "acme", tokens.RoleClient)
	operator, operatorLine := newToken(t, "acme", tokens.RoleOperator)
	unknown, _ := newToken(t, "acme", tokens.RoleClient)
	write(clientLine, operatorLine)
	r := startNode(t, nil, "--tokens-file", path, "--config", writeFile(t, "metrics_by_tenant: true\n"))
	key := r.api + "/v1/keys/k"
	want := func(name string, status int, method, url, token, body string) string {
		t.Helper()
		got, body := request(t, method, url, token, body)
		if got != status {
			t.Errorf("%s: got %d %s, want %d", name, got, body, status)
		}
		return body
	}
	want("reserve by client", 201, "POST", key+"/reserve", client, `{"fingerprint":""}`)
	want("resolve by client", 403, "POST", key+"/resolve", client, `{"outcome":"released","reason":"r","force":true}`)
	want("metrics for client", 403, "GET", r.api+"/metrics", client, "")
	want("metrics for operator", 200, "GET", r.api+"/metrics", operator, "")
	want("no token", 401, "GET", key, "", "")
	unknownResponse := want("unknown token", 401, "GET", key, unknown, "")

	write(clientLine, "nonsense\n")
	r.signal(t, syscall.SIGHUP)
	line := r.waitLine(t, "keeping the old tokens")
	if !strings.Contains(line, "level=ERROR") || !strings.Contains(line, path+":2: ") {
		t.Error(line)
	}
	want("client after an invalid file", 200, "GET", key, client, "")
	want("operator after an invalid file", 200, "GET", key, operator, "")

	write(operatorLine)
	r.signal(t, syscall.SIGHUP)
	r.waitLine(t, "reloaded the tokens")
	for _, url := range []string{key, r.api + "/v1/keys/absent"} {
		if response := want("revoked token", 401, "GET", url, client, ""); response != unknownResponse {
			t.Errorf("a revoked token gets %s, an unknown one %s", response, unknownResponse)
		}
	}
	want("delete by operator", 204, "DELETE", key+"?force=true", operator, "")
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, line := range r.lines {
		for _, secret := range []string{client, operator, unknown} {
			if strings.Contains(line, secret) {
				t.Errorf("the log contains a token: %s", line)
			}
		}
	}
}

func TestTenantLimits(t *testing.T) {
	t.Parallel()
	r := startNode(t, nil, "--tenant-rate", "0.01", "--tenant-burst", "3", "--tenant-max-keys", "2")
	reserve := func(key string) (int, string) {
		return request(t, "POST", r.api+"/v1/keys/"+key+"/reserve", "", `{"fingerprint":""}`)
	}
	for i, c := range []struct {
		key    string
		status int
		code   string
	}{{"a", 201, `"token":1`}, {"b", 201, `"token":2`}, {"c", 429, `"quota_exceeded"`}, {"d", 429, `"rate_limited"`}} {
		if status, body := reserve(c.key); status != c.status || !strings.Contains(body, c.code) {
			t.Errorf("reserve %d: got %d %s, want %d %s", i, status, body, c.status, c.code)
		}
	}
	if status, body := request(t, "POST", r.api+"/v1/keys/a/complete", "", `{"token":1,"response":{"status":200}}`); status != 200 {
		t.Errorf("complete: %d %s", status, body)
	}
	if _, body := request(t, "GET", r.api+"/metrics", "", ""); !strings.Contains(body, "onced_rate_limited_total 1\n") || !strings.Contains(body, "onced_quota_exceeded_total 1\n") {
		t.Error("the metrics do not count the refused reserves")
	}
}
