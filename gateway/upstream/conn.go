package upstream

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/textproto"
	"regexp"
	"sync"
	"sync/atomic"
)

// conn is an HTTP/1.1 connection to the upstream. It records three things that net/http does not report:
// whether any part of the request was sent, the Connection header of the response, and how TLS ended.
type conn struct {
	net.Conn
	socket *socket // below TLS, or the same as Conn
	secure bool
	sent   atomic.Int64 // bytes that calls of Write have sent over the network

	mu       sync.Mutex
	requests int    // sent on this connection
	isIdle   bool   // the last request has its complete response
	sniffing bool   // Read copies to head until the head is complete
	head     []byte // of the response, as far as it has arrived
}

// socket is a network connection that counts the bytes written to it and remembers its end.
type socket struct {
	net.Conn
	written atomic.Int64
	eof     atomic.Bool
}

// Write implements net.Conn.
func (s *socket) Write(p []byte) (int, error) {
	n, err := s.Conn.Write(p)
	s.written.Add(int64(n))
	return n, err
}

// Read implements net.Conn.
func (s *socket) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	if err == io.EOF {
		s.eof.Store(true)
	}
	return n, err
}

// dialedKey is the context key of a *dialed that receives the new connection.
type dialedKey struct{}

// dialed is a connection for a single request.
type dialed struct {
	network net.Conn // without TLS
	http1   *conn    // nil if the connection uses HTTP/2
}

// connect opens a network connection that discards unsent data when it is closed or this process ends, unless keepOnClose
// is called. By default, the operating system keeps trying to send the data, for minutes if necessary. A request that the
// gateway has given up on could then arrive after a lookup has found that the operation never happened.
func (c *Client) connect(ctx context.Context, network, address string) (net.Conn, error) {
	raw, err := c.dial(ctx, network, address)
	setLinger(raw, 0)
	if d, ok := ctx.Value(dialedKey{}).(*dialed); ok {
		d.network = raw
	}
	return raw, err
}

// keepOnClose lets a connection from connect end normally.
func keepOnClose(c net.Conn) { setLinger(c, -1) }

func setLinger(c net.Conn, seconds int) {
	if tcp, ok := c.(interface{ SetLinger(seconds int) error }); ok {
		tcp.SetLinger(seconds) // fails only if the connection is closed
	}
}

func newConn(ctx context.Context, c net.Conn, s *socket) *conn {
	made := &conn{Conn: c, socket: s, secure: c != net.Conn(s)}
	if d, ok := ctx.Value(dialedKey{}).(*dialed); ok {
		d.http1 = made
	}
	return made
}

// dialHTTP1 connects without TLS.
func (c *Client) dialHTTP1(ctx context.Context, network, address string) (net.Conn, error) {
	raw, err := c.connect(ctx, network, address)
	if err != nil {
		return nil, err
	}
	s := &socket{Conn: raw}
	return newConn(ctx, s, s), nil
}

// dialTLS returns a function that connects with TLS and offers the protocols in alpn. It returns HTTP/2
// connections as a *tls.Conn, because net/http recognizes them by this type.
func (c *Client) dialTLS(alpn []string) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		raw, err := c.connect(ctx, network, address)
		if err != nil {
			return nil, err
		}
		config := c.tls.Load().Clone()
		config.NextProtos = alpn
		if config.ServerName, _, err = net.SplitHostPort(address); err != nil {
			config.ServerName = address
		}
		s := &socket{Conn: raw}
		secure := tls.Client(s, config)
		handshake, cancel := context.WithTimeout(ctx, tlsTimeout)
		defer cancel()
		if err := secure.HandshakeContext(handshake); err != nil {
			raw.Close()
			return nil, err
		}
		if secure.ConnectionState().NegotiatedProtocol == "h2" {
			return secure, nil
		}
		return newConn(ctx, secure, s), nil
	}
}

// Write implements net.Conn.
func (c *conn) Write(p []byte) (int, error) {
	before := c.socket.written.Load()
	n, err := c.Conn.Write(p)
	c.sent.Add(c.socket.written.Load() - before)
	return n, err
}

// Read implements net.Conn.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.sniffing {
		c.sniff(p[:n])
	}
	return n, err
}

var endOfHead = regexp.MustCompile(`\n\r?\n`)

// sniff adds the next bytes to the head of the response.
func (c *conn) sniff(b []byte) {
	c.head = append(c.head, b...)
	for {
		end := endOfHead.FindIndex(c.head)
		if end == nil {
			c.sniffing = len(c.head) <= maxResponseHead
			return
		}
		if end[0] < len("HTTP/1.1 1") || c.head[len("HTTP/1.1 ")] != '1' {
			c.sniffing, c.head = false, c.head[:end[1]]
			return
		}
		c.head = c.head[end[1]:] // another head follows a 1xx response
	}
}

// begin prepares for the next request and its response. It returns the number of the request.
func (c *conn) begin() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests++
	c.isIdle, c.sniffing, c.head = false, true, nil
	return c.requests
}

// end must be called after the complete response to a request, unless the connection is closed. It has no effect if the
// next request has already begun.
func (c *conn) end(request int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requests == request {
		c.isIdle = true
	}
}

// Close implements net.Conn. It discards unsent data unless the connection is idle.
func (c *conn) Close() error {
	c.mu.Lock()
	if c.isIdle {
		keepOnClose(c.socket.Conn)
	}
	c.mu.Unlock()
	return c.Conn.Close()
}

// complete adds what the connection has recorded to a response. It does nothing on a nil conn.
//
// net/http removes the Connection header if it contains "close". Without it, the gateway would store and
// forward the other headers that it names.
func (c *conn) complete(resp *http.Response) {
	if c == nil {
		return
	}
	if resp.ContentLength < 0 && len(resp.TransferEncoding) == 0 && resp.Request.Method != http.MethodHead {
		resp.Body = untilClose{resp.Body, c}
	}
	if !resp.Close {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	in := textproto.NewReader(bufio.NewReader(bytes.NewReader(c.head)))
	_, _ = in.ReadLine() // net/http has reported any error
	if header, _ := in.ReadMIMEHeader(); header["Connection"] != nil {
		resp.Header["Connection"] = header["Connection"]
	}
}

// untilClose is the body of a response that has neither a length nor chunks, and therefore ends when the
// connection closes. A crash of the upstream, or of a proxy in between, closes the connection as well.
type untilClose struct {
	io.ReadCloser
	conn *conn
}

// HasMarkedEnd reports whether the upstream marked the end of a response whose body has been read to its end:
// by a length, by the last chunk, or by ending TLS properly. Otherwise, the body may be truncated.
//
// A server ends TLS with a close_notify alert, after which TLS reads no further. Package tls also reports
// io.EOF if the connection closes between two records without the alert, so HasMarkedEnd checks whether the
// socket reached its end.
func HasMarkedEnd(resp *http.Response) bool {
	body, ok := resp.Body.(untilClose)
	return !ok || body.conn.secure && !body.conn.socket.eof.Load()
}

// delivery tracks whether any part of a request was sent.
type delivery struct {
	started bool        // there was a connection
	earlier bool        // something was sent on an earlier connection
	conn    *conn       // the current connection if it is for HTTP/1.1
	request int         // the number of the request on conn
	before  int64       // conn.sent when the request began
	headers atomic.Bool // for HTTP/2: net/http has tried to write the request headers
}

// start must be called for each connection before the request is written to it. http1 is nil for HTTP/2.
func (d *delivery) start(http1 *conn) {
	d.earlier = d.sent()
	d.started, d.conn = true, http1
	d.headers.Store(false)
	if http1 != nil {
		d.before = http1.sent.Load()
		d.request = http1.begin()
	}
}

// idle is a hook for httptrace. net/http calls it after a complete response, with an error if its pool is full.
func (d *delivery) idle(error) {
	if d.conn != nil {
		d.conn.end(d.request)
	}
}

// wroteHeaders is a hook for httptrace. net/http calls it even if the write failed.
func (d *delivery) wroteHeaders() { d.headers.Store(true) }

// sent reports whether anything was sent. In HTTP/1.1, even one byte counts, because some servers accept a
// request with truncated headers.
func (d *delivery) sent() bool {
	switch {
	case d.earlier:
		return true
	case d.conn != nil:
		return d.conn.sent.Load() != d.before
	}
	return d.headers.Load()
}

// failure returns the error of a request for which net/http returned err. It is a *NotSentError only if the
// upstream certainly will not process the request.
//
// When net/http returns an error, it no longer writes the request. The exception is an error because the
// context has ended: net/http might still be about to write.
func (d *delivery) failure(ctx context.Context, err error) error {
	if !d.started || ctx.Err() == nil && !d.sent() || isRefusal(err) {
		return &NotSentError{err}
	}
	return err
}
