//go:build e2e

package cli

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/certtest"
	"github.com/onced/onced/lab/saved"
)

// TestValuesAsPeopleTypeThem sets the same values in flags, the environment, the file, and the API.
func TestValuesAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	upstream, charges := rig.CountingUpstream(t)
	file := rig.WriteFile(t, rig.RouteConfig(upstream, "post /charge")+"      retention: 30d\n      max_request: 1 kB\n")
	r := rig.StartNode(t, []string{"ONCED_REQUEST_TIMEOUT=1 min\r", "ONCED_LOG_LEVEL=\ufeffINFO"}, "--config", file, "--drain-timeout", "24 h", "--max-request-bytes", "1MB")
	sendCharge(t, r.Gateway, "a", "order", strings.Repeat("1", 1000)).want(t, "1 kB", 201, "false")
	sendCharge(t, r.Gateway, "a", "other", strings.Repeat("1", 1001)).want(t, "more", 413, "request_too_large")
	key := r.API + "/v1/keys/k"
	if _, body := rig.Request(t, "POST", key+"/reserve", "", string(saved.Forms("{}")["PowerShell"])); !strings.Contains(body, "in UTF-16") {
		t.Error(body)
	}
	if status, body := rig.Request(t, "POST", key+"/reserve", "", "\ufeff"+`{"fingerprint":"f","lease":"1 min","retention":"2w","tombstone":null,"on_lapse":"HOLD"}`); status != 201 {
		t.Fatal(status, body)
	}
	if status, body := rig.Request(t, "POST", key+"/resolve", "", `{"token":null,"outcome":"released","reason":"r","force":true}`); status != 400 {
		t.Fatal(status, body)
	}
	if status, body := rig.Request(t, "POST", key+"/complete", "", `{"token":2,"response":{"status":200,"headers":null,"body":null}}`); status != 200 {
		t.Fatal(status, body)
	}
	if status, body := rig.Request(t, "GET", key+"?wait=1+s", "", ""); status != 200 {
		t.Error(status, body)
	}
	stdout, stderr, _ := rig.Invoke(t, nil, "keys", "list", "--nodes", r.API, "--all-tenants", "--state", "COMPLETED", "--output", "JSON")
	var list struct {
		Records []struct {
			CompletedAt time.Time `json:"completed_at"`
			ExpiresAt   time.Time `json:"expires_at"`
		}
	}
	if err := json.Unmarshal([]byte(stdout), &list); err != nil || len(list.Records) != 2 || charges.Load() != 1 {
		t.Fatalf("%d charges, %v: %s%s", charges.Load(), err, stdout, stderr)
	}
	for i, days := range []time.Duration{30, 14} {
		if got := list.Records[i].ExpiresAt.Sub(list.Records[i].CompletedAt); got != days*24*time.Hour {
			t.Errorf("record %d is kept for %v", i, got)
		}
	}
	if _, stderr, code := rig.Invoke(t, nil, "keys", "get", "k", "--wait", "1M"); code != rig.ExitRefused || !strings.Contains(stderr, "--wait: invalid duration \"1M\": M can mean") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

// TestNodeWithFilesFromWindows gives a node and a gateway all their files as PowerShell writes them.
func TestNodeWithFilesFromWindows(t *testing.T) {
	t.Parallel()
	windows := func(text string) string { return rig.WriteFile(t, string(saved.Forms(text)["PowerShell"])) }
	authority, cert, key := certtest.New(t), rig.WriteFile(t, ""), rig.WriteFile(t, "")
	authority.Issue(t, cert, key, "node", time.Now().Add(time.Hour))
	convert := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return windows(string(text))
	}
	const secret = "5c1f0b6e9d3a4782b1e6c09f7a2d8354\n"
	token, line := rig.NewToken(t, "ops", tokens.RoleGateway)
	upstream, charges := rig.CountingUpstream(t)
	file := windows(rig.RouteConfig(upstream, "POST /charge"))
	node := rig.LaunchNode(t, nil, "--config", file, "--http-tls-cert", convert(cert), "--http-tls-key", convert(key),
		"--cluster-secret-file", windows(secret), "--tokens-file", windows("# the gateways\n"+strings.TrimSpace(line)+" # until May\n"))
	node.WaitLine(t, "msg=ready")
	gateway := rig.StartGateway(t, node.API, file, "--ca", convert(authority.File), "--token-file", windows(token+"\n"),
		"--gateway-secret-file", rig.WriteFile(t, secret))
	sendCharge(t, node.Gateway, "a", "order", "{}").want(t, "first", 201, "false")
	sendCharge(t, gateway.Gateway, "a", "order", "{}").want(t, "retry", 201, "true")
	if charges.Load() != 1 {
		t.Errorf("%d charges", charges.Load())
	}
}

func TestMistakenFileArguments(t *testing.T) {
	t.Parallel()
	rig.WantOutput(t, nil, "secret "+rig.WriteFile(t, ""), rig.ExitRefused, "exists, but is empty")
	rig.WantOutput(t, nil, "restore s3://backups/onced/ --node-id n1 --data-dir "+t.TempDir(), rig.ExitRefused, "set --from")
}
