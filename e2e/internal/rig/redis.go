//go:build e2e

package rig

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"
)

// RedisConn is a connection of a Redis client.
type RedisConn struct {
	t *testing.T
	net.Conn
	replies *bufio.Reader
}

// DialRedis connects to the Redis port of a node. secure is nil for a port without TLS.
func DialRedis(t *testing.T, r *Process, secure *tls.Config) *RedisConn {
	t.Helper()
	scheme, addr, _ := strings.Cut(attribute(r.WaitLine(t, "msg=serving"), "redis"), "://")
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
	return NewRedisConn(t, conn)
}

// NewRedisConn takes over a connection until the test ends.
func NewRedisConn(t *testing.T, conn net.Conn) *RedisConn {
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(Timeout))
	return &RedisConn{t, conn, bufio.NewReader(conn)}
}

// Want sends a command and compares its reply, which is a single line or a string.
func (c *RedisConn) Want(command, reply string) {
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
