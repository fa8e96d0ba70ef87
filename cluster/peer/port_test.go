package peer

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// logBuffer collects a log.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// waitFor waits until the log contains text, which another goroutine may be about to write.
func (l *logBuffer) waitFor(t *testing.T, text string) {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Second); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		if strings.Contains(l.String(), text) {
			return
		}
	}
	t.Fatalf("the log does not contain %q:\n%s", text, l)
}

// open opens a port on loopback until the test ends.
func open(t *testing.T, id string, security *TLS) (*Port, *logBuffer) {
	t.Helper()
	return openWith(t, Config{ServerID: id, Addr: "127.0.0.1:0", TLS: security})
}

// openWith is like open, but takes all settings except the logger from cfg.
func openWith(t *testing.T, cfg Config) (*Port, *logBuffer) {
	t.Helper()
	log := new(logBuffer)
	cfg.Logger = slog.New(slog.NewTextHandler(log, nil))
	p, err := Listen(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	return p, log
}

// openCluster opens the ports of two nodes of the same cluster.
func openCluster(t *testing.T) (a, b *Port) {
	t.Helper()
	a, _ = open(t, "n1", nil)
	b, _ = open(t, "n2", nil)
	a.SetClusterID("c")
	b.SetClusterID("c")
	return a, b
}

// Secrets that CheckSecret accepts.
const (
	testSecret  = "5c1f0b6e9d3a4782b1e6c09f7a2d8354"
	otherSecret = "e07d48a2c95b6f13d8a4710cb3f95e62"
)

func secretTLS(t *testing.T, secret, id string) *TLS {
	t.Helper()
	s, err := SecretTLS([]byte(secret), id)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// echo is a Handler that returns the request.
func echo(_ context.Context, request []byte) ([]byte, error) { return request, nil }

// testContext returns a context that ends after 10 seconds.
func testContext(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func TestListenErrors(t *testing.T) {
	busy, _ := open(t, "n1", nil)
	for _, tc := range []struct {
		name string
		cfg  Config
		want string
	}{
		{"address in use", Config{ServerID: "n1", Addr: busy.Addr()}, "is in use by another process"},
		{"no name", Config{Addr: "127.0.0.1:0"}, "node id is empty"},
		{"invalid name", Config{ServerID: "n=1/a", Addr: "127.0.0.1:0"}, `node id "n=1"`},
		{"no port", Config{ServerID: "n1", Addr: "127.0.0.1"}, "expected host:port"},
		{"invalid port", Config{ServerID: "n1", Addr: "127.0.0.1:99999"}, `port "99999"`},
		{"cleartext on all interfaces", Config{ServerID: "n1", Addr: ":0"}, "is not loopback"},
		{"cleartext on a host name", Config{ServerID: "n1", Addr: "example:0"}, "is not loopback"},
		{"advertised wildcard", Config{ServerID: "n1", Addr: "0.0.0.0:0", TLS: secretTLS(t, testSecret, "n1")}, "expected a host at which other nodes"},
		{"invalid advertised address", Config{ServerID: "n1", Addr: "127.0.0.1:0", Advertise: "here"}, "advertised cluster address"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p, err := Listen(tc.cfg)
			if err == nil {
				p.Close()
				t.Fatal("Listen returned no error")
			}
			if !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got the error %q, want %q", err, tc.want)
			}
		})
	}
}

func TestAdvertisedAddress(t *testing.T) {
	p, err := Listen(Config{ServerID: "n1", Addr: "127.0.0.1:0", Advertise: "localhost:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if !strings.HasPrefix(p.Addr(), "localhost:") || strings.HasSuffix(p.Addr(), ":0") {
		t.Errorf("Addr() = %q, want localhost and the port of the listener", p.Addr())
	}
	if got := string(p.RaftTransport(time.Second).LocalAddr()); got != p.Addr() {
		t.Errorf("Raft's address is %q, want %q", got, p.Addr())
	}
}

func TestUnexpectedNode(t *testing.T) {
	a, _ := open(t, "n1/a", nil)
	b, log := open(t, "n3/a", nil)
	b.HandleAny("/hello", echo)
	a.SetMembers(map[string]string{b.Addr(): "n2"})
	_, err := a.Call(testContext(t), b.Addr(), "/hello", nil)
	var refused *RefusedError
	const want = "this is the address of node n3/a, not of node n2"
	if !errors.Is(err, ErrNotSent) || !errors.As(err, &refused) || !strings.Contains(err.Error(), want) {
		t.Fatalf("got the error %v, want %q", err, want)
	}
	log.waitFor(t, want)
	a.SetMembers(map[string]string{b.Addr(): "n3"})
	if _, err := a.Call(testContext(t), b.Addr(), "/hello", nil); err != nil {
		t.Fatal(err)
	}
}

func TestWrongSecret(t *testing.T) {
	a, logA := open(t, "n1", secretTLS(t, testSecret, "n1"))
	b, logB := open(t, "n2", secretTLS(t, otherSecret, "n2"))
	_, err := a.Call(testContext(t), b.Addr(), "/hello", nil)
	const want = "its cluster secret differs from this node's"
	if !errors.Is(err, ErrNotSent) || !strings.Contains(err.Error(), want) {
		t.Errorf("the caller got the error %v, want %q", err, want)
	}
	logB.waitFor(t, want)
	if strings.Contains(logA.String(), "secret differs") {
		t.Errorf("the caller's port has logged the error that it returned: %s", logA)
	}
}

func TestOneNodeWithoutTLS(t *testing.T) {
	plain, logPlain := open(t, "n1", nil)
	secured, logSecured := open(t, "n2", secretTLS(t, testSecret, "n2"))
	if _, err := plain.Call(testContext(t), secured.Addr(), "/hello", nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("cleartext to TLS: got the error %v, want ErrNotSent", err)
	}
	logSecured.waitFor(t, "does not use TLS")
	if _, err := secured.Call(testContext(t), plain.Addr(), "/hello", nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("TLS to cleartext: got the error %v, want ErrNotSent", err)
	}
	logPlain.waitFor(t, "neither a cluster secret nor certificates")
}
