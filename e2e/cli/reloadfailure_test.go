//go:build e2e

package cli

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/lab/certtest"
)

// hangUpWith replaces a file and sends SIGHUP.
func hangUpWith(r *rig.Process, t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	r.Signal(t, syscall.SIGHUP)
}

func TestFailedReloadDegradesTheStatus(t *testing.T) {
	t.Parallel()
	token, line := rig.NewToken(t, "ops", tokens.RoleOperator)
	authority, cert, key, tokensFile := certtest.New(t), rig.WriteFile(t, ""), rig.WriteFile(t, ""), rig.WriteFile(t, line)
	authority.Issue(t, cert, key, "node", time.Now().Add(time.Hour))
	settings := rig.WriteFile(t, "tokens_file: "+tokensFile)
	r := rig.LaunchNode(t, nil, "--config", settings, "--http-tls-cert", cert, "--http-tls-key", key)
	args := []string{"--nodes", r.API, "--ca", authority.File, "--token", token}
	for _, c := range []struct{ path, content, want string }{
		{tokensFile, "nonsense", "its tokens, so revoked tokens still work"},
		{settings, "tokens_file: " + rig.WriteFile(t, ""), "its tokens, so revoked tokens still work"},
		{cert, "nonsense", "its certificates"},
		{settings, "nonsense: 1", "its settings"},
	} {
		valid, err := os.ReadFile(c.path)
		if err != nil {
			t.Fatal(err)
		}
		hangUpWith(r, t, c.path, c.content)
		rig.AwaitStatus(t, rig.ExitDegraded, "n1 could not reload "+c.want, args...)
		hangUpWith(r, t, c.path, string(valid))
		rig.AwaitStatus(t, rig.ExitDone, "ealthy", args...)
	}
}

func TestFailedReloadOfGatewayDegradesTheStatus(t *testing.T) {
	t.Parallel()
	token, line := rig.NewToken(t, "ops", tokens.RoleGateway)
	client, clientLine := rig.NewToken(t, "acme", tokens.RoleClient)
	node, tokenFile := rig.StartNode(t, nil, "--tokens-file", rig.WriteFile(t, line+clientLine)), rig.WriteFile(t, token)
	for _, report := range []string{`{"failed_reload":"g"}`, `{"warnings":[{"kind":"node_certificate","subject":"g"}]}`} {
		if status, body := rig.Request(t, "POST", node.API+"/v1/reports", client, report); status != 403 {
			t.Errorf("a client can degrade the status with %s: %d %s", report, status, body)
		}
	}
	upstream, _ := rig.CountingUpstream(t)
	g := rig.StartGateway(t, node.API, rig.WriteFile(t, rig.RouteConfig(upstream, "POST /charge")), "--token-file", tokenFile)
	rig.AwaitStatus(t, rig.ExitDone, "ealthy", "--nodes", node.API, "--token", token)
	hangUpWith(g, t, tokenFile, "")
	rig.AwaitStatus(t, rig.ExitDegraded, `the gateway "`+g.Gateway, "--nodes", node.API, "--token", token)
	if _, metrics := rig.Request(t, "GET", g.API+"/metrics", "", ""); !strings.Contains(metrics, `onced_finding{kind="reload_failed"} 1`) {
		t.Error("the metric of the alert is not set")
	}
}
