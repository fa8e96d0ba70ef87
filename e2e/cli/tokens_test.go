//go:build e2e

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
)

// TestTokensFile revokes a token while the node runs, and reloads an invalid file.
func TestTokensFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "tokens")
	write := func(lines ...string) {
		if err := os.WriteFile(path, []byte(strings.Join(lines, "")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	client, clientLine := rig.NewToken(t, "acme", tokens.RoleClient)
	operator, operatorLine := rig.NewToken(t, "acme", tokens.RoleOperator)
	unknown, _ := rig.NewToken(t, "acme", tokens.RoleClient)
	write(clientLine, operatorLine)
	r := rig.StartNode(t, nil, "--tokens-file", path, "--config", rig.WriteFile(t, "metrics_by_tenant: true\n"))
	key := r.API + "/v1/keys/k"
	want := func(name string, status int, method, url, token, body string) string {
		t.Helper()
		got, body := rig.Request(t, method, url, token, body)
		if got != status {
			t.Errorf("%s: got %d %s, want %d", name, got, body, status)
		}
		return body
	}
	want("reserve by client", 201, "POST", key+"/reserve", client, `{"fingerprint":""}`)
	want("resolve by client", 403, "POST", key+"/resolve", client, `{"outcome":"released","reason":"r","force":true}`)
	want("metrics for client", 403, "GET", r.API+"/metrics", client, "")
	want("metrics for operator", 200, "GET", r.API+"/metrics", operator, "")
	want("no token", 401, "GET", key, "", "")
	unknownResponse := want("unknown token", 401, "GET", key, unknown, "")

	write(clientLine, "nonsense\n")
	r.Signal(t, syscall.SIGHUP)
	line := r.WaitLine(t, "keeping the old tokens")
	if !strings.Contains(line, "level=ERROR") || !strings.Contains(line, path+":2: ") {
		t.Error(line)
	}
	want("client after an invalid file", 200, "GET", key, client, "")
	want("operator after an invalid file", 200, "GET", key, operator, "")

	write(operatorLine)
	r.Signal(t, syscall.SIGHUP)
	r.WaitLine(t, "reloaded the tokens")
	for _, url := range []string{key, r.API + "/v1/keys/absent"} {
		if response := want("revoked token", 401, "GET", url, client, ""); response != unknownResponse {
			t.Errorf("a revoked token gets %s, an unknown one %s", response, unknownResponse)
		}
	}
	want("delete by operator", 204, "DELETE", key+"?force=true", operator, "")
	for _, line := range r.Lines() {
		for _, secret := range []string{client, operator, unknown} {
			if strings.Contains(line, secret) {
				t.Errorf("the log contains a token: %s", line)
			}
		}
	}
}

func TestTenantLimits(t *testing.T) {
	t.Parallel()
	r := rig.StartNode(t, nil, "--tenant-rate", "0.01", "--tenant-burst", "3", "--tenant-max-keys", "2")
	reserve := func(key string) (int, string) {
		return rig.Request(t, "POST", r.API+"/v1/keys/"+key+"/reserve", "", `{"fingerprint":""}`)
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
	if status, body := rig.Request(t, "POST", r.API+"/v1/keys/a/complete", "", `{"token":1,"response":{"status":200}}`); status != 200 {
		t.Errorf("complete: %d %s", status, body)
	}
	if _, body := rig.Request(t, "GET", r.API+"/metrics", "", ""); !strings.Contains(body, "onced_rate_limited_total 1\n") || !strings.Contains(body, "onced_quota_exceeded_total 1\n") {
		t.Error("the metrics do not count the refused reserves")
	}
}
