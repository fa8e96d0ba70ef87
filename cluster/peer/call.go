package peer

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"sync"
	"time"
)

const (
	maxIdlePerPeer = 32
	headerTimeout  = 10 * time.Second
	maxHeader      = 16 << 10 // bytes

	// The caller closes idle connections before the server does. Otherwise, the server could close
	// a connection on which a request is arriving.
	clientIdle = 90 * time.Second
	serverIdle = 3 * time.Minute
)

// Call implements [Link]. Without a deadline, it waits for the response for as long as the
// connection lasts.
func (p *Port) Call(ctx context.Context, addr, path string, request []byte) ([]byte, error) {
	return p.call(ctx, p.client, addr, path, request)
}

func (p *Port) call(ctx context.Context, client *http.Transport, addr, path string, request []byte) ([]byte, error) {
	if len(request) > MaxBody {
		return nil, fmt.Errorf("calling %s on %s: %w: the request is %d bytes long; the limit is %d",
			path, addr, ErrNotSent, len(request), MaxBody)
	}
	resp, err := p.send(ctx, client, addr, path, request)
	if err != nil {
		return nil, fmt.Errorf("calling %s on %s: %w", path, addr, err)
	}
	defer resp.Body.Close()
	response, err := readBody(resp.Body, resp.ContentLength)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = &StatusError{resp.StatusCode, string(response)}
	}
	if err != nil {
		return nil, fmt.Errorf("calling %s on %s: %w", path, addr, err)
	}
	return response, nil
}

// send sends a request over a connection that is kept from earlier calls, or over a new one. A kept
// connection may have broken in the meantime. If it took no byte of the request, send tries another
// one.
func (p *Port) send(ctx context.Context, client *http.Transport, addr, path string, request []byte) (*http.Response, error) {
	for {
		var c *conn
		var writes uint64
		var reused bool
		trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
			c, reused = info.Conn.(*conn), info.Reused
			writes = c.writesStarted()
		}}
		resp, err := client.RoundTrip(p.newRequest(httptrace.WithClientTrace(ctx, trace), addr, path, request))
		if err == nil {
			return resp, nil
		}
		if c != nil && !c.closeIfUnwritten(writes) {
			return nil, err // the other node may have received the request
		}
		if c == nil || !reused || ctx.Err() != nil {
			return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
		}
	}
}

// newRequest returns a request that net/http never repeats by itself: a POST without GetBody and
// without an Idempotency-Key header.
func (p *Port) newRequest(ctx context.Context, addr, path string, body []byte) *http.Request {
	r := &http.Request{
		Method:        http.MethodPost,
		URL:           &url.URL{Scheme: "http", Host: addr, Path: path},
		Host:          addr,
		Header:        http.Header{headerCluster: {p.mux.ClusterID()}, "User-Agent": nil},
		ContentLength: int64(len(body)),
		Body:          http.NoBody,
	}
	if len(body) > 0 {
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	return r.WithContext(ctx)
}

// newClient returns a client for calls, which expects the named node at each address. TLS and the
// preface are below the HTTP connection.
func newClient(p *Port, expectedAt func(addr string) string) *http.Transport {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	return &http.Transport{
		Protocols:           protocols,
		MaxIdleConnsPerHost: maxIdlePerPeer,
		IdleConnTimeout:     clientIdle,
		DisableCompression:  true,
		ReadBufferSize:      64 << 10,
		WriteBufferSize:     64 << 10,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			// net/http continues to dial after the caller has given up, so this needs its own
			// timeout.
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			c, err := p.dial(ctx, kindCalls, addr, expectedAt(addr))
			if err != nil {
				return nil, err // not c, which would be a non-nil interface
			}
			return c, nil
		},
	}
}

// newServer returns the server for calls from other nodes.
func newServer(p *Port) *http.Server {
	return &http.Server{
		Handler:           p.mux,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       serverIdle,
		MaxHeaderBytes:    maxHeader,
		ErrorLog:          log.New(serverLog{p.cfg.Logger}, "", 0),
	}
}

// serverLog writes the log lines of net/http.
type serverLog struct{ logger *slog.Logger }

func (l serverLog) Write(line []byte) (int, error) {
	l.logger.Warn("cluster port", "http", string(bytes.TrimSpace(line)))
	return len(line), nil
}

// connListener is a net.Listener for connections that the port has accepted and identified.
type connListener struct {
	addr   net.Addr
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newConnListener(addr net.Addr) *connListener {
	return &connListener{addr: addr, conns: make(chan net.Conn), closed: make(chan struct{})}
}

// offer passes c to Accept. It closes c if the listener is closed or ctx ends first.
func (l *connListener) offer(ctx context.Context, c *conn) {
	select {
	case l.conns <- c:
		return
	case <-l.closed:
	case <-ctx.Done():
	}
	c.Close()
}

func (l *connListener) isClosed() bool {
	select {
	case <-l.closed:
		return true
	default:
		return false
	}
}

func (l *connListener) Accept() (net.Conn, error) {
	if l.isClosed() { // a select could still choose a connection
		return nil, net.ErrClosed
	}
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *connListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *connListener) Addr() net.Addr { return l.addr }
