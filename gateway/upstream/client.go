package upstream

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/onced/onced/gateway/internal/grpcwire"
)

const (
	dialTimeout     = 10 * time.Second
	tlsTimeout      = 10 * time.Second // of a handshake
	continueTimeout = time.Second      // how long a body waits for 100 Continue
	maxResponseHead = 256 << 10        // status line and headers, in bytes
	streamBuffer    = 1 << 20          // bytes of an HTTP/2 response that wait for a slow client
	pingInterval    = 30 * time.Second // on an HTTP/2 connection that receives nothing
	pingTimeout     = 15 * time.Second
	idleTimeout     = 30 * time.Second
	// briefIdleTimeout is shorter than the time after which servers close an idle connection.
	briefIdleTimeout = 500 * time.Millisecond
	// idleConnsPerAddress is low, because an idle connection occupies a worker of some servers, such as Apache's prefork.
	// Protected requests must still find free workers.
	idleConnsPerAddress = 64
)

// DialFunc opens a network connection.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// Client sends requests to the upstream. It uses HTTP/1.1, or HTTP/2 if TLS negotiates it. For h2c URLs, it
// uses only HTTP/2. It does not use a proxy, follow redirects, or decode bodies.
type Client struct {
	dial DialFunc
	tls  atomic.Pointer[tls.Config]

	negotiated *http.Transport // HTTP/1.1, or HTTP/2 if TLS negotiates it
	http1      *http.Transport // only HTTP/1.1, whose connections can be upgraded
	h2c        *http.Transport // HTTP/2 without TLS
	// brief is like negotiated, but closes an idle connection before the upstream does.
	// Otherwise, a write without a body could fail on a connection that is just closing.
	brief *http.Transport
}

// NewClient returns a Client that connects with dial, or over TCP if dial is nil.
func NewClient(dial DialFunc) *Client {
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout, KeepAlive: 30 * time.Second, Control: freePortOnClose}).DialContext
	}
	c := &Client{dial: dial}
	protocols := func(http1, http2, h2c bool) *http.Protocols {
		p := new(http.Protocols)
		p.SetHTTP1(http1)
		p.SetHTTP2(http2)
		p.SetUnencryptedHTTP2(h2c)
		return p
	}
	c.negotiated = c.transport(protocols(true, true, false), c.dialHTTP1, "h2", "http/1.1")
	c.http1 = c.transport(protocols(true, false, false), c.dialHTTP1, "http/1.1")
	c.h2c = c.transport(protocols(false, false, true), c.connect)
	c.brief = c.transport(protocols(true, true, false), c.dialHTTP1, "h2", "http/1.1")
	c.brief.IdleConnTimeout = briefIdleTimeout
	c.SetRoots(nil)
	return c
}

// transport returns a transport. alpn lists the protocols that it offers when it connects with TLS.
func (c *Client) transport(protocols *http.Protocols, dial DialFunc, alpn ...string) *http.Transport {
	return &http.Transport{
		DialContext: dial, DialTLSContext: c.dialTLS(alpn), Protocols: protocols, DisableCompression: true,
		HTTP2: &http.HTTP2Config{
			MaxReceiveBufferPerStream: streamBuffer, SendPingTimeout: pingInterval, PingTimeout: pingTimeout,
		},
		MaxIdleConnsPerHost: idleConnsPerAddress, IdleConnTimeout: idleTimeout, ExpectContinueTimeout: continueTimeout,
		MaxResponseHeaderBytes: maxResponseHead,
	}
}

// SetRoots sets the certificate authorities that new connections trust. nil means the system's.
func (c *Client) SetRoots(roots *x509.CertPool) {
	c.tls.Store(&tls.Config{
		RootCAs: roots, MinVersion: tls.VersionTLS12, ClientSessionCache: tls.NewLRUClientSessionCache(64),
	})
	c.CloseIdleConnections() // they were verified with the old authorities
}

// CloseIdleConnections closes the connections that no request uses.
func (c *Client) CloseIdleConnections() {
	for _, t := range []*http.Transport{c.negotiated, c.http1, c.h2c, c.brief} {
		t.CloseIdleConnections()
	}
}

// NotSentError means that the upstream certainly did not process the request: nothing was sent, or an
// HTTP/2 upstream refused it.
type NotSentError struct{ err error }

// Error implements error.
func (e *NotSentError) Error() string { return "sending to the upstream: " + e.err.Error() }

// Unwrap returns the cause.
func (e *NotSentError) Unwrap() error { return e.err }

// ErrNeedsHTTP2 is the cause of a NotSentError for a protected gRPC call.
var ErrNeedsHTTP2 = errors.New("gRPC requires HTTP/2: set the gateway's upstream to h2c://HOST:PORT, or to an https:// service with HTTP/2")

// RoundTrip implements http.RoundTripper for requests that are not protected. It never repeats a write.
func (c *Client) RoundTrip(r *http.Request) (*http.Response, error) {
	isBareWrite := !isRead(r) && !sentOnce(r)
	// Go's transport takes a key as the permission to repeat such a request.
	hasKey := r.Header["Idempotency-Key"] != nil || r.Header["X-Idempotency-Key"] != nil
	if isBareWrite && hasKey {
		return c.sendAlone(r, false, nil)
	}
	transport, r := c.transportFor(r)
	if isBareWrite && transport == c.negotiated {
		transport = c.brief
	}
	return sendPooled(transport, r, nil)
}

// Send sends a protected request at most once. With reuse, it can use a kept-alive HTTP/1.1 connection. Send calls
// ready, unless it is nil, as soon as there is a connection. If ready returns an error, nothing is sent. A gRPC call is
// sent only over HTTP/2.
//
// A protected request never shares an HTTP/2 connection. If the gateway gives up on the request, it closes the
// connection, so that the operating system does not deliver the request later. On a shared connection, this would break
// the other requests.
func (c *Client) Send(r *http.Request, reuse bool, ready func() error) (*http.Response, error) {
	needsHTTP2 := grpcwire.Is(r.Header)
	if reuse && sentOnce(r) && r.URL.Scheme != schemeH2C && !needsHTTP2 {
		return sendPooled(c.http1, r, ready)
	}
	return c.sendAlone(r, needsHTTP2, ready)
}

// sentOnce reports whether Go's transport sends r at most once on kept-alive connections. The transport repeats a
// request if such a connection fails or an HTTP/2 server refuses the stream, unless the request has a body that cannot
// be read again.
func sentOnce(r *http.Request) bool {
	return r.Body != nil && r.Body != http.NoBody && r.GetBody == nil
}

func isRead(r *http.Request) bool {
	return slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace}, r.Method)
}

// transportFor returns the transport for r, and r with a URL scheme that the transport accepts.
func (c *Client) transportFor(r *http.Request) (*http.Transport, *http.Request) {
	switch {
	case r.URL.Scheme == schemeH2C:
		plain, u := *r, *r.URL
		u.Scheme, plain.URL = "http", &u
		return c.h2c, &plain
	case r.Header["Upgrade"] != nil:
		return c.http1, r
	}
	return c.negotiated, r
}

// sendAlone sends r on a new connection and closes the connection after the response.
//
// The request does not have "Connection: close", because a server that responds before it has read the whole
// request would then close the connection first. The TCP reset that follows can destroy the rest of the
// response, and the outcome of a successful operation would be unknown.
func (c *Client) sendAlone(r *http.Request, needsHTTP2 bool, ready func() error) (*http.Response, error) {
	transport, r := c.transportFor(r)
	var connection dialed
	dialing := context.WithValue(r.Context(), dialedKey{}, &connection)
	cc, err := transport.NewClientConn(dialing, r.URL.Scheme, hostPort(r.URL))
	if err != nil {
		return nil, &NotSentError{err}
	}
	if needsHTTP2 && connection.http1 != nil {
		err = ErrNeedsHTTP2
	} else if ready != nil {
		err = ready()
	}
	if err != nil {
		cc.Close()
		return nil, &NotSentError{err}
	}
	var d delivery
	d.start(connection.http1)
	trace := &httptrace.ClientTrace{WroteHeaders: d.wroteHeaders}
	resp, err := cc.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	if err != nil {
		err = d.failure(r.Context(), err)
	} else {
		err = trimHeaderNames(resp.Header)
	}
	if err != nil {
		cc.Close()
		return nil, err
	}
	if resp.StatusCode == http.StatusSwitchingProtocols { // the body of a 101 is the connection itself
		keepOnClose(connection.network)
	} else {
		resp.Body = onlyBody{resp.Body, cc, connection.network}
	}
	connection.http1.complete(resp)
	return resp, nil
}

// onlyBody is the body of the only response on a connection.
type onlyBody struct {
	io.ReadCloser
	conn    *http.ClientConn
	network net.Conn
}

// Read closes the connection at the end of the body, so that an upstream that serves one connection at a time
// does not have to wait until the gateway has recorded the response.
func (b onlyBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		keepOnClose(b.network)
		b.conn.Close()
	}
	return n, err
}

// Close also closes the connection.
func (b onlyBody) Close() error { return errors.Join(b.ReadCloser.Close(), b.conn.Close()) }

// sendPooled sends r on a kept-alive connection or on a new one that is kept alive afterwards. ready must be nil unless
// the transport uses only HTTP/1.1.
func sendPooled(transport *http.Transport, r *http.Request, ready func() error) (*http.Response, error) {
	var (
		http1    *conn // nil if the connection uses HTTP/2
		d        delivery
		notReady error
	)
	ctx, cancel := r.Context(), func() {}
	if ready != nil {
		ctx, cancel = context.WithCancel(ctx) // the body needs ctx, which ends with the request's context
	}
	trace := &httptrace.ClientTrace{WroteHeaders: d.wroteHeaders, PutIdleConn: d.idle, GotConn: func(info httptrace.GotConnInfo) {
		http1, _ = info.Conn.(*conn)
		if ready != nil && notReady == nil {
			notReady = ready()
		}
		if notReady == nil {
			d.start(http1)
			return
		}
		cancel()      // so that net/http does not try another connection
		http1.Close() // otherwise, net/http would still send the request
	}}
	resp, err := transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(ctx, trace)))
	switch {
	case err != nil && notReady != nil && !d.sent():
		return nil, &NotSentError{notReady}
	case err != nil:
		return nil, d.failure(ctx, err)
	}
	if err := trimHeaderNames(resp.Header); err != nil {
		resp.Body.Close()
		return nil, err
	}
	if http1 != nil && resp.StatusCode == http.StatusSwitchingProtocols {
		keepOnClose(http1.socket.Conn)
	}
	http1.complete(resp)
	return resp, nil
}

// streamError has the fields of net/http's HTTP/2 stream error. errors.As can copy that error into any struct
// with the same fields.
type streamError struct {
	StreamID uint32
	Code     uint32
	Cause    error
}

// Error implements error.
func (e streamError) Error() string { return fmt.Sprintf("stream %d: code %d", e.StreamID, e.Code) }

const (
	refusedStream = 7 // REFUSED_STREAM (RFC 9113 §7)
	// unprocessedGoAway is net/http's error for a stream that the server did not process, according to its
	// GOAWAY frame. If a Go release changes the text, the outcome of such a stream is unknown, which is safe.
	unprocessedGoAway = "http2: Transport received Server's graceful shutdown GOAWAY"
)

// isRefusal reports whether err means that an HTTP/2 upstream has not processed the request and never will
// (RFC 9113 §8.7).
func isRefusal(err error) bool {
	var stream streamError
	return errors.As(err, &stream) && stream.Code == refusedStream || err.Error() == unprocessedGoAway
}

// hostPort returns the address of an http or https URL.
func hostPort(u *url.URL) string {
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme]))
}
