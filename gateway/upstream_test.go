package gateway

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/onced/onced"
)

// failingConn fails the write that contains the start of a request.
type failingConn struct {
	net.Conn
	fails func(p []byte) bool
	sends bool // whether the upstream receives the data of the failing write

	broken *atomic.Bool // a write has failed
}

// Read ignores a response that arrives before the connection is closed.
func (c failingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.broken.Load() {
		return 0, errors.New("the connection broke")
	}
	return n, err
}

func (c failingConn) Write(p []byte) (int, error) {
	if !c.fails(p) {
		return c.Conn.Write(p)
	}
	c.broken.Store(true)
	n := 0
	if c.sends {
		n, _ = c.Conn.Write(p)
	}
	c.Conn.Close()
	return n, errors.New("the connection broke")
}

// TestFailedWrite verifies that a failed write releases the key only if nothing was sent.
func TestFailedWrite(t *testing.T) {
	certs := newCertificate(t, 1)
	for _, tc := range []struct {
		name, scheme string
		fails        func(p []byte) bool
		reuse, sends bool
		want         onced.State
	}{
		{"http", "http", startsHTTP1, false, false, onced.StateAbsent},
		{"http, sent", "http", startsHTTP1, false, true, onced.StateUnknown},
		{"http, reused", "http", startsHTTP1, true, false, onced.StateAbsent},
		{"http, reused, sent", "http", startsHTTP1, true, true, onced.StateUnknown},
		{"https, reused", "https", always, true, false, onced.StateAbsent},
		{"https, reused, sent", "https", always, true, true, onced.StateUnknown},
		{"h2c, sent", "h2c", startsHTTP2, false, true, onced.StateUnknown},
		{"h2c, reused, sent", "h2c", startsHTTP2, true, true, onced.StateUnknown},
	} {
		t.Run(tc.name, func(t *testing.T) {
			up := newHTTPUpstream(t, 0)
			c := Config{Upstream: tc.scheme + "://" + up.addr, Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge", ReuseConnections: tc.reuse}}}
			if tc.scheme == "https" {
				up.server.TLSConfig, c.UpstreamCA = certs.server, certs.cert
				up.server.Protocols.SetHTTP2(false)
			}
			go up.serve(tc.scheme == "https")
			var broken atomic.Bool
			dial := func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, network, address)
				return failingConn{conn, func(p []byte) bool { return broken.Load() && tc.fails(p) }, tc.sends, new(atomic.Bool)}, err
			}
			gw := startGatewayWith(t, nil, c, Deps{Dial: dial})
			gw.send(charge("warm", "x")).expect(t, 201, "")
			broken.Store(true)
			r := gw.send(charge("k", "x"))
			if state := gw.record("k").State; state != tc.want {
				t.Fatalf("the record is %v, want %v; the response is\n%v", state, tc.want, r)
			}
		})
	}
}

func startsHTTP1(p []byte) bool { return bytes.HasPrefix(p, []byte("POST")) }
func startsHTTP2(p []byte) bool { return len(p) > 3 && p[3] == 1 } // the type HEADERS
func always([]byte) bool        { return true }

// httpUpstream is a server that speaks all versions of HTTP and creates a charge for each request.
type httpUpstream struct {
	server *http.Server
	ln     net.Listener
	addr   string
	runs   atomic.Int64
}

// newHTTPUpstream returns an upstream that accepts up to maxHeader bytes of headers; 0 means the default.
func newHTTPUpstream(t *testing.T, maxHeader int) *httpUpstream {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	u := &httpUpstream{ln: ln, addr: ln.Addr().String()}
	u.server = &http.Server{Protocols: allProtocols(), MaxHeaderBytes: maxHeader, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		u.runs.Add(1)
		w.WriteHeader(http.StatusCreated)
	})}
	t.Cleanup(func() { u.server.Close() })
	return u
}

func (u *httpUpstream) serve(secure bool) {
	if secure {
		u.server.ServeTLS(u.ln, "", "")
		return
	}
	u.server.Serve(u.ln)
}

// TestInvalidHost verifies that the gateway checks the host, because net/http does so only for HTTP/1.
func TestInvalidHost(t *testing.T) {
	up := startUpstream(t, respondWith(created))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	for _, authority := range []string{"xn--\xc3", "\xff", "pay example", "pay.example/x"} {
		fields := chargeFields("k")
		fields[2] = ":authority: " + authority
		s, _ := gw.sendHTTP2(nil, fields, "x")
		got, err := s.readResponse()
		if err != nil || !strings.HasPrefix(got, ":status: 400\n") || !strings.Contains(got, `"code":"invalid_request"`) {
			t.Errorf("%q: %s, %v", authority, got, err)
		}
	}
	if rec := gw.record("k"); rec.State != onced.StateAbsent {
		t.Errorf("the record is %+v", rec)
	}
	gw.expectRuns(0)
}

func allProtocols() *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(true)
	p.SetHTTP2(true)
	p.SetUnencryptedHTTP2(true)
	return p
}

// TestUnreadRequest verifies that the gateway receives the whole response of an upstream that has not read
// the request. See upstream.Client.Send.
func TestUnreadRequest(t *testing.T) {
	for name, size := range map[string]int{"kept": 512 << 10, "streamed": 24 << 20} {
		t.Run(name, func(t *testing.T) {
			service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.WriteHeader(http.StatusCreated)
				io.WriteString(w, strings.Repeat("x", size))
			}))
			defer service.Close()
			events := make(chan Event, 10)
			gw := startGatewayWith(t, nil, Config{Upstream: service.URL, Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}}, Deps{Observe: func(e Event) { events <- e }})
			for _, key := range []string{"a", "b", "c"} {
				if r := gw.send(charge(key, strings.Repeat("y", 200<<10))); r.status != 201 || len(r.body) != size || r.bodyErr != nil {
					t.Fatalf("%d with %d bytes of %d, %v", r.status, len(r.body), size, r.bodyErr)
				}
				if e := <-events; e.Outcome != Executed {
					t.Fatalf("the outcome is %s", e.Outcome)
				}
			}
		})
	}
}

// TestConnectionClosesAfterResponse verifies that the connection is closed before the response is recorded,
// for upstreams that serve one connection at a time.
func TestConnectionClosesAfterResponse(t *testing.T) {
	let := make(chan struct{})
	up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
		io.WriteString(c, created)
		io.Copy(io.Discard, c)
		close(let)
		return false
	})
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge"})
	gw.keeper.hook(&gw.keeper.complete, func() error {
		select {
		case <-let:
		case <-time.After(5 * time.Second):
			t.Error("the connection is still open")
		}
		return nil
	})
	gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "false")
}

// respond sends a complete response.
func (s *http2Stream) respond(body string) bool {
	s.writeHeaders(false, ":status: 201", "x-b: 1", "location: /charges/7", "x-a: 1", "x-b: 2")
	s.WriteData(s.id, true, []byte(body))
	return true
}

// TestHTTP2Upstream verifies that a protected request has its own connection to an HTTP/2 upstream, too.
func TestHTTP2Upstream(t *testing.T) {
	certs := newCertificate(t, 1)
	for scheme, secure := range map[string]*tls.Config{"h2c": nil, "https": certs.server} {
		t.Run(scheme, func(t *testing.T) {
			up := startHTTP2Upstream(t, secure, func(_ int, s *http2Stream) bool { return s.respond("ok") })
			c := Config{Upstream: scheme + "://" + up.ln.Addr().String(), Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}}
			if secure != nil {
				c.UpstreamCA = certs.cert
			}
			gw := startGatewayWith(t, nil, c, Deps{})
			for _, key := range []string{"k1", "k2"} {
				for _, replayed := range []string{"false", "true"} {
					expectSame(t, gw.sendRaw(charge(key, "x", "Connection: X-Hop", "X-Hop: 1")),
						"HTTP/1.1 201 Created\r\nLocation: /charges/7\r\nX-A: 1\r\nX-B: 1\r\nX-B: 2\r\n"+
							"Content-Length: 2\r\nIdempotency-Expires: later\r\nIdempotency-Replayed: "+replayed+"\r\nDate: now\r\nConnection: close\r\n\r\nok")
				}
			}
			gw.send("GET /other HTTP/1.1\r\nHost: h\r\n\r\n").expect(t, 201, "")
			if requests, conns := up.runs(); requests != 3 || conns != 3 {
				t.Fatalf("%d requests over %d connections", requests, conns)
			}
			got := strings.Split(withoutID(up.request(1)), "\n")
			slices.Sort(got)
			want := []string{"", ":authority: pay.example", ":method: POST", ":path: /charge", ":scheme: " + strings.Replace(scheme, "h2c", "http", 1), "content-length: 1",
				"forwarded: for=127.0.0.1;host=pay.example;proto=http", "idempotency-key: k1", "onced-attempt: 1", "onced-token: 1", "x", "x-account: acme",
				"x-forwarded-for: 127.0.0.1", "x-forwarded-host: pay.example", "x-forwarded-proto: http"}
			expectSame(t, strings.Join(got, "\n"), strings.Join(want, "\n"))
		})
	}
}

func TestInformationalResponseHTTP2(t *testing.T) {
	up := startHTTP2Upstream(t, nil, func(_ int, s *http2Stream) bool {
		s.writeHeaders(false, ":status: 103", "link: </a.css>; rel=preload")
		return s.respond("ok")
	})
	gw := startGatewayWith(t, nil, Config{Upstream: "h2c://" + up.ln.Addr().String(), Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}}, Deps{})
	const final = "HTTP/1.1 201 Created\r\nLocation: /charges/7\r\nX-A: 1\r\nX-B: 1\r\nX-B: 2\r\nContent-Length: 2\r\nIdempotency-Expires: later\r\nIdempotency-Replayed: "
	const end = "\r\nDate: now\r\nConnection: close\r\n\r\nok"
	expectSame(t, gw.sendRaw(charge("k", "x")), "HTTP/1.1 103 Early Hints\r\nLink: </a.css>; rel=preload\r\n\r\n"+final+"false"+end)
	expectSame(t, gw.sendRaw(charge("k", "x")), final+"true"+end)
}

// TestHTTP2UpstreamMemory verifies that a large response waits for a slow client at the upstream, and not in
// the gateway's memory.
func TestHTTP2UpstreamMemory(t *testing.T) {
	server := &http.Server{Protocols: allProtocols()}
	var h heapMeter
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { h.writeLargeBody(w) })
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(ln)
	defer server.Close()
	gw := startGatewayWith(t, nil, Config{Upstream: "h2c://" + ln.Addr().String(), Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}}, Deps{})
	h.start()
	resp, err := http.ReadResponse(bufio.NewReader(gw.dial(charge("k", "x"))), nil)
	if err != nil {
		t.Fatal(err)
	}
	if n, err := io.Copy(io.Discard, resp.Body); n != flood || err != nil {
		t.Fatalf("%d bytes, %v", n, err)
	}
	h.check(t)
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeResponseNotKept)
}

// TestNeverSentTwiceHTTP2 verifies that a request is never repeated, and that its key is released only if the
// upstream certainly did not process it.
func TestNeverSentTwiceHTTP2(t *testing.T) {
	type ends struct {
		script  func(*http2Stream) bool
		notSent bool // the upstream certainly did not process the request
	}
	for name, end := range map[string]ends{
		"refused stream":               {func(s *http2Stream) bool { s.WriteRSTStream(s.id, http2.ErrCodeRefusedStream); return true }, true},
		"GOAWAY for an earlier stream": {func(s *http2Stream) bool { s.WriteGoAway(0, http2.ErrCodeNo, nil); return true }, true},
		"GOAWAY with an error":         {func(s *http2Stream) bool { s.WriteGoAway(0, http2.ErrCodeInternal, nil); return false }, false},
		"GOAWAY for this stream":       {func(s *http2Stream) bool { s.WriteGoAway(s.id, http2.ErrCodeNo, nil); return false }, false},
		"connection closed":            {func(s *http2Stream) bool { return false }, false},
		"internal error":               {func(s *http2Stream) bool { s.WriteRSTStream(s.id, http2.ErrCodeInternal); return true }, false},
		"protocol error":               {func(s *http2Stream) bool { s.WriteRSTStream(s.id, http2.ErrCodeProtocol); return true }, false},
		"canceled":                     {func(s *http2Stream) bool { s.WriteRSTStream(s.id, http2.ErrCodeCancel); return true }, false},
		"http/1.1 required":            {func(s *http2Stream) bool { s.WriteRSTStream(s.id, http2.ErrCodeHTTP11Required); return true }, false},
		"refused after the headers": {func(s *http2Stream) bool {
			s.writeHeaders(false, ":status: 200")
			s.WriteRSTStream(s.id, http2.ErrCodeRefusedStream)
			return true
		}, false},
		"wrong length": {func(s *http2Stream) bool {
			s.writeHeaders(false, ":status: 200", "content-length: 9")
			s.WriteData(s.id, true, []byte("short"))
			return true
		}, false},
		"truncated body": {func(s *http2Stream) bool {
			s.writeHeaders(false, ":status: 200")
			s.WriteData(s.id, false, []byte("short"))
			return false
		}, false},
		"no status": {func(s *http2Stream) bool { s.writeHeaders(true, "x-a: 1"); return true }, false},
	} {
		for _, body := range []string{"", "x"} {
			for _, reuse := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s, body %q, reuse %v", name, body, reuse), func(t *testing.T) {
					t.Parallel()
					up := startHTTP2Upstream(t, nil, func(_ int, s *http2Stream) bool {
						if slices.Contains(s.fields, "idempotency-key: fails") {
							return end.script(s)
						}
						return s.respond("ok")
					})
					gw := startGatewayWith(t, nil, Config{Upstream: "h2c://" + up.ln.Addr().String(), Tenant: "header:X-Account",
						Routes: []Route{{Match: "POST /charge", ReuseConnections: reuse}}}, Deps{})
					gw.send(charge("warm", "warms the connection up")).expect(t, 201, "")
					status, code, state := 504, onced.CodeOutcomeUnknown, onced.StateUnknown
					if end.notSent {
						status, code, state = 503, onced.CodeUpstreamUnavailable, onced.StateAbsent
					}
					gw.send(charge("fails", body)).expect(t, status, code)
					if rec := gw.record("fails"); rec.State != state {
						t.Fatalf("the record is %+v", rec)
					}
					if requests, conns := up.runs(); requests != 2 || conns != 2 { // protected requests never share an HTTP/2 connection
						t.Fatalf("%d requests over %d connections", requests, conns)
					}
				})
			}
		}
	}
}

func TestNeverSentTwiceHTTP2Unprotected(t *testing.T) {
	up := startHTTP2Upstream(t, nil, func(n int, s *http2Stream) bool {
		if slices.Contains(s.fields, "idempotency-key: fails") {
			s.WriteRSTStream(s.id, http2.ErrCodeProtocol)
			return true
		}
		return s.respond("ok")
	})
	gw := startGatewayWith(t, nil, Config{Upstream: "h2c://" + up.ln.Addr().String(), Tenant: "single"}, Deps{})
	for i, body := range []string{"x", ""} {
		gw.send(charge("warm", "x")).expect(t, 201, "")
		gw.send(charge("fails", body)).expect(t, 502, "")
		if requests, _ := up.runs(); requests != 2*i+2 {
			t.Fatalf("%d requests", requests)
		}
	}
}

// TestUpstreamTLS verifies that an https upstream without HTTP/2 works, and that a certificate that is not
// trusted is rejected.
func TestUpstreamTLS(t *testing.T) {
	certs := newCertificate(t, 1)
	plain := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nZ: 1\r\nA: 1\r\nContent-Length: 2\r\n\r\nok"))
	config := certs.server.Clone()
	config.NextProtos = nil
	plain.setWrapConn(func(c net.Conn) net.Conn { return tls.Server(c, config) })
	c := Config{Upstream: "https://" + plain.ln.Addr().String(), Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}}
	gw := startGatewayWith(t, plain, c, Deps{})
	gw.send(charge("k", "x")).expect(t, 503, onced.CodeUpstreamUnavailable)
	if rec := gw.record("k"); rec.State != onced.StateAbsent {
		t.Fatalf("the record is %+v", rec)
	}
	gw.expectRuns(0)
	c.UpstreamCA = certs.cert
	if err := gw.g.Reload(c); err != nil {
		t.Fatal(err)
	}
	expectSame(t, gw.sendRaw(charge("k", "x")), "HTTP/1.1 200 OK\r\nZ: 1\r\nA: 1\r\nContent-Length: 2\r\nIdempotency-Expires: later\r\nIdempotency-Replayed: false\r\nDate: now\r\nConnection: close\r\n\r\nok")
	gw.expectRuns(1)
}

// TestClientProtocols verifies that HTTP/2 clients, with and without TLS, and HTTPS clients receive the same
// responses.
func TestClientProtocols(t *testing.T) {
	certs := newCertificate(t, 1)
	up := startUpstream(t, respondWith(created))
	for name, c := range map[string]Config{"clear": {}, "TLS": {TLSCert: certs.cert, TLSKey: certs.key}} {
		t.Run(name, func(t *testing.T) {
			before := up.runs()
			c.Tenant, c.Routes = "header:X-Account", []Route{{Match: "POST /charge"}}
			gw := startGatewayWith(t, up, c, Deps{})
			var secure *tls.Config
			if name == "TLS" {
				secure = &tls.Config{RootCAs: certs.roots, ServerName: "pay.example", NextProtos: []string{"h2"}}
			}
			for _, replayed := range []string{"false", "true"} {
				s, _ := gw.sendHTTP2(secure, chargeFields("k", "te: trailers"), "x")
				got, err := s.readResponse()
				if err != nil {
					t.Fatal(err)
				}
				got = regexp.MustCompile(`(?m)^(date|idempotency-expires): .*`).ReplaceAllString(got, "$1: then")
				expectSame(t, got, ":status: 201\ncontent-type: application/json\netag: \"v1\"\nidempotency-expires: then\nidempotency-replayed: "+replayed+
					"\nlink: <a>; rel=x\nlink: <b>; rel=y\nlocation: /charges/7\ncontent-length: 12\ndate: then\n\n{\"charge\":7}")
			}
			if name == "TLS" {
				r := gw.read(tlsDial(t, gw.addr, secure, charge("k", "x"))).expect(t, 201, "").replayed(t, "true")
				if len(r.header["Link"]) != 2 {
					t.Fatalf("got\n%v", r)
				}
				refused := gw.dial("GET / HTTP/1.1\r\nHost: h\r\n\r\n")
				if all, _ := io.ReadAll(refused); !strings.HasPrefix(string(all), "HTTP/1.0 400 ") {
					t.Fatalf("without TLS, the response is %q", all)
				}
			}
			gw.expectRuns(before + 1)
			if !strings.Contains(up.request(before+1), "proto=http"+map[string]string{"TLS": "s"}[name]+"\r\n") {
				t.Fatalf("the upstream does not receive the scheme:\n%s", up.request(before+1))
			}
		})
	}
}

func tlsDial(t *testing.T, addr string, config *tls.Config, text string) net.Conn {
	t.Helper()
	config = config.Clone()
	config.NextProtos = nil
	c, err := tls.Dial("tcp", addr, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	io.WriteString(c, text)
	return c
}

// TestReloadCertificate verifies that new connections use the new certificate, and that the old one remains
// active if the new one is invalid.
func TestReloadCertificate(t *testing.T) {
	one, two := newCertificate(t, 1), newCertificate(t, 2)
	up := startUpstream(t, respondWith(created))
	c := Config{Upstream: "http://" + up.ln.Addr().String(), Tenant: "header:X-Account", Routes: []Route{{Match: "POST /charge"}}, TLSCert: one.cert, TLSKey: one.key}
	gw := startGatewayWith(t, up, c, Deps{})
	held := tlsDial(t, gw.addr, &tls.Config{RootCAs: one.roots}, "")
	serial := func(p certificate) error {
		conn, err := tls.Dial("tcp", gw.addr, &tls.Config{RootCAs: p.roots})
		if err == nil {
			conn.Close()
		}
		return err
	}
	for _, broken := range []Config{{TLSCert: one.cert, TLSKey: two.key}, {TLSCert: one.cert}, {TLSKey: one.key}, {TLSCert: "/nowhere", TLSKey: one.key}} {
		broken.Upstream, broken.Tenant = c.Upstream, c.Tenant
		if err := gw.g.Reload(broken); err == nil || !strings.Contains(err.Error(), "gateway: tls_cert: ") {
			t.Fatalf("%+v: %v", broken, err)
		}
		if err := serial(one); err != nil {
			t.Fatal(err)
		}
	}
	c.TLSCert, c.TLSKey = two.cert, two.key
	if err := gw.g.Reload(c); err != nil {
		t.Fatal(err)
	}
	if err := serial(two); err != nil {
		t.Fatal(err)
	}
	if err := serial(one); err == nil {
		t.Fatal("the old certificate is still active")
	}
	io.WriteString(held, charge("k", "x"))
	gw.read(held).expect(t, 201, "")
}

// TestHTTP2ClientDisconnects verifies that an operation continues if its client resets the stream or closes
// the connection.
func TestHTTP2ClientDisconnects(t *testing.T) {
	for _, how := range []string{"reset", "closed"} {
		t.Run(how, func(t *testing.T) {
			started, finish := make(chan struct{}), make(chan struct{})
			up := startUpstream(t, func(_ int, _ *http.Request, c net.Conn) bool {
				close(started)
				<-finish
				io.WriteString(c, created)
				return false
			})
			events := make(chan Event, 10)
			gw := startGateway(t, up, Deps{Observe: func(e Event) { events <- e }}, Route{Match: "POST /charge"})
			gw.contexts = make(chan context.Context, 10)
			s, c := gw.sendHTTP2(nil, chargeFields("k"), "x")
			<-started
			if how == "reset" {
				s.WriteRSTStream(s.id, http2.ErrCodeCancel)
			} else {
				c.Close()
			}
			<-(<-gw.contexts).Done() // the server has noticed
			close(finish)
			if e := <-events; e.Outcome != Executed {
				t.Fatalf("the event is %+v", e)
			}
			gw.send(charge("k", "x")).expect(t, 201, "").replayed(t, "true")
			gw.expectRuns(1)
		})
	}
}

// TestTruncatedResponseHTTP2 verifies that the gateway resets the stream of a truncated response instead of
// ending it.
func TestTruncatedResponseHTTP2(t *testing.T) {
	up := startUpstream(t, respondWith("HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n"+strings.Repeat("x", 50_000)))
	gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", MaxResponse: "1KiB"})
	s, _ := gw.sendHTTP2(nil, chargeFields("k"), "x")
	if got, err := s.readResponse(); err == nil || errors.Is(err, io.EOF) {
		t.Fatalf("%d bytes, %v", len(got), err)
	}
	gw.send(charge("k", "x")).expect(t, 409, onced.CodeOutcomeUnknown)
}

// hungConn is a connection of a service that reads nothing until it wakes up.
type hungConn struct {
	net.Conn
	early  string // the start of a response, which the service sends after it has read the start of the request
	awake  <-chan struct{}
	closed chan<- struct{}
}

func (c *hungConn) Read(p []byte) (int, error) {
	if c.early != "" {
		defer func() { io.WriteString(c.Conn, c.early); c.early = "" }()
		return c.Conn.Read(p)
	}
	<-c.awake
	return c.Conn.Read(p)
}

func (c *hungConn) Close() error {
	defer func() { c.closed <- struct{}{} }()
	return c.Conn.Close()
}

// TestAbandonedRequest verifies that no more of a request is sent after the gateway has given up on it. Otherwise, the rest
// could arrive after a lookup has found that the operation never happened.
func TestAbandonedRequest(t *testing.T) {
	t.Parallel()
	for _, reuse := range []bool{false, true} {
		for _, early := range []string{"", "HTTP/1.1 201 Created\r\nContent-Length: 5\r\n\r\n"} {
			t.Run(fmt.Sprintf("reuse=%t,early=%t", reuse, early != ""), func(t *testing.T) {
				up := startUpstream(t, respondWith(created))
				awake, closed := make(chan struct{}), make(chan struct{}, 1)
				up.setWrapConn(func(c net.Conn) net.Conn { return &hungConn{c, early, awake, closed} })
				gw := startGateway(t, up, Deps{}, Route{Match: "POST /charge", Timeout: "1s", ProbeAfter: "0s", ReuseConnections: reuse})
				gw.send(charge("k", strings.Repeat("x", 512<<10))).expect(t, 504, onced.CodeOutcomeUnknown)
				close(awake)
				<-closed
				gw.expectRuns(0)
			})
		}
	}
}

// slowConn sends 40 kbit/s. Write does not wait, because the clock of a synctest bubble would stop while another goroutine
// waits for the lock of the connection.
type slowConn struct {
	net.Conn
	queue chan []byte
}

func (c slowConn) Write(p []byte) (int, error) {
	for piece := range slices.Chunk(p, 1000) {
		c.queue <- slices.Clone(piece)
	}
	return len(p), nil
}

func (c slowConn) deliver(ctx context.Context) {
	for {
		select {
		case piece := <-c.queue:
			time.Sleep(time.Duration(len(piece)) * time.Second / 5000)
			c.Conn.Write(piece)
		case <-ctx.Done():
			return
		}
	}
}

// TestSlowConnection slows down the connection instead of the body, so the client sends frames as large as the gateway
// allows. The gateway sees nothing of an HTTP/2 frame before its end.
func TestSlowConnection(t *testing.T) {
	testInMemory(t, func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }, func(t *testing.T, client *http.Client) {
		defer time.Sleep(time.Minute) // until the queue is empty
		transport := client.Transport.(*http.Transport)
		dial := transport.DialContext
		transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := dial(ctx, network, address)
			slow := slowConn{c, make(chan []byte, 1000)}
			go slow.deliver(t.Context())
			return slow, err
		}
		for _, body := range []string{"", strings.Repeat("x", 90_000)} { // after the first, the client knows the gateway's settings
			r, _ := http.NewRequest("POST", "http://gateway/charge", strings.NewReader(body))
			r.Header.Set(onced.KeyHeader, fmt.Sprint(len(body)))
			resp, err := client.Do(r)
			if err != nil || resp.StatusCode != 200 {
				t.Fatalf("got %v, %v", resp, err)
			}
			resp.Body.Close()
			time.Sleep(time.Second)
		}
	}, Route{Match: "POST /charge"})
}

// TestIdleCallPasses verifies that an unprotected gRPC stream can be silent before its response begins.
func TestIdleCallPasses(t *testing.T) {
	testInMemory(t, echo, func(t *testing.T, client *http.Client) {
		resp, err := client.Post("http://gateway/shop.Chat/Talk", "application/grpc", slowBody{strings.NewReader("ab"), 1, time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if body, _ := io.ReadAll(resp.Body); string(body) != "ab" {
			t.Errorf("got %q with %v", body, resp.Header)
		}
	})
}

// slowBody is a request body that yields a piece after each pause.
type slowBody struct {
	io.Reader
	piece int
	pause time.Duration
}

func (b slowBody) Read(p []byte) (int, error) {
	time.Sleep(b.pause)
	return b.Reader.Read(p[:min(len(p), b.piece)])
}

// TestSlowUploads verifies that the defaults allow a slow mobile link, but not a client that only keeps a request alive.
func TestSlowUploads(t *testing.T) {
	for name, c := range map[string]struct {
		bytesPerSecond, status int
		within                 time.Duration
	}{
		"40 kbit/s": {5000, 200, 20 * time.Second},
		"20 kbit/s": {2500, 200, 40 * time.Second},
		"4 kbit/s":  {500, 400, 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var runs atomic.Int32
			count := func(w http.ResponseWriter, r *http.Request) {
				runs.Add(1)
				echo(w, r)
			}
			testInMemory(t, count, func(t *testing.T, client *http.Client) {
				defer time.Sleep(time.Second) // until the transport's last read has ended
				runs.Store(0)
				upload := strings.Repeat("x", 90_000)
				r, _ := http.NewRequest("POST", "http://gateway/charge", slowBody{strings.NewReader(upload), c.bytesPerSecond / 5, time.Second / 5})
				r.Header.Set(onced.KeyHeader, "k")
				start := time.Now()
				resp, err := client.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				text, _ := io.ReadAll(resp.Body)
				if ok := c.status == 200; resp.StatusCode != c.status || ok != (string(text) == upload) || ok != (runs.Load() == 1) || time.Since(start) > c.within {
					t.Fatalf("after %v and %d runs: %d %.300s", time.Since(start), runs.Load(), resp.StatusCode, text)
				}
			}, Route{Match: "POST /charge"})
		})
	}
}
