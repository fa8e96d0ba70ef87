package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/redisapi"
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
	c.want("SET k elevenbytes", "-ERR")
	c.want("SET k2 v", "+OK")
	c.want("SET k3 v", "-OOM")
	c.want("LPUSH k v", "-ERR unknown command")
	_, metrics := request(t, "GET", r.api+"/metrics", "", "")
	for _, want := range []string{
		`onced_redis_commands_total{command="set",outcome="ok"} 3`, `onced_redis_commands_total{command="set",outcome="OOM"} 1`,
		`onced_redis_commands_total{command="other",outcome="ERR"} 1`, `onced_redis_commands_total{command="auth",outcome="ok"} 2`,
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

// busyNode is a node whose writes take until release is closed.
type busyNode struct {
	*fakeNode
	arrived, release chan struct{}
	write            onced.ValueWrite
}

// WriteValues implements onced.Values.
func (n *busyNode) WriteValues(ctx context.Context, r onced.WriteValuesRequest) ([]onced.ValueResult, error) {
	n.write = r.Writes[0]
	close(n.arrived)
	<-n.release
	return n.fakeNode.WriteValues(ctx, r)
}

// TestRedisShutdown stops the server while a command runs. The client gets its reply before the node leaves the
// cluster.
func TestRedisShutdown(t *testing.T) {
	n := &busyNode{fakeNode: &fakeNode{}, arrived: make(chan struct{}), release: make(chan struct{})}
	s := newServer(n.fakeNode, nil)
	s.open = func(context.Context, *server) (node, error) { return n, nil }
	s.settings.RedisAddr, s.settings.MaxResponseBytes, s.settings.DrainTimeout = "127.0.0.1:0", 100, 20*time.Second
	s.settings.RedisInFlight = &redisapi.InFlight{Value: "running", Lease: time.Minute}
	ctx, cancel := context.WithCancel(t.Context())
	if err := s.start(ctx); err != nil {
		t.Fatal(err)
	}
	addr := s.redisListener.Addr().String()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	c := newRedisConn(t, conn)
	fmt.Fprint(c, "SET k running\r\n")
	<-n.arrived
	if n.write.LeaseMs != 60_000 {
		t.Errorf("the marker has a lease of %d ms", n.write.LeaseMs)
	}
	n.shutdown = func(context.Context) error {
		if replies, err := io.ReadAll(c); string(replies) != "+OK\r\n" || err != nil {
			t.Errorf("when the node leaves the cluster, the client has %q, error %v", replies, err)
		}
		return nil
	}
	cancel()
	stopped := make(chan error)
	go func() { stopped <- s.stop(ctx) }()
	for ; ; time.Sleep(5 * time.Millisecond) { // until the port is closed
		another, err := net.Dial("tcp", addr)
		if err != nil {
			break
		}
		another.Close()
	}
	close(n.release)
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}
