package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/lab/memnet"
	"github.com/onced/onced/lab/testenv"
)

// runInVirtualTime runs a subtest in a synctest bubble.
func runInVirtualTime(t *testing.T, name string, test func(t *testing.T)) {
	t.Run(name, func(t *testing.T) { testenv.InVirtualTime(t, test) })
}

// listen opens a loopback port. In a synctest bubble, whose clock starts in 2000 and stops while a goroutine waits
// for a socket, it listens in memory instead.
func listen(t *testing.T) net.Listener {
	t.Helper()
	if time.Now().Year() == 2000 {
		t.Cleanup(func() { time.Sleep(time.Second) }) // net/http keeps a connection for a moment after an unread body
		return memnet.Listen()
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

// connect connects to a listener from listen.
func connect(ctx context.Context, ln net.Listener) (net.Conn, error) {
	if inMemory, ok := ln.(*memnet.Listener); ok {
		return inMemory.Dial(ctx, "", "")
	}
	return new(net.Dialer).DialContext(ctx, "tcp", ln.Addr().String())
}

// fakeUpstream is a scripted HTTP/1 server that records every byte it receives.
type fakeUpstream struct {
	t        *testing.T
	ln       net.Listener
	mu       sync.Mutex
	requests []string                // all bytes of each request
	wrapConn func(net.Conn) net.Conn // wraps each connection; nil means no change
	// script responds to request n, starting at 1. If it returns false, the connection is closed.
	script func(n int, r *http.Request, c net.Conn) bool
}

func startUpstream(t *testing.T, script func(n int, r *http.Request, c net.Conn) bool) *fakeUpstream {
	t.Helper()
	ln := listen(t)
	u := &fakeUpstream{t: t, ln: ln, script: script}
	var conns sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			conns.Add(1)
			go func() {
				defer conns.Done()
				stop := context.AfterFunc(ctx, func() { c.Close() })
				defer stop()
				u.serve(c)
			}()
		}
	}()
	t.Cleanup(func() {
		ln.Close()
		cancel()
		conns.Wait()
	})
	return u
}

// respondWith returns a script that sends the same response to every request and closes the connection.
func respondWith(text string) func(int, *http.Request, net.Conn) bool {
	return func(_ int, _ *http.Request, c net.Conn) bool {
		io.WriteString(c, text)
		return false
	}
}

// setWrapConn sets a function that wraps each connection, for example with TLS.
func (u *fakeUpstream) setWrapConn(over func(net.Conn) net.Conn) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.wrapConn = over
}

func (u *fakeUpstream) serve(c net.Conn) {
	u.mu.Lock()
	if u.wrapConn != nil {
		c = u.wrapConn(c)
	}
	u.mu.Unlock()
	defer c.Close()
	var raw bytes.Buffer
	in := bufio.NewReader(io.TeeReader(c, &raw))
	for {
		r, err := http.ReadRequest(in)
		if err != nil {
			return
		}
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		u.mu.Lock()
		u.requests = append(u.requests, raw.String())
		n := len(u.requests)
		u.mu.Unlock()
		raw.Reset()
		if !u.script(n, r, c) {
			return
		}
	}
}

// runs returns the number of requests.
func (u *fakeUpstream) runs() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.requests)
}

func (u *fakeUpstream) request(n int) string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return withoutID(u.requests[n-1])
}

// requestWithID is like request, but includes an ID that the gateway has generated.
func (u *fakeUpstream) requestWithID(n int) string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.requests[n-1]
}

var generatedID = regexp.MustCompile(`(?i)X-Request-Id: [A-Z2-7]{26}\r?\n`)

// withoutID removes a generated request ID.
func withoutID(head string) string { return generatedID.ReplaceAllString(head, "") }

// hookedKeeper is the real state machine in memory. It calls a function of the test before each call, and another one
// after it. If a function returns an error, so does the call.
type hookedKeeper struct {
	*fsmtest.Keeper
	clockAhead atomic.Int64 // of the real time, in milliseconds

	mu                                sync.Mutex
	reserve, complete, release, renew func() error
	get, after                        func() error
}

func newHookedKeeper() *hookedKeeper {
	h := &hookedKeeper{}
	h.Keeper = fsmtest.NewKeeper(func() onced.Instant { return onced.InstantOf(time.Now()) + onced.Instant(h.clockAhead.Load()) })
	return h
}

func (h *hookedKeeper) hook(f *func() error, do func() error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	*f = do
}

func (h *hookedKeeper) run(f *func() error) error {
	h.mu.Lock()
	do := *f
	h.mu.Unlock()
	if do == nil {
		return nil
	}
	return do()
}

// finish runs the hook for the end of a call. It returns the hook's error, or err if the hook succeeds.
func (h *hookedKeeper) finish(err error) error { return cmp.Or(h.run(&h.after), err) }

func (h *hookedKeeper) Reserve(ctx context.Context, r onced.ReserveRequest) (onced.ReserveResult, error) {
	if err := h.run(&h.reserve); err != nil {
		return onced.ReserveResult{}, err
	}
	result, err := h.Keeper.Reserve(ctx, r)
	return result, h.finish(err)
}

func (h *hookedKeeper) Complete(ctx context.Context, r onced.CompleteRequest) (onced.Record, error) {
	if err := h.run(&h.complete); err != nil {
		return onced.Record{}, err
	}
	rec, err := h.Keeper.Complete(ctx, r)
	return rec, h.finish(err)
}

func (h *hookedKeeper) Release(ctx context.Context, r onced.ReleaseRequest) error {
	if err := h.run(&h.release); err != nil {
		return err
	}
	return h.finish(h.Keeper.Release(ctx, r))
}

func (h *hookedKeeper) Renew(ctx context.Context, r onced.RenewRequest) (onced.Record, error) {
	if err := h.run(&h.renew); err != nil {
		return onced.Record{}, err
	}
	rec, err := h.Keeper.Renew(ctx, r)
	return rec, h.finish(err)
}

func (h *hookedKeeper) Get(ctx context.Context, r onced.GetRequest) (onced.Record, error) {
	if err := h.run(&h.get); err != nil {
		return onced.Record{}, err
	}
	rec, err := h.Keeper.Get(ctx, r)
	return rec, h.finish(err)
}

func unavailable() error { return onced.Problemf(onced.CodeUnavailable, "no majority") }

// testGateway is a gateway on a loopback port, or in memory in virtual time.
type testGateway struct {
	t        *testing.T
	g        *Gateway
	keeper   *hookedKeeper
	upstream *fakeUpstream
	ln       net.Listener
	addr     string
	server   *http.Server
	contexts chan context.Context // receives the context of each request unless it is nil
}

// startGateway starts a gateway with routes and account: header:X-Account.
func startGateway(t *testing.T, up *fakeUpstream, d Deps, routes ...Route) *testGateway {
	t.Helper()
	return startGatewayWith(t, up, Config{Tenant: "header:X-Account", Routes: routes}, d)
}

func startGatewayWith(t *testing.T, up *fakeUpstream, c Config, d Deps) *testGateway {
	t.Helper()
	gw := &testGateway{t: t, upstream: up}
	if d.Keeper == nil {
		d.Keeper = newHookedKeeper()
	}
	gw.keeper, _ = d.Keeper.(*hookedKeeper)
	if d.Logger == nil {
		d.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	d.Secret = []byte("a secret of thirty-two bytes, or so")
	if c.Upstream == "" {
		c.Upstream = "http://" + up.ln.Addr().String()
		if inMemory, ok := up.ln.(*memnet.Listener); ok && d.Dial == nil {
			d.Dial = inMemory.Dial
		}
	}
	var err error
	if gw.g, err = New(c, d); err != nil {
		t.Fatal(err)
	}
	// These tests count lookups. They must not meet those in the background, which have their own tests.
	gw.g.resolver.Suspend()
	gw.ln = listen(t)
	gw.addr = gw.ln.Addr().String()
	gw.server = gw.g.Server(c)
	gw.server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if gw.contexts != nil {
			gw.contexts <- r.Context()
		}
		gw.g.ServeHTTP(w, r)
	})
	go gw.server.Serve(gw.g.Listener(gw.ln))
	t.Cleanup(func() {
		gw.server.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		gw.g.Drain(ctx)
	})
	return gw
}

// reply is a response from the gateway.
type reply struct {
	head    string // status line and headers as sent
	status  int
	header  http.Header
	body    string
	bodyErr error // not nil if the body is incomplete
}

func (r reply) String() string {
	return fmt.Sprintf("%s\n%s (body error: %v)", r.head, r.body, r.bodyErr)
}

// dial connects to the gateway and sends text.
func (gw *testGateway) dial(text string) net.Conn {
	gw.t.Helper()
	c, err := connect(gw.t.Context(), gw.ln)
	if err != nil {
		gw.t.Fatal(err)
	}
	gw.t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(20 * time.Second))
	if _, err := io.WriteString(c, text); err != nil {
		gw.t.Fatal(err)
	}
	return c
}

// send sends a request and returns the response.
func (gw *testGateway) send(text string) reply {
	gw.t.Helper()
	return gw.read(gw.dial(text))
}

func (gw *testGateway) read(c net.Conn) reply {
	gw.t.Helper()
	var raw bytes.Buffer
	in := bufio.NewReader(io.TeeReader(c, &raw))
	resp, err := http.ReadResponse(in, nil)
	for err == nil && resp.StatusCode < 200 && resp.StatusCode != 101 {
		resp, err = http.ReadResponse(in, nil)
	}
	if err != nil {
		gw.t.Fatalf("reading the response: %v (received: %q)", err, raw.String())
	}
	body, err := io.ReadAll(resp.Body)
	head, _, _ := strings.Cut(raw.String(), "\r\n\r\n")
	return reply{head: head, status: resp.StatusCode, header: resp.Header, body: string(body), bodyErr: err}
}

// charge returns a POST /charge request of the tenant acme.
func charge(key, body string, more ...string) string {
	return post("/charge", key, body, more...)
}

func post(path, key, body string, more ...string) string {
	lines := []string{"POST " + path + " HTTP/1.1", "Host: pay.example", "X-Account: acme"}
	if key != "" {
		lines = append(lines, "Idempotency-Key: "+key)
	}
	lines = append(append(lines, more...), fmt.Sprintf("Content-Length: %d", len(body)))
	return strings.Join(lines, "\r\n") + "\r\n\r\n" + body
}

func (r reply) hasCode(code onced.Code) bool {
	return strings.Contains(r.body, `"code":"`+string(code)+`"`)
}

// expect fails the test unless the response has this status and, unless code is "", this error code.
func (r reply) expect(t *testing.T, status int, code onced.Code) reply {
	t.Helper()
	if r.status != status || code != "" && !r.hasCode(code) {
		t.Fatalf("got\n%v\nwant %d %s", r, status, code)
	}
	return r
}

func (r reply) replayed(t *testing.T, want string) reply {
	t.Helper()
	if got := r.header.Get("Idempotency-Replayed"); got != want {
		t.Fatalf("Idempotency-Replayed is %q, want %q, on\n%v", got, want, r)
	}
	return r
}

// expectRuns fails the test unless the upstream has received n requests.
func (gw *testGateway) expectRuns(n int) {
	gw.t.Helper()
	if got := gw.upstream.runs(); got != n {
		gw.t.Fatalf("the upstream ran %d times, want %d", got, n)
	}
}

// record returns the record of a key of the tenant acme.
func (gw *testGateway) record(key string) onced.Record {
	gw.t.Helper()
	rec, err := gw.keeper.Keeper.Get(context.Background(), onced.GetRequest{ID: onced.ID{Tenant: "acme", Key: onced.Key(key)}})
	if err != nil && onced.CodeOf(err) != onced.CodeKeyNotFound {
		gw.t.Fatal(err)
	}
	return rec
}

const created = "HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nLocation: /charges/7\r\nETag: \"v1\"\r\nLink: <a>; rel=x\r\nLink: <b>; rel=y\r\nContent-Length: 12\r\n\r\n{\"charge\":7}"

// countingMeter is a Meter that adds up all values.
type countingMeter struct {
	mu        sync.Mutex
	counts    map[string]int64
	changed   sync.Cond
	maxBodies int64 // the largest value of "bodies"
}

func (m *countingMeter) add(what string, n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.counts == nil {
		m.counts = map[string]int64{}
	}
	m.counts[what] += n
	m.changed.Broadcast()
	if what == "bodies" {
		m.maxBodies = max(m.maxBodies, m.counts[what])
	}
}

func (m *countingMeter) count(what string) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.counts[what]
}

// waitFor waits until a value is at least n.
func (m *countingMeter) waitFor(what string, n int64) {
	m.waitUntil(what, func(value int64) bool { return value >= n })
}

// waitIdle waits until all of a route's slots are free.
func (m *countingMeter) waitIdle(route string) {
	m.waitUntil("in flight "+route, func(value int64) bool { return value == 0 })
}

func (m *countingMeter) waitUntil(what string, reached func(value int64) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.changed.L = &m.mu; !reached(m.counts[what]); {
		m.changed.Wait()
	}
}

func (m *countingMeter) String() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return fmt.Sprint(m.counts)
}

func (m *countingMeter) InFlight(route string, n int)    { m.add("in flight "+route, int64(n)) }
func (m *countingMeter) Overloaded(route, reason string) { m.add(reason+" "+route, 1) }
func (m *countingMeter) BodyBytes(n int64)               { m.add("bodies", n) }
func (m *countingMeter) SuspectedRetry(tenant string)    { m.add("suspected "+tenant, 1) }
func (m *countingMeter) Blob(event string, n int)        { m.add(event, int64(n)) }

// TestMain verifies that all goroutines end.
func TestMain(m *testing.M) {
	// After an unread body, net/http keeps the connection for half a second, which is longer than goleak waits.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("net/http.(*conn).closeWriteAndWait"))
}

// logBuffer collects a log, which tests can read while it is written.
type logBuffer struct {
	mu      sync.Mutex
	text    strings.Builder
	changed *sync.Cond
}

func newLogBuffer() *logBuffer {
	l := &logBuffer{}
	l.changed = sync.NewCond(&l.mu)
	return l
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text.Write(p)
	l.changed.Broadcast()
	return len(p), nil
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func (l *logBuffer) count(line string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), line)
}

// await waits for a line that contains text.
func (l *logBuffer) await(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for !strings.Contains(l.text.String(), line) {
		l.changed.Wait()
	}
}
