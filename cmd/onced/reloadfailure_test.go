package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/certificate/certtest"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/nodes"
)

// hangUpWith replaces a file and sends SIGHUP.
func (r *process) hangUpWith(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	r.signal(t, syscall.SIGHUP)
}

// awaitStatus waits until onced status exits with a code and prints a text.
func awaitStatus(t *testing.T, wantCode int, want string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := nodes.Poll(ctx, func() error {
		if stdout, stderr, code := invoke(t, nil, append([]string{"status"}, args...)...); code != wantCode || !strings.Contains(stdout, want) {
			return fmt.Errorf("want the exit code %d and %q, got %d:\n%s%s", wantCode, want, code, stdout, stderr)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

func TestFailedReloadDegradesTheStatus(t *testing.T) {
	t.Parallel()
	token, line := newToken(t, "ops", tokens.RoleOperator)
	authority, cert, key, tokensFile := certtest.New(t), writeFile(t, ""), writeFile(t, ""), writeFile(t, line)
	authority.Issue(t, cert, key, "node", time.Now().Add(time.Hour))
	settings := writeFile(t, "tokens_file: "+tokensFile)
	r := launchNode(t, nil, "--config", settings, "--http-tls-cert", cert, "--http-tls-key", key)
	args := []string{"--nodes", r.api, "--ca", authority.File, "--token", token}
	for _, c := range []struct{ path, content, want string }{
		{tokensFile, "nonsense", "its tokens, so revoked tokens still work"},
		{settings, "tokens_file: " + writeFile(t, ""), "its tokens, so revoked tokens still work"},
		{cert, "nonsense", "its certificates"},
		{settings, "nonsense: 1", "its settings"},
	} {
		valid, err := os.ReadFile(c.path)
		if err != nil {
			t.Fatal(err)
		}
		r.hangUpWith(t, c.path, c.content)
		awaitStatus(t, exitDegraded, "n1 could not reload "+c.want, args...)
		r.hangUpWith(t, c.path, string(valid))
		awaitStatus(t, exitDone, "ealthy", args...)
	}
}

func TestFailedReloadOfGatewayDegradesTheStatus(t *testing.T) {
	t.Parallel()
	token, line := newToken(t, "ops", tokens.RoleGateway)
	client, clientLine := newToken(t, "acme", tokens.RoleClient)
	node, tokenFile := startNode(t, nil, "--tokens-file", writeFile(t, line+clientLine)), writeFile(t, token)
	for _, report := range []string{`{"failed_reload":"g"}`, `{"warnings":[{"kind":"node_certificate","subject":"g"}]}`} {
		if status, body := request(t, "POST", node.api+"/v1/reports", client, report); status != 403 {
			t.Errorf("a client can degrade the status with %s: %d %s", report, status, body)
		}
	}
	upstream, _ := countingUpstream(t)
	g := startGateway(t, node.api, writeFile(t, routes(upstream, "POST /charge")), "--token-file", tokenFile)
	awaitStatus(t, exitDone, "ealthy", "--nodes", node.api, "--token", token)
	g.hangUpWith(t, tokenFile, "")
	awaitStatus(t, exitDegraded, `the gateway "`+g.gateway, "--nodes", node.api, "--token", token)
	if _, metrics := request(t, "GET", g.api+"/metrics", "", ""); !strings.Contains(metrics, `onced_finding{kind="reload_failed"} 1`) {
		t.Error("the metric of the alert is not set")
	}
}
