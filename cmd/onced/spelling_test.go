package main

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced/internal/certificate/certtest"
	"github.com/onced/onced/internal/textfile/saved"
	"github.com/onced/onced/internal/tokens"
)

// TestValuesAsPeopleTypeThem sets the same values in flags, the environment, the file, and the API.
func TestValuesAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	upstream, charges := countingUpstream(t)
	file := writeFile(t, routes(upstream, "post /charge")+"      retention: 30d\n      max_request: 1 kB\n")
	r := startNode(t, []string{"ONCED_REQUEST_TIMEOUT=1 min\r", "ONCED_LOG_LEVEL=\ufeffINFO"}, "--config", file, "--drain-timeout", "24 h", "--max-request-bytes", "1MB")
	sendCharge(t, r.gateway, "a", "order", strings.Repeat("1", 1000)).want(t, "1 kB", 201, "false")
	sendCharge(t, r.gateway, "a", "other", strings.Repeat("1", 1001)).want(t, "more", 413, "request_too_large")
	key := r.api + "/v1/keys/k"
	if status, body := request(t, "POST", key+"/reserve", "", `{"fingerprint":"f","lease":"1 min","retention":"2w"}`); status != 201 {
		t.Fatal(status, body)
	}
	if status, body := request(t, "POST", key+"/complete", "", `{"token":2,"response":{"status":200}}`); status != 200 {
		t.Fatal(status, body)
	}
	if status, body := request(t, "GET", key+"?wait=1+s", "", ""); status != 200 {
		t.Error(status, body)
	}
	stdout, stderr, _ := invoke(t, nil, "keys", "list", "--nodes", r.api, "--all-tenants", "--state", "COMPLETED", "--output", "JSON")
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
	if _, stderr, code := invoke(t, nil, "keys", "get", "k", "--wait", "1M"); code != exitRefused || !strings.Contains(stderr, "--wait: invalid duration \"1M\": M can mean") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}

// TestNodeWithFilesFromWindows gives a node and a gateway all their files as PowerShell writes them.
func TestNodeWithFilesFromWindows(t *testing.T) {
	t.Parallel()
	windows := func(text string) string { return writeFile(t, string(saved.Forms(text)["PowerShell"])) }
	authority, cert, key := certtest.New(t), writeFile(t, ""), writeFile(t, "")
	authority.Issue(t, cert, key, "node", time.Now().Add(time.Hour))
	convert := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return windows(string(text))
	}
	const secret = "5c1f0b6e9d3a4782b1e6c09f7a2d8354\n"
	token, line := newToken(t, "ops", tokens.RoleGateway)
	upstream, charges := countingUpstream(t)
	file := windows(routes(upstream, "POST /charge"))
	node := launchNode(t, nil, "--config", file, "--http-tls-cert", convert(cert), "--http-tls-key", convert(key),
		"--cluster-secret-file", windows(secret), "--tokens-file", windows("# the gateways\n"+strings.TrimSpace(line)+" # until May\n"))
	node.waitLine(t, "msg=ready")
	gateway := startGateway(t, node.api, file, "--ca", convert(authority.File), "--token-file", windows(token+"\n"),
		"--gateway-secret-file", writeFile(t, secret))
	sendCharge(t, node.gateway, "a", "order", "{}").want(t, "first", 201, "false")
	sendCharge(t, gateway.gateway, "a", "order", "{}").want(t, "retry", 201, "true")
	if charges.Load() != 1 {
		t.Errorf("%d charges", charges.Load())
	}
}
