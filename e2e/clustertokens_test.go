//go:build linux

package e2e

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/client"
	"github.com/onced/onced/lab/nodes"
)

// securedCluster requires tokens. Its tokens file has only root.
type securedCluster struct {
	*cluster
	root string
}

func startSecuredCluster(t *testing.T, count int, settings nodes.Settings) securedCluster {
	file := filepath.Join(t.TempDir(), "tokens")
	root, line, _ := strings.Cut(run(t, "token", "new", "--tenant", "default", "--role", "operator,admin,backup", "--name", "root").want(t, 0).text, "\n")
	if err := os.WriteFile(file, []byte(line), 0o600); err != nil {
		t.Fatal(err)
	}
	c := newCluster(t, count, func(n *nodes.Node) {
		n.Settings["no_auth"], n.Settings["tokens_file"], n.Settings["redis_addr"] = false, file, n.Redis
		for name, value := range settings {
			n.Settings[name] = value
		}
	})
	c.start()
	return securedCluster{c, root}
}

// asRoot runs a command against the cluster.
func (c securedCluster) asRoot(args ...string) output {
	return run(c.t, append(args, "--nodes", strings.Join(c.URLs(), ","), "--token", c.root)...)
}

func (c securedCluster) create(name string, flags ...string) (token string) {
	c.t.Helper()
	token, _, _ = strings.Cut(c.asRoot(append([]string{"token", "create", "--name", name}, flags...)...).want(c.t, 0, "Created").text, "\n")
	return token
}

func (c securedCluster) open(n *nodes.Node, token, path string) *http.Response {
	c.t.Helper()
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+n.API+path, nil)
	c.must(err)
	r.Header.Set("Authorization", "Bearer "+token)
	response, err := (&http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
	c.must(err)
	c.t.Cleanup(func() { response.Body.Close() })
	return response
}

func (c securedCluster) wantStatus(n *nodes.Node, token string, want int) {
	c.t.Helper()
	if got := c.open(n, token, "/v1/whoami").StatusCode; got != want {
		c.t.Errorf("%s responds with %d, want %d", n.Name, got, want)
	}
}

// redisSession returns a function that sends a command on one connection, and checks the beginning of its reply.
func (c securedCluster) redisSession(n *nodes.Node, token string) func(command, want string) {
	conn, err := net.Dial("tcp", n.Redis)
	c.must(err)
	c.t.Cleanup(func() { conn.Close() })
	replies := bufio.NewReader(conn)
	do := func(command, want string) {
		c.t.Helper()
		c.must(conn.SetDeadline(time.Now().Add(timeout)))
		fmt.Fprintf(conn, "%s\r\n", command)
		if got, err := replies.ReadString('\n'); !strings.HasPrefix(got, want) {
			c.t.Errorf("%.8s: got %q, %v, want %s", command, got, err, want)
		}
	}
	do("AUTH "+token, "+OK")
	return do
}

// TestClusterTokens follows tokens through a revocation, the loss of the leader and of the majority, and a restore.
func TestClusterTokens(t *testing.T) {
	t.Parallel()
	u, c := newUpstream(t), startSecuredCluster(t, 3, nodes.Settings{"log_level": "warn"})
	edge := c.create("edge", "--role", "gateway")
	shop := c.create("shop", "--role", "client", "--tenant", "acme", "--expires", "90d")
	for _, n := range c.Nodes {
		c.wantStatus(n, shop, http.StatusOK)
	}
	g := c.launchGateway(&nodes.Node{Name: "gateway"}, u, c.URLs(), "--token", edge, "--request-timeout=2s")
	chargeTen(t, u, g)
	backup := filepath.Join(c.dir, "backup")
	c.asRoot("backup", backup).want(t, 0)

	redis, events := c.redisSession(c.Nodes[2], shop), c.open(c.Nodes[1], shop, "/v1/events")
	redis("SET k v", "+OK")
	c.asRoot("token", "revoke", "shop", "--reason", "leaked").want(t, 0, "revoked")
	if _, err := io.Copy(io.Discard, events.Body); err != nil {
		t.Errorf("the stream did not end: %v", err)
	}
	for _, n := range c.Nodes {
		eventually(t, func() error {
			if status := c.open(n, shop, "/v1/whoami").StatusCode; status != http.StatusUnauthorized {
				return fmt.Errorf("%s responds with %d", n.Name, status)
			}
			return nil
		})
	}
	redis("GET k", "-WRONGPASS the token was revoked")

	first := c.Nodes[0]
	redis = c.redisSession(first, edge)
	c.Kill(c.Nodes[1:]...)
	eventually(t, func() error {
		if status := c.open(first, edge, "/v1/whoami").StatusCode; status != http.StatusServiceUnavailable {
			return fmt.Errorf("status %d without a majority", status)
		}
		return nil
	})
	c.wantStatus(first, shop, http.StatusServiceUnavailable)
	c.wantStatus(first, c.root, http.StatusOK)
	redis("PING", "-TRYAGAIN")

	c.Kill()
	first.Data, first.Settings["peers"] = filepath.Join(c.dir, "restored"), ""
	restored := run(t, "restore", "--data-dir", first.Data, "--node-id", first.Name, backup).want(t, 0, "Suspended API tokens: 2")
	id := "--cluster-id=" + regexp.MustCompile(`[0-9a-f]{32}`).FindString(restored.text) // Only one of three addresses responds.
	c.start(first)
	c.wantStatus(first, shop, http.StatusServiceUnavailable)
	if r := charge(g.Gateway, "/payment-0"); r.status != http.StatusServiceUnavailable {
		t.Errorf("a gateway with a suspended token responds with %s", r)
	}
	c.asRoot("status").want(t, 3, "onced token confirm")
	c.asRoot("token", "list", id).want(t, 0, "edge  suspended", "shop  suspended")
	c.asRoot("token", "revoke", "shop", id).want(t, 0)
	c.asRoot("token", "confirm", "--all", id).want(t, 0, "edge  active")
	chargeTen(t, u, g)
	c.wantStatus(first, shop, http.StatusUnauthorized)

	var all []byte
	c.must(filepath.WalkDir(c.dir, func(path string, d fs.DirEntry, err error) error {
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
	c := newCluster(t, 1, nil)
	c.start()
	run(t, "token", "create", "--name", "planted", "--role", "admin", "--nodes", c.URLs()[0]).want(t, 1, "set tokens_file")
}

// TestTokensThatLookLimited covers two mistakes that would give a caller more than the operator thinks.
func TestTokensThatLookLimited(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t, 1, nodes.Settings{})
	for _, role := range []string{"operator", "gateway", "client,backup"} {
		c.asRoot("token", "create", "--name", "carol", "--role", role, "--tenant", "acme").want(t, 1, "cannot be limited to one")
	}
	c.create("shop", "--role", "client", "--tenant", "acme")
	n := c.Nodes[0]
	c.must(n.Stop(nodes.StopTimeout))
	n.Settings = nodes.Settings{"no_auth": false}
	c.must(n.Start())
	wantExit(t, &n.Process, 2, "this node has no tokens_file")
	n.Settings["no_auth"] = true
	c.start(n)
}

// TestRateOfRedisPort verifies that the API and the Redis port share a tenant's rate, and that holders can finish.
func TestRateOfRedisPort(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t, 1, nodes.Settings{"tenant_rate": 0.001, "tenant_burst": 2})
	token := c.create("shop", "--role", "client", "--tenant", "acme")
	api, err := client.New(client.Config{Nodes: c.URLs(), Token: token, Rounds: 1})
	c.must(err)
	defer api.Close(t.Context())
	redis := c.redisSession(c.Nodes[0], token)

	redis("SET a running NX", "+OK")
	_, err = api.Reserve(t.Context(), reservation("b", "o"))
	c.must(err)
	redis("SET c running NX", "-TRYAGAIN the tenant exceeded")
	if _, err := api.Reserve(t.Context(), reservation("d", "o")); onced.CodeOf(err) != onced.CodeRateLimited {
		t.Errorf("the third reserve: %v", err)
	}
	redis("SET a done", "+OK")
	redis("DEL a", ":1")
	c.redisSession(c.Nodes[0], c.root)("SET c running NX", "+OK")
}

// TestSupportCommands verifies that commands that search beyond a tenant cause no forbidden call for a token that has only one.
func TestSupportCommands(t *testing.T) {
	t.Parallel()
	c := startSecuredCluster(t, 1, nil)
	flags := []string{"--nodes", c.URLs()[0], "--token", c.create("bob", "--role", "support", "--tenant", "acme")}
	run(t, append([]string{"keys", "get", "missing"}, flags...)...).want(t, 1, "key_not_found")
	run(t, append([]string{"keys", "list", "--label", "order=1"}, flags...)...).want(t, 0)
	run(t, append([]string{"keys", "list", "--all-tenants"}, flags...)...).want(t, 1, "limited to the tenant acme")
	if log := c.Nodes[0].LogTail(100); strings.Count(log, "outcome=forbidden") != 1 {
		t.Errorf("want one forbidden call:\n%s", log)
	}
}
