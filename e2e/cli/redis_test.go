//go:build e2e

package cli

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/tokens"
)

// TestRedisPort uses the port without tokens. The user names the tenant, and any password is accepted.
func TestRedisPort(t *testing.T) {
	t.Parallel()
	r := rig.StartNode(t, nil, "--redis-addr", "127.0.0.1:0", "--tenant-max-keys", "2", "--max-response-bytes", "10")
	c := rig.DialRedis(t, r, nil)
	c.Want("SET k first NX", "+OK")
	c.Want("SET k second NX", "$-1")
	c.Want("AUTH acme anything", "+OK")
	c.Want("GET k", "$-1")
	c.Want("AUTH default anything", "+OK")
	c.Want("GET k", "first")
	c.Want("SET k elevenbytes", "-UNSUPPORTED")
	c.Want("SET k2 v", "+OK")
	c.Want("SET k3 v", "-OOM")
	c.Want("LPUSH k v", "-UNSUPPORTED unknown command")
	_, metrics := rig.Request(t, "GET", r.API+"/metrics", "", "")
	for _, want := range []string{
		`onced_redis_commands_total{command="set",outcome="ok"} 3`, `onced_redis_commands_total{command="set",outcome="OOM"} 1`,
		`onced_redis_commands_total{command="other",outcome="UNSUPPORTED"} 1`, `onced_redis_commands_total{command="auth",outcome="ok"} 2`,
		`onced_redis_connections 1`,
	} {
		if !strings.Contains(metrics, want+"\n") {
			t.Errorf("%s is not in the metrics", want)
		}
	}
	r.Signal(t, syscall.SIGTERM)
	if code := r.Exit(t); code != rig.ExitDone {
		t.Errorf("exit code %d:\n%s", code, r.Output())
	}
}

func TestRedisTokens(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "tokens")
	write := func(lines ...string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(strings.Join(lines, "")), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	client, clientLine := rig.NewToken(t, "acme", tokens.RoleClient)
	gateway, gatewayLine := rig.NewToken(t, "edge", tokens.RoleGateway)
	admin, adminLine := rig.NewToken(t, "acme", tokens.RoleAdmin)
	write(clientLine, gatewayLine, adminLine)
	r := rig.StartNode(t, nil, "--redis-addr", "127.0.0.1:0", "--tokens-file", path)

	c := rig.DialRedis(t, r, nil)
	c.Want("GET k", "-NOAUTH")
	c.Want("AUTH onced_x", "-WRONGPASS the token is unknown")
	c.Want("AUTH globex "+client, "-WRONGPASS the token does not belong to the tenant globex")
	c.Want("AUTH "+admin, "-WRONGPASS this call requires the role client or gateway or operator")
	c.Want("GET k", "-NOAUTH")
	c.Want("AUTH "+client, "+OK")
	c.Want("SET k v", "+OK")

	other := rig.DialRedis(t, r, nil)
	other.Want("AUTH a/b "+gateway, `-WRONGPASS the tenant "a/b" is invalid`)
	other.Want("AUTH default "+gateway, "+OK")
	other.Want(`AUTH "" `+gateway, "+OK")
	other.Want("GET k", "$-1")
	other.Want("AUTH acme "+gateway, "+OK")
	other.Want("GET k", "v")

	write(gatewayLine)
	r.Signal(t, syscall.SIGHUP)
	r.WaitLine(t, "reloaded the tokens")
	c.Want("GET k", "-WRONGPASS the token is unknown")
	other.Want("GET k", "v")
}

func TestRedisTLS(t *testing.T) {
	t.Parallel()
	s := startTLSNode(t, "--redis-addr", "127.0.0.1:0")
	c := rig.DialRedis(t, s.Process, &tls.Config{RootCAs: s.authority.Pool(), ServerName: "127.0.0.1", NextProtos: []string{"redis"}})
	c.Want("SET k v", "+OK")
	c.Want("GET k", "v")
}
