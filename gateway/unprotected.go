package gateway

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

const (
	// minPassIdle is the longest pause in the body of an unprotected request, unless body_timeout is longer.
	minPassIdle = 30 * time.Second
	// passWriteTimeout is how long a client may stall while it receives the response to an unprotected request.
	passWriteTimeout = time.Minute
	// headerDelay is how long the headers of a response with a known length wait for its body, so that both share a packet.
	headerDelay = 5 * time.Millisecond
)

// pass streams an unprotected request to the upstream and the response to the client.
func (g *Gateway) pass(w http.ResponseWriter, r *http.Request, cfg *activeConfig, match routes.Match) {
	if !g.enterUnprotected(w, r, cfg, match) {
		return
	}
	defer g.leaveUnprotected()
	if match.Policy == nil {
		g.noteUnmatched(r, cfg)
	} else {
		g.noteUnprotected(cfg, match.Policy)
		if !g.enter(cfg, match.Policy, "") {
			g.refuse(w, r, cfg, match, g.overloaded(match.Policy))
			return
		}
		defer g.leave(cfg, match.Policy, "")
	}
	g.forward(w, r, cfg, cfg.proxy)
}

// forward is pass without limits and counts.
func (g *Gateway) forward(w http.ResponseWriter, r *http.Request, cfg *activeConfig, proxy *httputil.ReverseProxy) {
	g.Observe(Event{Request: r, Outcome: Passed})
	w.Header()["Content-Type"] = nil // without this, net/http guesses a missing Content-Type
	out := passWriter{ResponseWriter: w, rc: http.NewResponseController(w), onlyStatus: new(bool), stream: new(streamSigns)}
	if r.Body != nil && r.Body != http.NoBody {
		out.body = &passBody{ReadCloser: r.Body, rc: out.rc, limit: max(minPassIdle, cfg.BodyTimeout), unlimited: grpcwire.Is(r.Header)}
		out.body.stream = out.stream
		out.stream.request.Store(grpcwire.Is(r.Header))
		defer out.body.end()
		// Without this, net/http discards the rest of an HTTP/1 body when the response begins, even if the
		// upstream is still reading it.
		out.rc.EnableFullDuplex()
		r.Body = out.body
	}
	buffered := *proxy
	buffered.BufferPool = copyBuffers{out.stream}
	if proxy == cfg.proxy {
		g.serveUntilShutdown(out, r, &buffered)
	} else { // An observed request must finish, or its outcome would be unknown.
		buffered.ServeHTTP(out, r)
	}
	delete(w.Header(), http.TrailerPrefix+protect.OutcomeHeader)
}

// newProxy returns the proxy for unprotected requests.
func (g *Gateway) newProxy(cfg *activeConfig) *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite:       cfg.rewrite,
		Transport:     g.upstream,
		FlushInterval: headerDelay,
		ModifyResponse: func(r *http.Response) error {
			r.Header.Del(protect.OutcomeHeader)
			g.watchPassedCookie(cfg, r)
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) { g.passFailed(w, r, cfg, err) },
		ErrorLog:     slog.NewLogLogger(g.Logger.Handler(), slog.LevelDebug),
	}
}

// copyBuffers gives the proxy the buffer for one response, after its headers are written.
type copyBuffers struct{ stream *streamSigns }

var freeCopyBuffers = sync.Pool{New: func() any { return new([pieceSize]byte) }}

func (c copyBuffers) Get() []byte {
	if c.stream.response.Load() {
		return make([]byte, streamPieceSize)
	}
	return freeCopyBuffers.Get().(*[pieceSize]byte)[:]
}

func (copyBuffers) Put(b []byte) {
	if len(b) == pieceSize {
		freeCopyBuffers.Put((*[pieceSize]byte)(b))
	}
}

// rewrite prepares an unprotected request for the upstream.
func (cfg *activeConfig) rewrite(p *httputil.ProxyRequest) {
	p.Out.URL, p.Out.Host = outbound.URL(cfg.Upstream, p.In.URL), p.In.Host
	for _, name := range []string{cfg.Account.Header, onced.KeyHeader} {
		if values := p.In.Header[name]; values != nil { // ReverseProxy removes them if the Connection header names them
			p.Out.Header[name] = values
		}
	}
	if carriesHTTP(p.Out.Header["Upgrade"]) {
		delete(p.Out.Header, "Upgrade")
		delete(p.Out.Header, "Connection")
	}
	outbound.SetGatewayHeaders(cfg.Settings, p.Out.Header, p.In)
}

// carriesHTTP reports whether an upgraded connection could carry further HTTP requests, which would bypass the
// gateway. The gateway does not forward such an upgrade, so the upstream responds to an ordinary request.
func carriesHTTP(upgrade []string) bool {
	for protocol := range strings.SplitSeq(strings.ToLower(strings.Join(upgrade, ",")), ",") {
		switch name, _, _ := strings.Cut(strings.TrimSpace(protocol), "/"); name {
		case "h2c", "h2", "h3", "http", "https", "tls":
			return true
		}
	}
	return false
}

// passFailed responds to an unprotected request that failed or has no valid response.
func (g *Gateway) passFailed(w http.ResponseWriter, r *http.Request, cfg *activeConfig, err error) {
	out, ok := w.(passWriter)
	idle := ok && out.body != nil && out.body.expired()
	if r.Context().Err() != nil && !idle {
		panic(http.ErrAbortHandler) // the client has disconnected
	}
	g.Logger.Debug("gateway: forwarding an unprotected request failed", "request_id", outbound.RequestIDOf(r), "method", r.Method, "error", err)
	c := newResponder(w, r, cfg, contract.Default)
	if notSent := (*upstream.NotSentError)(nil); errors.As(err, &notSent) {
		c.sendError(contract.Error{Problem: onced.Problemf(onced.CodeUpstreamUnavailable, "the service behind the gateway cannot be reached; nothing was started")})
		return
	}
	if idle {
		c.sendError(contract.Error{Problem: onced.Problemf(onced.CodeInvalidRequest, "the client sent nothing of the request body for %s", out.body.limit)})
		return
	}
	body, _ := json.Marshal(map[string]any{"type": "about:blank", "title": "Bad Gateway", "status": http.StatusBadGateway,
		"detail": "the upstream did not send a valid response to this request, which is not protected"})
	h := http.Header{"Content-Type": {"application/problem+json"}}
	c.addCORS(h)
	exposeMarkers(h, contract.ReplayedHeader)
	c.send(http.StatusBadGateway, h, append(body, '\n'))
}

// passBody is the body of an unprotected request. A read fails if the client sends nothing for longer than
// limit while the gateway is waiting for data. The total time is not limited, so an upload can take as long
// as it needs.
//
// The limit ends when the response begins, because the request may be one half of a bidirectional stream in
// which the client has nothing to send for a while. A gRPC call has no limit, because the response of its
// stream begins only with the first message.
type passBody struct {
	io.ReadCloser
	rc     *http.ResponseController
	limit  time.Duration
	stream *streamSigns
	closed atomic.Bool

	mu        sync.Mutex
	unlimited bool
	deadline  time.Time // for the next byte; zero if the gateway does not wait for one
}

// Read implements io.Reader.
func (b *passBody) Read(p []byte) (int, error) {
	if b.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	b.setDeadline(time.Now().Add(b.limit))
	n, err := b.ReadCloser.Read(p)
	if err != nil {
		b.stream.request.Store(false)
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		b.setDeadline(time.Time{}) // the time that the upstream takes does not count
	}
	return n, err
}

// Close ends further reads, and leaves the body for the server to close. Since Go 1.27, the proxy calls it before the response
// is complete, and closing the body itself would wait for a client that has paused its upload.
func (b *passBody) Close() error {
	b.closed.Store(true)
	return nil
}

// setDeadline sets the deadline for the next byte, if there is still a limit.
func (b *passBody) setDeadline(deadline time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.unlimited {
		b.deadline = deadline
		b.rc.SetReadDeadline(deadline)
	}
}

// expired reports whether the client has missed the deadline. It does so even before Read returns, because
// net/http cancels the request's context first.
func (b *passBody) expired() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.deadline.IsZero() && !time.Now().Before(b.deadline)
}

// removeLimit ends the limit and clears the deadline in one step. Otherwise, Read could set a deadline that is never cleared.
func (b *passBody) removeLimit() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.unlimited {
		b.unlimited, b.deadline = true, time.Time{}
		b.rc.SetReadDeadline(b.deadline)
	}
}

// end limits how long net/http waits for the rest of the body after the response is complete.
func (b *passBody) end() {
	wait := unreadTimeout
	if b.expired() {
		wait = 0 // the client has already had its time
	}
	b.removeLimit()
	b.rc.SetReadDeadline(time.Now().Add(wait))
}

// passWriter writes the response to an unprotected request. A write fails if the client reads nothing for
// passWriteTimeout.
type passWriter struct {
	http.ResponseWriter
	rc   *http.ResponseController
	body *passBody // nil if the request has none
	// onlyStatus is set if the response is a gRPC status without a message. Clients miss the status unless the frame with
	// the headers also ends the response, so it must not be flushed.
	onlyStatus *bool
	stream     *streamSigns
}

// WriteHeader implements http.ResponseWriter.
func (w passWriter) WriteHeader(status int) {
	if status == http.StatusContinue { // net/http sends it when the upstream reads the body
		return
	}
	if status >= http.StatusOK && w.body != nil && !w.body.expired() {
		w.body.removeLimit()
	}
	*w.onlyStatus = w.Header()[grpcwire.StatusHeader] != nil && grpcwire.Is(w.Header())
	w.stream.response.Store(coding.IsEventStream(w.Header()))
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter. It sends p at once, because the upstream can pause or fail afterward.
func (w passWriter) Write(p []byte) (int, error) {
	if grpcwire.Is(w.Header()) {
		w.stream.message.Scan(p)
		w.stream.response.Store(w.stream.message.Complete())
	}
	w.rc.SetWriteDeadline(time.Now().Add(passWriteTimeout))
	defer w.rc.SetWriteDeadline(time.Time{}) // the upstream can pause for any length of time
	n, err := w.ResponseWriter.Write(p)
	if err != nil {
		return n, err
	}
	return n, w.rc.Flush()
}

// FlushError is used by http.ResponseController.
func (w passWriter) FlushError() error {
	if *w.onlyStatus {
		return nil
	}
	w.rc.SetWriteDeadline(time.Now().Add(passWriteTimeout))
	defer w.rc.SetWriteDeadline(time.Time{})
	return w.rc.Flush()
}

// Unwrap is used by http.ResponseController.
func (w passWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// shutdownGrace is how long an unprotected stream may continue during a shutdown. A unary gRPC call looks like a stream
// for a moment, between a message and the end of its body.
const shutdownGrace = time.Second

// streamSigns records whether an unprotected request is a stream, which may never end.
//
// WebSockets need no sign, because http.Server.Shutdown does not wait for them. A gRPC server stream has none before its
// first message, because it cannot be told from a slow unary call.
type streamSigns struct {
	request  atomic.Bool    // the client of a gRPC call is still sending
	response atomic.Bool    // the response is an event stream, or has a complete gRPC message
	message  grpcwire.Unary // of the response; only the handler uses it
}

// serveUntilShutdown runs the proxy, and breaks off a stream when the gateway shuts down. The stream ends with an
// error, so that its client does not take it for complete.
func (g *Gateway) serveUntilShutdown(w passWriter, r *http.Request, proxy http.Handler) {
	ctx, cancel := context.WithCancel(r.Context())
	interrupted := make(chan bool)
	stop := context.AfterFunc(g.closing, func() {
		isStream := w.stream.await(ctx)
		if isStream {
			cancel()
			w.rc.SetReadDeadline(time.Now())                     // The transport ignores ctx while it waits for the client.
			w.rc.SetWriteDeadline(time.Now().Add(shutdownGrace)) // The client may have stopped reading.
		}
		interrupted <- isStream
	})
	defer func() {
		cancel()
		if stop() || !<-interrupted {
			return
		}
		// The proxy aborts the response with a panic, which gRPC reports as INTERNAL. Clients reconnect after UNAVAILABLE.
		if grpcwire.Is(r.Header) && recover() != nil {
			w.Header().Set("Content-Type", grpcwire.ContentType)
			w.Header().Set(http.TrailerPrefix+grpcwire.StatusHeader, "14")
		}
	}()
	proxy.ServeHTTP(w, r.WithContext(ctx))
}

// await returns true once the request has been a stream for shutdownGrace, or false if ctx ends first.
func (s *streamSigns) await(ctx context.Context) bool {
	for {
		request, response := s.request.Load(), s.response.Load()
		select {
		case <-ctx.Done():
			return false
		case <-time.After(shutdownGrace):
		}
		stillSending := request && s.request.Load()
		if stillSending || response {
			return true
		}
	}
}
