package main

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced/internal/tokens"
)

// redisConn is a connection of a Redis client.
type redisConn struct {
	t *testing.T
	net.Conn
	replies *bufio.Reader
}

// dialRedis connects to the Redis port of a node. secure is nil for a port without TLS.
func dialRedis(t *testing.T, r *process, secure *tls.Config) *redisConn {
	t.Helper()
	scheme, addr, _ := strings.Cut(attribute(r.waitLine(t, "msg=serving"), "redis"), "://")
	if want := map[bool]string{false: "redis", true: "rediss"}[secure != nil]; scheme != want {
		t.Errorf("the log has the scheme %q, want %q", scheme, want)
	}
	conn, err := net.Dial("tcp", addr)
	if err == nil && secure != nil {
		conn = tls.Client(conn, secure)
	}
	if err != nil {
		t.Fatal(err)
	}
	return newRedisConn(t, conn)
}

func newRedisConn(t *testing.T, conn net.Conn) *redisConn {
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(timeout))
	return &redisConn{t, conn, bufio.NewReader(conn)}
}

// want sends a command and compares its reply, which is a single line or a string.
func (c *redisConn) want(command, reply string) {
	c.t.Helper()
	fmt.Fprintf(c, "%s\r\n", command)
	got, err := c.replies.ReadString('\n')
	if strings.HasPrefix(got, "$") && !strings.HasPrefix(got, "$-1") {
		got, err = c.replies.ReadString('\n')
	}
	if err != nil {
		c.t.Fatalf("%s: %v", command, err)
	}
	if got = strings.TrimSuffix(got, "\r\n"); !strings.HasPrefix(got, reply) {
		c.t.Errorf("%s: got %q, want %s", command, got, reply)
	}
}

// TestRedisPort uses the port without tokens. The user names the tenant, and any password is accepted.
func TestRedisPort(t *testing.T) {
	t.Parallel()
	r := startNode(t, nil, "--redis-addr", "127.0.0.1:0", "--tenant-max-keys", "2", "--max-response-bytes", "10")
	c := dialRedis(t, r, nil)
	c.want("SET k first NX", "+OK")
	c.want("SET k second NX", "$-1")
	c.want("AUTH acme anything", "+OK")
	c.want("GET k", "$-1")
	c.want("AUTH default anything", "+OK")
	c.want("GET k", "first")
	c.want("SET k elevenbytes", "-UNSUPPORTED")
	c.want("SET k2 v", "+OK")
	c.want("SET k3 v", "-OOM")
	c.want("LPUSH k v", "-UNSUPPORTED unknown command")
	_, metrics := request(t, "GET", r.api+"/metrics", "", "")
	for _, want := range []string{
		`onced_redis_commands_total{command="set",outcome="ok"} 3`, `onced_redis_commands_total{command="set",outcome="OOM"} 1`,
		`onced_redis_commands_total{command="other",outcome="UNSUPPORTED"} 1`, `onced_redis_commands_total{command="auth",outcome="ok"} 2`,
		`onced_redis_connections 1`,
	} {
		if !strings.Contains(metrics, want+"\n") {
			t.Errorf("%s is not in the metrics", want)
		}
	}
	r.signal(t, syscall.SIGTERM)
	if code := r.exit(t); code != exitDone {
		t.Errorf("exit code %d:\n%s", code, strings.Join(r.lines, "\n"))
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
	client, clientLine := newToken(t, "acme", tokens.RoleClient)
	gateway, gatewayLine := newToken(t, "edge", tokens.RoleGateway)
	admin, adminLine := newToken(t, "acme", tokens.RoleAdmin)
	write(clientLine, gatewayLine, adminLine)
	r := startNode(t, nil, "--redis-addr", "127.0.0.1:0", "--tokens-file", path)

	c := dialRedis(t, r, nil)
	c.want("GET k", "-NOAUTH")
	c.want("AUTH onced_x", "-WRONGPASS the token is unknown")
	c.want("AUTH globex "+client, "-WRONGPASS the token does not belong to the tenant globex")
	c.want("AUTH "+admin, "-WRONGPASS this call requires the role client or gateway or operator")
	c.want("GET k", "-NOAUTH")
	c.want("AUTH "+client, "+OK")
	c.want("SET k v", "+OK")

	other := dialRedis(t, r, nil)
	other.want("AUTH a/b "+gateway, `-WRONGPASS the tenant "a/b" is invalid`)
	other.want("AUTH default "+gateway, "+OK")
	other.want(`AUTH "" `+gateway, "+OK")
	other.want("GET k", "$-1")
	other.want("AUTH acme "+gateway, "+OK")
	other.want("GET k", "v")

	write(gatewayLine)
	r.signal(t, syscall.SIGHUP)
	r.waitLine(t, "reloaded the tokens")
	c.want("GET k", "-WRONGPASS the token is unknown")
	other.want("GET k", "v")
}

func TestRedisTLS(t *testing.T) {
	t.Parallel()
	s := startTLSNode(t, "--redis-addr", "127.0.0.1:0")
	c := dialRedis(t, s.process, &tls.Config{RootCAs: s.authority.Pool(), ServerName: "127.0.0.1", NextProtos: []string{"redis"}})
	c.want("SET k v", "+OK")
	c.want("GET k", "v")
}
