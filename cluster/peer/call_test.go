package peer

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

// counter is a Handler that counts its calls.
type counter struct{ atomic.Int64 }

func (c *counter) handle(context.Context, []byte) ([]byte, error) {
	c.Add(1)
	return nil, nil
}

func TestCall(t *testing.T) {
	for name, newTLS := range map[string]func(id string) *TLS{
		"cleartext": func(string) *TLS { return nil },
		"secret":    func(id string) *TLS { return secretTLS(t, testSecret+"\n", id) },
	} {
		t.Run(name, func(t *testing.T) {
			a, _ := open(t, "n1", newTLS("n1"))
			b, _ := open(t, "n2", newTLS("n2"))
			a.SetClusterID("c")
			b.SetClusterID("c")
			b.Handle("/echo", echo)
			for _, size := range []int{0, 1, 1 << 20, MaxBody} {
				request := bytes.Repeat([]byte("x"), size)
				got, err := a.Call(testContext(t), b.Addr(), "/echo", request)
				if err != nil || !bytes.Equal(got, request) {
					t.Fatalf("%d bytes: got %d bytes and the error %v", size, len(got), err)
				}
			}
			if _, err := a.Call(testContext(t), b.Addr(), "/echo", make([]byte, MaxBody+1)); !errors.Is(err, ErrNotSent) {
				t.Errorf("request over the limit: got the error %v, want ErrNotSent", err)
			}
		})
	}
}

func TestCallErrors(t *testing.T) {
	a, _ := open(t, "n1", nil)
	b, _ := open(t, "n2", nil)
	b.Handle("/echo", echo)
	b.HandleAny("/hello", echo)
	b.Handle("/full", func(context.Context, []byte) ([]byte, error) { return nil, &StatusError{507, "the disk is full"} })
	b.Handle("/error", func(context.Context, []byte) ([]byte, error) { return nil, errors.New("no majority") })
	for _, tc := range []struct {
		name, caller, callee, path string // caller and callee are cluster IDs
		code                       int
		want                       string
	}{
		{"callee without a cluster", "c", "", "/echo", 503, "is still starting"},
		{"caller without a cluster", "", "c", "/echo", 421, `but the caller to ""`},
		{"other cluster", "d", "c", "/echo", 421, `belongs to cluster c, but the caller to "d"`},
		{"unknown call", "c", "c", "/unknown", 404, "does not know the call"},
		{"handler's status", "c", "c", "/full", 507, "the disk is full"},
		{"handler's error", "c", "c", "/error", 503, "no majority"},
		{"same cluster", "c", "c", "/echo", 0, ""},
		{"any node without a cluster", "", "", "/hello", 0, ""},
		{"any node of another cluster", "d", "c", "/hello", 0, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			a.SetClusterID(tc.caller)
			b.SetClusterID(tc.callee)
			_, err := a.Call(testContext(t), b.Addr(), tc.path, []byte("x"))
			var status *StatusError
			switch {
			case tc.code == 0 && err != nil:
				t.Fatal(err)
			case tc.code == 0:
			case !errors.As(err, &status) || status.Code != tc.code || !strings.Contains(err.Error(), tc.want) || errors.Is(err, ErrNotSent):
				t.Fatalf("got the error %v, want status %d with %q", err, tc.code, tc.want)
			}
		})
	}
}

func TestUnreachableNode(t *testing.T) {
	a, b := openCluster(t)
	b.Close()
	for _, addr := range []string{b.Addr(), "no.such.host.invalid:1"} {
		if _, err := a.Call(testContext(t), addr, "/x", []byte("x")); !errors.Is(err, ErrNotSent) {
			t.Errorf("%s: got the error %v, want ErrNotSent", addr, err)
		}
	}
}

func TestCanceledCall(t *testing.T) {
	a, b := openCluster(t)
	var calls counter
	b.Handle("/x", calls.handle)
	if _, err := a.Call(testContext(t), b.Addr(), "/x", []byte("x")); err != nil { // leaves an idle connection
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for range 200 {
		if _, err := a.Call(ctx, b.Addr(), "/x", []byte("x")); !errors.Is(err, ErrNotSent) {
			t.Fatalf("got the error %v, want ErrNotSent", err)
		}
	}
	if n := calls.Load(); n != 1 {
		t.Errorf("the handler ran %d times, want once", n)
	}
}

// TestNotSentIsReliable cancels calls at many different moments. Call must not return ErrNotSent if
// the handler has run.
func TestNotSentIsReliable(t *testing.T) {
	a, b := openCluster(t)
	var calls counter
	b.Handle("/x", calls.handle)
	var sent int64
	for i := range 2000 {
		ctx, cancel := context.WithCancel(context.Background())
		stop := make(chan struct{})
		go func() {
			for range i % 200 {
				select {
				case <-stop:
				default:
				}
			}
			cancel()
		}()
		_, err := a.Call(ctx, b.Addr(), "/x", []byte("x"))
		close(stop)
		cancel()
		if !errors.Is(err, ErrNotSent) {
			sent++
		}
	}
	b.Close()
	if n := calls.Load(); n > sent {
		t.Errorf("the handler ran %d times, but only %d calls may have been sent", n, sent)
	}
}

// TestHandlerPanic checks that the outcome of a call is unknown after its handler has panicked, and
// that the call is not repeated, even on a reused connection.
func TestHandlerPanic(t *testing.T) {
	a, _ := open(t, "n1", nil)
	b, log := open(t, "n2", nil)
	var calls counter
	b.HandleAny("/ok", echo)
	b.HandleAny("/panic", func(context.Context, []byte) ([]byte, error) {
		calls.Add(1)
		panic("a broken invariant")
	})
	if _, err := a.Call(testContext(t), b.Addr(), "/ok", nil); err != nil {
		t.Fatal(err)
	}
	_, err := a.Call(testContext(t), b.Addr(), "/panic", []byte("x"))
	var status *StatusError
	if err == nil || errors.Is(err, ErrNotSent) || errors.As(err, &status) {
		t.Errorf("got the error %v, want an unknown outcome", err)
	}
	if n := calls.Load(); n != 1 {
		t.Errorf("the handler ran %d times, want once", n)
	}
	log.waitFor(t, "a broken invariant")
}

// TestBrokenIdleConnections breaks the idle connections after each call. The next call must still
// be sent at most once.
func TestBrokenIdleConnections(t *testing.T) {
	a, b := openCluster(t)
	var calls counter
	b.Handle("/x", calls.handle)
	for i := range 200 {
		calls.Store(0)
		_, err := a.Call(testContext(t), b.Addr(), "/x", []byte("x"))
		switch n := calls.Load(); {
		case err == nil && n != 1:
			t.Fatalf("call %d succeeded, but the handler ran %d times", i, n)
		case errors.Is(err, ErrNotSent) && n != 0:
			t.Fatalf("call %d was not sent, but the handler ran", i)
		case n > 1:
			t.Fatalf("call %d: the handler ran %d times", i, n)
		}
		b.closeConns(func(*conn) bool { return true })
	}
}

// TestUnwritableIdleConnections checks that a call uses a new connection if an idle one takes no
// byte.
func TestUnwritableIdleConnections(t *testing.T) {
	a, b := openCluster(t)
	var calls counter
	b.Handle("/x", calls.handle)
	for want := int64(1); want <= 3; want++ {
		if _, err := a.Call(testContext(t), b.Addr(), "/x", []byte("x")); err != nil {
			t.Fatal(err)
		}
		if n := calls.Load(); n != want {
			t.Fatalf("the handler ran %d times, want %d", n, want)
		}
		a.mu.Lock()
		for c := range a.conns {
			c.mu.Lock()
			c.noMore = true
			c.mu.Unlock()
		}
		a.mu.Unlock()
	}
}

func TestCloseIfUnwritten(t *testing.T) {
	a, _ := open(t, "n1", nil)
	near, far := net.Pipe()
	defer far.Close()
	unwritten := &conn{Conn: near, port: a}
	if !unwritten.closeIfUnwritten(unwritten.writesStarted()) {
		t.Fatal("closeIfUnwritten = false without a write")
	}
	if _, err := unwritten.Write([]byte("x")); !errors.Is(err, errUnwritten) {
		t.Errorf("writing after closeIfUnwritten: got the error %v, want errUnwritten", err)
	}
	written := &conn{Conn: near, port: a}
	before := written.writesStarted()
	_, _ = written.Write([]byte("x"))
	if written.closeIfUnwritten(before) {
		t.Error("closeIfUnwritten = true after a write")
	}
}

func TestCloseEndsCalls(t *testing.T) {
	a, b := openCluster(t)
	started := make(chan struct{})
	b.Handle("/slow", func(ctx context.Context, _ []byte) ([]byte, error) {
		close(started)
		<-ctx.Done()
		return nil, nil
	})
	result := make(chan error)
	go func() {
		_, err := a.Call(context.Background(), b.Addr(), "/slow", nil)
		result <- err
	}()
	<-started
	b.Close()
	if err := <-result; err == nil || errors.Is(err, ErrNotSent) {
		t.Errorf("got the error %v, want an unknown outcome", err)
	}
	a.Close()
	if _, err := a.Call(context.Background(), b.Addr(), "/slow", nil); !errors.Is(err, ErrNotSent) {
		t.Errorf("after Close: got the error %v, want ErrNotSent", err)
	}
}

// TestRequestIsNotRepeatable checks the conditions under which net/http never repeats a request by
// itself.
func TestRequestIsNotRepeatable(t *testing.T) {
	a, _ := open(t, "n1", nil)
	r := a.newRequest(context.Background(), "n2:1", "/x", []byte("x"))
	if r.GetBody != nil || r.Method != http.MethodPost {
		t.Errorf("got a %s request with GetBody: %t", r.Method, r.GetBody != nil)
	}
	for name := range r.Header {
		if strings.Contains(name, "Idempotency") {
			t.Errorf("got the header %s", name)
		}
	}
}
