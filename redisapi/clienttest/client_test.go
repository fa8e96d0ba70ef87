package clienttest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/testenv"
	"github.com/onced/onced/redisapi"
)

const (
	user     = "acme"
	password = "secret"
)

// start starts a server and returns the URL for its clients. With TLS, it also returns the file of the certificate.
func start(t *testing.T, encrypted bool) (url, certificate string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := redisapi.Config{
		Values: fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) }),
		Authenticate: func(u, p string) (string, error) {
			if u != user || p != password {
				return "", errors.New("wrong token")
			}
			return u, nil
		},
		AuthRequired: true,
	}
	scheme := "redis://"
	if encrypted {
		s := httptest.NewTLSServer(nil) // creates a certificate
		defer s.Close()
		c.TLS = &tls.Config{Certificates: s.TLS.Certificates}
		certificate = filepath.Join(t.TempDir(), "certificate")
		text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})
		if err := os.WriteFile(certificate, text, 0o600); err != nil {
			t.Fatal(err)
		}
		scheme = "rediss://"
	}
	s := redisapi.NewServer(c)
	go s.Serve(listener)
	t.Cleanup(func() {
		if err := s.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return scheme + user + ":" + password + "@" + listener.Addr().String(), certificate
}

// both runs a test without and with TLS.
func both(t *testing.T, test func(t *testing.T, url, certificate string)) {
	for _, encrypted := range []bool{false, true} {
		t.Run(map[bool]string{false: "redis", true: "rediss"}[encrypted], func(t *testing.T) {
			url, certificate := start(t, encrypted)
			test(t, url, certificate)
		})
	}
}

func TestGoRedis(t *testing.T) {
	testenv.Processes(t)
	both(t, func(t *testing.T, url, certificate string) {
		options, err := redis.ParseURL(url + "?max_retries=-1")
		if err != nil {
			t.Fatal(err)
		}
		if options.TLSConfig != nil {
			text, err := os.ReadFile(certificate)
			if err != nil {
				t.Fatal(err)
			}
			options.TLSConfig.RootCAs = x509.NewCertPool()
			options.TLSConfig.RootCAs.AppendCertsFromPEM(text)
		}
		c := redis.NewClient(options)
		defer c.Close()
		ctx := t.Context()

		for i, want := range []bool{true, false} {
			if got, err := c.SetNX(ctx, "key", "in flight", time.Minute).Result(); got != want || err != nil {
				t.Errorf("SET NX %d: %t, %v", i, got, err)
			}
		}
		if got, err := c.TTL(ctx, "key").Result(); got != time.Minute || err != nil {
			t.Errorf("TTL: %s, %v", got, err)
		}
		release := redis.NewScript(`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`)
		for _, step := range []struct {
			value string
			want  int
		}{{"other", 0}, {"in flight", 1}, {"in flight", 0}} {
			if got, err := release.Run(ctx, c, []string{"key"}, step.value).Int(); got != step.want || err != nil {
				t.Errorf("releasing %q: %d, %v", step.value, got, err)
			}
		}
		commands, err := c.Pipelined(ctx, func(p redis.Pipeliner) error {
			p.Set(ctx, "binary \x00\r\n\xff", "\x00\r\n\xff", 0)
			p.Get(ctx, "binary \x00\r\n\xff")
			p.Del(ctx, "binary \x00\r\n\xff", "missing")
			return nil
		})
		if err != nil || commands[1].(*redis.StringCmd).Val() != "\x00\r\n\xff" || commands[2].(*redis.IntCmd).Val() != 1 {
			t.Errorf("pipeline: %v, %v", commands, err)
		}
		if _, err := c.Get(ctx, "key").Result(); err != redis.Nil {
			t.Errorf("GET of a missing key: %v", err)
		}
		if _, err := c.LPush(ctx, "queue", "job").Result(); err == nil || !strings.Contains(err.Error(), "unknown command") {
			t.Errorf("LPUSH: %v", err)
		}

		options.Password = "wrong"
		c = redis.NewClient(options)
		defer c.Close()
		if _, err := c.Get(ctx, "key").Result(); err == nil || !strings.HasPrefix(err.Error(), "WRONGPASS ") {
			t.Errorf("wrong password: %v", err)
		}
	})
}

func TestIORedis(t *testing.T) {
	modules := testenv.NodeModules(t, "ioredis")
	both(t, func(t *testing.T, url, certificate string) {
		run(t, exec.Command("node", "ioredis.cjs", filepath.Join(modules, "ioredis"), url), "NODE_EXTRA_CA_CERTS="+certificate)
	})
}

func TestRedisPy(t *testing.T) {
	testenv.Python(t, "redis")
	both(t, func(t *testing.T, url, certificate string) {
		if certificate != "" {
			url += "?ssl_ca_certs=" + certificate
		}
		run(t, exec.Command("python3", "redis_py.py", url))
	})
}

func TestRedisCLI(t *testing.T) {
	testenv.Programs(t, "redis-cli")
	both(t, func(t *testing.T, url, certificate string) {
		args := []string{"-u", url, "--no-auth-warning"}
		if certificate != "" {
			args = append(args, "--cacert", certificate)
		}
		c := exec.Command("redis-cli", args...)
		c.Stdin = strings.NewReader("set key value nx ex 60\nset key value nx ex 60\nget key\nttl key\nselect 1\nexists key\ndel\n")
		want := "OK\n\nvalue\n60\nOK\n0\nERR wrong number of arguments for 'del' command\n\n"
		if got := run(t, c); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func run(t *testing.T, c *exec.Cmd, env ...string) string {
	t.Helper()
	c.Env = append(os.Environ(), env...)
	out, err := c.CombinedOutput()
	if err != nil {
		t.Errorf("%s: %v\n%s", c, err, out)
	}
	return string(out)
}
