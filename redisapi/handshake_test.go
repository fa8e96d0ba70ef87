package redisapi

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/onced/onced"
)

// checkSecret accepts the password "secret". The user is the tenant.
func checkSecret(user, password string) (string, error) {
	if password != "secret" {
		return "", onced.Problemf(onced.CodeUnauthenticated, "the token is unknown")
	}
	return user, nil
}

// TestHandshakes sends what clients send when they connect to redis://:secret@host/3.
func TestHandshakes(t *testing.T) {
	const (
		hello3 = "%7\n$6\nserver\n$5\nredis\n$7\nversion\n$6\n7.0.15\n$5\nproto\n:3\n$2\nid\n:1\n" +
			"$4\nmode\n$10\nstandalone\n$4\nrole\n$6\nmaster\n$7\nmodules\n*0\n"
		info = "# Server\nredis_version:7.0.15\nredis_mode:standalone\n\n" +
			"# Persistence\nloading:0\n\n# Replication\nrole:master\n\n"
		ignored  = "-ERR unknown subcommand 'MAINT_NOTIFICATIONS' of CLIENT\n"
		notFound = "_\n"
	)
	for name, transcript := range map[string][][2]string{
		"ioredis 5": {
			{"auth secret", "+OK\n"},
			{"select 3", "+OK\n"},
			{"client SETINFO LIB-VER 5.7.0", "+OK\n"},
			{"client SETINFO LIB-NAME ioredis", "+OK\n"},
			{"info", "$113\n" + info},
			{"get k", "$-1\n"},
		},
		"ioredis 6": {
			{"hello 3 AUTH default secret", hello3},
			{"select 3", "+OK\n"},
			{"client SETINFO LIB-VER 6.0.0", "+OK\n"},
			{"client SETINFO LIB-NAME ioredis", "+OK\n"},
			{"info", "=117\ntxt:" + info},
			{"get k", notFound},
		},
		"node-redis 6": {
			{"HELLO 3 AUTH default secret", hello3},
			{"SELECT 3", "+OK\n"},
			{"CLIENT SETINFO LIB-VER 6.0.0", "+OK\n"},
			{"CLIENT SETINFO LIB-NAME node-redis", "+OK\n"},
			{"CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none", ignored},
			{"GET k", notFound},
		},
		"redis-py 8": {
			{"HELLO 3 AUTH default secret", hello3},
			{"CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none", ignored},
			{"CLIENT SETINFO LIB-NAME redis-py", "+OK\n"},
			{"CLIENT SETINFO LIB-VER 8.0.0", "+OK\n"},
			{"SELECT 3", "+OK\n"},
			{"GET k", notFound},
		},
		"go-redis 9": {
			{"hello 3 auth default secret", hello3},
			{"select 3", "+OK\n"},
			{"client MAINT_NOTIFICATIONS on moving-endpoint-type internal-ip", ignored},
			{"client setinfo LIB-NAME go-redis(,go1.26.8)", "+OK\n"},
			{"client setinfo LIB-VER 9.24.1", "+OK\n"},
			{"get k", notFound},
		},
	} {
		_, addr := start(t, Config{AuthRequired: true, Authenticate: checkSecret})
		c := dial(t, "tcp", addr)
		for _, exchange := range transcript {
			c.send(encode(strings.Fields(exchange[0])...))
		}
		for _, exchange := range transcript {
			if got := strings.ReplaceAll(c.reply(), "\r\n", "\n"); got != exchange[1] {
				t.Errorf("%s: %s: got %q, want %q", name, exchange[0], got, exchange[1])
			}
		}
	}
}

func TestAuthentication(t *testing.T) {
	var revoked atomic.Bool
	server, addr := start(t, Config{AuthRequired: true, Authenticate: func(user, password string) (string, error) {
		if revoked.Load() {
			return "", onced.Problemf(onced.CodeUnauthenticated, "the token was revoked")
		}
		return checkSecret(user, password)
	}})
	c := dial(t, "tcp", addr)
	c.expect("-NOAUTH Authentication required.\n", "GET", "k")
	c.expect("-NOAUTH Authentication required.\n", "PING")
	if reply := c.do("HELLO", "3"); !strings.HasPrefix(reply, "-NOAUTH HELLO must be called") {
		t.Error(reply)
	}
	c.expect("-WRONGPASS the token is unknown\n", "AUTH", "wrong")
	c.expect("-WRONGPASS the token is unknown\n", "HELLO", "2", "AUTH", "acme", "wrong")
	c.expect("-NOAUTH Authentication required.\n", "GET", "k")
	c.expect("+OK\n", "AUTH", "acme", "secret")
	c.expect("+OK\n", "SET", "k", "of acme")

	// Tenants and databases do not share keys.
	c.expect("+OK\n", "AUTH", "globex", "secret")
	c.expect("$-1\n", "GET", "k")
	c.expectPipeline("SET k 1", "+OK", "AUTH acme secret", "+OK", "GET k", "$7|of acme")
	c.expectPipeline("SELECT 1", "+OK", "GET k", "$-1", "SELECT 0", "+OK", "GET k", "$7|of acme")

	server.CredentialsChanged()
	c.expect("$7\nof acme\n", "GET", "k")
	revoked.Store(true)
	c.expect("$7\nof acme\n", "GET", "k") // nobody has said that the credentials have changed
	server.CredentialsChanged()
	c.expect("-WRONGPASS the token was revoked\n", "GET", "k")
	c.expect("-WRONGPASS the token was revoked\n", "GET", "k")
	if reply := c.do("HELLO"); !strings.HasPrefix(reply, "-NOAUTH") {
		t.Error(reply)
	}
	revoked.Store(false)
	c.expect("+OK\n", "AUTH", "acme", "secret")
	c.expect("$7\nof acme\n", "GET", "k")
}

// TestCommand verifies what redis-cli and the clients of Redis clusters get.
func TestCommand(t *testing.T) {
	_, addr := start(t, Config{})
	c := dial(t, "tcp", addr)
	c.expect(":27\n", "COMMAND", "COUNT")
	c.expect("*0\n", "COMMAND", "DOCS")
	c.expect("*3\n*6\n$3\nget\n:2\n*1\n+readonly\n:1\n:1\n:1\n*6\n$4\nping\n:-1\n*0\n:0\n:0\n:0\n$-1\n",
		"COMMAND", "INFO", "get", "PING", "incr")
	if reply := c.do("COMMAND"); !strings.HasPrefix(reply, "*27\r\n*6\r\n") {
		t.Error(reply)
	}
	c.expect("-UNSUPPORTED unknown subcommand 'LIST' of COMMAND\n", "COMMAND", "LIST")
	c.expect("-UNSUPPORTED unknown command 'LPUSH'. "+purpose+"\n", "LPUSH", "list", "x")
	c.expect(":1\n", "CLIENT", "ID")
}
