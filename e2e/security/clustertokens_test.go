//go:build e2e && linux

package security

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
)

func startSecuredCluster(t *testing.T, count int, settings harness.Settings) rig.SecuredCluster {
	file := filepath.Join(t.TempDir(), "tokens")
	root, line, _ := strings.Cut(rig.Run(t, "token", "new", "--tenant", "default", "--role", "operator,admin,backup", "--name", "root").Want(t, 0).Text, "\n")
	if err := os.WriteFile(file, []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	c := rig.NewCluster(t, count, func(n *harness.Node) {
		n.Settings["no_auth"], n.Settings["tokens_file"], n.Settings["redis_addr"] = false, file, n.Redis
		for name, value := range settings {
			n.Settings[name] = value
		}
	})
	c.StartNodes()
	return rig.SecuredCluster{Cluster: c, Root: root}
}

// TestClusterTokens follows tokens through a revocation, the loss of the leader and of the majority, and a restore.
func TestClusterTokens(t *testing.T) {
	t.Parallel()
	u, c := rig.NewUpstream(t), startSecuredCluster(t, 3, harness.Settings{"log_level": "warn"})
	edge := c.Create("edge", "--role", "gateway")
	shop := c.Create("shop", "--role", "client", "--tenant", "acme", "--expires", "90d")
	for _, n := range c.Nodes {
		c.WantStatus(n, shop, http.StatusOK)
	}
	g := c.LaunchGateway(&harness.Node{Name: "gateway"}, u, c.URLs(), "--token", edge, "--request-timeout=2s")
	rig.ChargeTen(t, u, g)
	backup := filepath.Join(c.Dir, "backup")
	c.AsRoot("backup", backup).Want(t, 0)

	redis, events := c.RedisSession(c.Nodes[2], shop), c.Open(c.Nodes[1], shop, "/v1/events")
	redis("SET k v", "+OK")
	c.AsRoot("token", "revoke", "shop", "--reason", "leaked").Want(t, 0, "revoked")
	if _, err := io.Copy(io.Discard, events.Body); err != nil {
		t.Errorf("the stream did not end: %v", err)
	}
	for _, n := range c.Nodes {
		rig.Eventually(t, func() error {
			if status := c.Open(n, shop, "/v1/whoami").StatusCode; status != http.StatusUnauthorized {
				return fmt.Errorf("%s responds with %d", n.Name, status)
			}
			return nil
		})
	}
	redis("GET k", "-WRONGPASS the token was revoked")

	first := c.Nodes[0]
	redis = c.RedisSession(first, edge)
	c.Kill(c.Nodes[1:]...)
	rig.Eventually(t, func() error {
		if status := c.Open(first, edge, "/v1/whoami").StatusCode; status != http.StatusServiceUnavailable {
			return fmt.Errorf("status %d without a majority", status)
		}
		return nil
	})
	c.WantStatus(first, shop, http.StatusServiceUnavailable)
	c.WantStatus(first, c.Root, http.StatusOK)
	redis("PING", "-TRYAGAIN")

	c.Kill()
	first.Data, first.Settings["peers"] = filepath.Join(c.Dir, "restored"), ""
	restored := rig.Run(t, "restore", "--data-dir", first.Data, "--node-id", first.Name, backup).Want(t, 0, "Suspended API tokens: 2")
	id := "--cluster-id=" + regexp.MustCompile(`[0-9a-f]{32}`).FindString(restored.Text) // Only one of three addresses responds.
	c.StartNodes(first)
	c.WantStatus(first, shop, http.StatusServiceUnavailable)
	if r := rig.Charge(g.Gateway, "/payment-0"); r.Status != http.StatusServiceUnavailable {
		t.Errorf("a gateway with a suspended token responds with %s", r)
	}
	c.AsRoot("status").Want(t, 3, "onced token confirm")
	c.AsRoot("token", "list", id).Want(t, 0, "edge  suspended", "shop  suspended")
	c.AsRoot("token", "revoke", "shop", id).Want(t, 0)
	c.AsRoot("token", "confirm", "--all", id).Want(t, 0, "edge  active")
	rig.ChargeTen(t, u, g)
	c.WantStatus(first, shop, http.StatusUnauthorized)

	var all []byte
	c.Must(filepath.WalkDir(c.Dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			content, _ := os.ReadFile(path) // The node may have removed it.
			all = append(all, content...)
		}
		return nil
	}))
	for text, want := range map[string]bool{edge: false, shop: false, "verb=token_revoke name=shop reason=leaked": true} {
		if bytes.Contains(all, []byte(text)) != want {
			t.Errorf("%q is in a file: %v", text, !want)
		}
	}
}

func TestNoTokenWithoutTokensFile(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, 1, nil)
	c.StartNodes()
	rig.Run(t, "token", "create", "--name", "planted", "--role", "admin", "--nodes", c.URLs()[0]).Want(t, 1, "set tokens_file")
}

// TestTokensThatLookLimited covers two mistakes that would give a caller more than the operator thinks.
func TestTokensThatLookLimited(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t, 1, harness.Settings{})
	for _, role := range []string{"operator", "gateway", "client,backup"} {
		c.AsRoot("token", "create", "--name", "carol", "--role", role, "--tenant", "acme").Want(t, 1, "cannot be limited to one")
	}
	c.Create("shop", "--role", "client", "--tenant", "acme")
	n := c.Nodes[0]
	c.Must(n.Stop(harness.StopTimeout))
	n.Settings = harness.Settings{"no_auth": false}
	c.Must(n.Start())
	rig.WantExit(t, &n.Process, 2, "this node has no tokens_file")
	n.Settings["no_auth"] = true
	c.StartNodes(n)
}

// TestRateOfRedisPort verifies that the API and the Redis port share a tenant's rate, and that holders can finish.
func TestRateOfRedisPort(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t, 1, harness.Settings{"tenant_rate": 0.001, "tenant_burst": 2})
	token := c.Create("shop", "--role", "client", "--tenant", "acme")
	api, err := client.New(client.Config{Nodes: c.URLs(), Token: token, Rounds: 1})
	c.Must(err)
	defer api.Close(t.Context())
	redis := c.RedisSession(c.Nodes[0], token)

	redis("SET a running NX", "+OK")
	_, err = api.Reserve(t.Context(), rig.Reservation("b", "o"))
	c.Must(err)
	redis("SET c running NX", "-TRYAGAIN the tenant exceeded")
	if _, err := api.Reserve(t.Context(), rig.Reservation("d", "o")); onced.CodeOf(err) != onced.CodeRateLimited {
		t.Errorf("the third reserve: %v", err)
	}
	redis("SET a done", "+OK")
	redis("DEL a", ":1")
	c.RedisSession(c.Nodes[0], c.Root)("SET c running NX", "+OK")
}

// TestSupportCommands verifies that commands that search beyond a tenant cause no forbidden call for a token that has only one.
func TestSupportCommands(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t, 1, nil)
	flags := []string{"--nodes", c.URLs()[0], "--token", c.Create("bob", "--role", "support", "--tenant", "acme")}
	rig.Run(t, append([]string{"keys", "get", "missing"}, flags...)...).Want(t, 1, "key_not_found")
	rig.Run(t, append([]string{"keys", "list", "--label", "order=1"}, flags...)...).Want(t, 0)
	rig.Run(t, append([]string{"keys", "list", "--all-tenants"}, flags...)...).Want(t, 1, "limited to the tenant acme")
	if log := c.Nodes[0].LogTail(100); strings.Count(log, "outcome=forbidden") != 1 {
		t.Errorf("want one forbidden call:\n%s", log)
	}
}
