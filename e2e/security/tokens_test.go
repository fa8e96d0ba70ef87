//go:build e2e && linux

package security

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

// TestTokens secures a cluster with tokens. Tenants do not see each other's records, clients cannot
// use operator commands, and revoked tokens are rejected without a restart.
func TestTokens(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "tokens")
	tokens, lines := map[string]string{}, map[string]string{}
	for _, name := range []string{"acme/client", "acme/operator", "globex/client"} {
		tenant, role, _ := strings.Cut(name, "/")
		output := rig.Run(t, "token", "new", "--tenant", tenant, "--role", role, "--name", tenant+"-"+role).Want(t, 0)
		tokens[name], lines[name], _ = strings.Cut(output.Text, "\n")
	}
	writeFile := func() {
		t.Helper()
		all := ""
		for _, line := range lines {
			all += line
		}
		if err := os.WriteFile(file, []byte(all), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	writeFile()
	c := rig.StartCluster(t, func(n *harness.Node) {
		n.Settings["no_auth"], n.Settings["tokens_file"], n.Settings["log_level"] = false, file, "debug"
	})
	keeper := func(name string) *client.Client {
		k, err := client.New(client.Config{Nodes: c.URLs(), Token: tokens[name]})
		c.Must(err)
		t.Cleanup(func() { _ = k.Close(t.Context()) })
		return k
	}
	acme, globex := keeper("acme/client"), keeper("globex/client")
	for i, k := range []*client.Client{acme, globex} {
		r, err := k.Reserve(t.Context(), rig.Reservation("shared-key", "o"))
		c.Must(err)
		_, err = k.Complete(t.Context(), onced.CompleteRequest{ID: rig.ID("shared-key"), Token: r.Record.Token, Response: rig.Response(2 + i)})
		c.Must(err)
	}
	for i, k := range []*client.Client{acme, globex} {
		if r, err := k.Reserve(t.Context(), rig.Reservation("shared-key", "")); err != nil || !r.Record.Response.Equal(rig.Response(2+i)) {
			t.Errorf("tenant %d does not get its own response: %v", i, err)
		}
	}
	urls := strings.Join(c.URLs(), ",")
	rig.Run(t, "keys", "forget", "shared-key", "--nodes", urls, "--token", tokens["acme/client"]).Want(t, 1, "forbidden")
	rig.Run(t, "backup", filepath.Join(c.Dir, "backup"), "--nodes", urls, "--token", tokens["acme/client"]).Want(t, 1, "forbidden")
	rig.Run(t, "keys", "forget", "shared-key", "--nodes", urls, "--token", tokens["acme/operator"]).Want(t, 0)

	delete(lines, "globex/client")
	writeFile()
	for _, n := range c.Nodes {
		c.Must(n.Signal(syscall.SIGHUP))
	}
	rig.Eventually(t, func() error {
		if _, err := globex.Get(t.Context(), onced.GetRequest{ID: rig.ID("shared-key")}); onced.CodeOf(err) != onced.CodeUnauthenticated {
			return onced.Problemf(onced.CodeUnavailable, "the revoked token is still accepted: %v", err)
		}
		return nil
	})
	if _, err := acme.Reserve(t.Context(), rig.Reservation("shared-key", "")); err != nil {
		t.Errorf("after the reload, another token is rejected: %v", err)
	}
	for _, n := range c.Nodes {
		text, err := os.ReadFile(n.Log)
		c.Must(err)
		for name, token := range tokens {
			if strings.Contains(string(text), token) {
				t.Errorf("the log of %s contains the token %s", n.Name, name)
			}
		}
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, "shared-key") && !strings.Contains(line, "msg=audit") {
				t.Errorf("the log of %s contains a key: %s", n.Name, line)
			}
		}
	}
}
