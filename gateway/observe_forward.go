package gateway

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/gateway/upstream"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/internal/reports"
)

// forward passes the request to the upstream, and the response to the client.
func (ob *observation) forward(w http.ResponseWriter, r *http.Request) {
	o := ob.op
	proxy := *o.cfg.proxy
	proxy.Transport = ob
	defer ob.finish() // The proxy panics if the client has disconnected.
	switch {
	case r.ContentLength > o.policy.MaxRequest:
		ob.requestEnded(nil, errCopyTooLarge)
	case r.ContentLength == 0:
		ob.requestEnded(nil, nil)
	default:
		body := o.g.copyBody(r.Body, r.ContentLength, o.policy.MaxRequest, ob.requestEnded)
		defer body.end(io.ErrUnexpectedEOF)
		r.Body, ob.body = body, body
	}
	o.g.forward(w, r, o.cfg, &proxy)
}

// requestEnded receives the copy of the request's body. The upstream gets the end of the body when it returns.
func (ob *observation) requestEnded(body []byte, err error) {
	defer close(ob.copied)
	if ob.copyErr = err; err == nil {
		ob.begin(body)
	}
}

// finish ends the handler's part. It counts a request whose body was not copied, unless nothing was executed.
func (ob *observation) finish() {
	ob.end(exchange{unsent: true}) // if the proxy has not called RoundTrip
	<-ob.copied
	switch x := ob.exchange; {
	case ob.copyErr == errCopyTooLarge:
		ob.count(reports.ObservedRefused)
	case ob.copyErr == nil, x.unsent:
	case x.resp == nil:
		ob.count(reports.ObservedUnrecorded)
	default:
		if outcome, _ := ob.op.policy.Outcome(x.resp.StatusCode, x.resp.Header); outcome != protect.NotExecuted {
			ob.count(reports.ObservedUnrecorded)
		}
	}
}

// RoundTrip implements http.RoundTripper for the proxy.
func (ob *observation) RoundTrip(r *http.Request) (*http.Response, error) {
	o := ob.op
	if o.policy.HasPays() && ob.body != nil && !grpcwire.Is(r.Header) { // A unary call starts only with its message.
		r = r.WithContext(r.Context())
		if err := ob.readAhead(r); err != nil {
			return nil, err
		}
	}
	resp, err := o.g.upstream.RoundTrip(r)
	if err != nil {
		ob.end(exchange{err: exchangeError(r.Context(), err), unsent: errors.As(err, new(*upstream.NotSentError))})
		return nil, err
	}
	head := *resp
	head.Header = resp.Header.Clone() // the proxy changes them
	switch {
	case resp.StatusCode < http.StatusOK || resp.StatusCode > 599: // the body of a 101 is the connection itself
		ob.end(exchange{err: fmt.Errorf("the service responded with status %d", resp.StatusCode)})
	case grpcwire.Is(r.Header) && isCallResponse(resp):
		ob.copyCall(r.Context(), resp, &head)
	case resp.ContentLength == 0 || resp.Body == http.NoBody:
		ob.end(exchange{resp: &head, complete: true})
	default:
		resp.Body = o.g.copyBody(resp.Body, resp.ContentLength, o.policy.MaxResponse, func(body []byte, err error) {
			ob.end(copiedExchange(r.Context(), &head, body, err))
		})
	}
	return resp, nil
}

// readAhead reads the body of a payment while it is being copied, and puts it back. The order is then looked up before the
// service has the headers, which can be all that it needs to charge.
func (ob *observation) readAhead(r *http.Request) error {
	var ahead bytes.Buffer
	for ob.body.isCopying() {
		if _, err := io.CopyN(&ahead, r.Body, maxPiece); err == io.EOF {
			break
		} else if err != nil {
			return err
		}
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&ahead, r.Body), r.Body}
	return nil
}

// copiedExchange returns the exchange whose response has ended with the copy and the error of a copiedBody.
func copiedExchange(ctx context.Context, head *http.Response, body []byte, err error) exchange {
	f := exchange{resp: head, body: body, complete: err == nil}
	if err != nil && err != errCopyTooLarge && err != errCopyNoMemory {
		f.err = exchangeError(ctx, err)
	}
	return f
}

// copyCall copies a gRPC response, which is complete only with its trailers.
func (ob *observation) copyCall(ctx context.Context, resp, head *http.Response) {
	scanned := &scannedBody{ReadCloser: resp.Body}
	resp.Body = ob.op.g.copyBody(scanned, -1, ob.op.policy.MaxResponse, func(body []byte, err error) {
		f := copiedExchange(ctx, head, body, err)
		if f.err == nil { // otherwise, the transport may still write them
			head.Trailer = resp.Trailer.Clone()
		}
		f.hasMessage, f.isStream = !scanned.message.Empty(), scanned.err == grpcwire.ErrStream
		if f.err == nil && (scanned.err != nil || f.hasMessage && !scanned.message.Complete()) {
			f.err = brokenBy(ctx, cmp.Or(scanned.err, io.ErrUnexpectedEOF))
		}
		ob.end(f)
	})
}

// scannedBody follows the messages in the body of a gRPC response. Unlike callResponse, it passes a stream.
type scannedBody struct {
	io.ReadCloser
	message grpcwire.Unary
	err     error // the first one of Scan
}

// Read implements io.Reader.
func (b *scannedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.err == nil {
		_, b.err = b.message.Scan(p[:n])
	}
	return n, err
}

var errClientLeft = errors.New("the client disconnected, so the gateway closed the connection to the service (mode: observe)")

// exchangeError explains why there is no complete response. ctx is that of the client's request.
func exchangeError(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return errClientLeft
	}
	return brokenBy(ctx, err)
}

// end hands the result to the recording goroutine, and waits until it is stored. Only the handler calls it, before the
// client has the end of the response. Only the first call has an effect.
func (ob *observation) end(f exchange) {
	if isClosed(ob.ended) {
		return
	}
	ob.exchange = f
	close(ob.ended)
	if f.resp != nil && !isClosed(ob.copied) { // the service has responded before it had the whole request
		select {
		case <-ob.copied:
		case <-time.After(patience):
		}
	}
	if isClosed(ob.begun) {
		ob.op.g.observer.await(ob.recorded)
	}
}

// exchange is the result of forwarding an observed request.
type exchange struct {
	resp     *http.Response // do not read its body
	body     []byte
	complete bool  // body is the whole body
	err      error // why there is no complete response
	unsent   bool  // the upstream has not processed the request

	hasMessage, isStream bool // the response to a gRPC call has at least one message, or at least two
}

// ending returns what a protected operation would record.
func (f exchange) ending(o *operation) protect.Ending {
	switch {
	case f.unsent:
		return protect.Ending{Outcome: protect.NotExecuted}
	case f.isStream:
		return serverStreamEnding()
	case f.err != nil:
		return protect.Ending{Outcome: protect.Unknown, Reason: f.err.Error()}
	case grpcwire.Is(o.req.Header):
		e, _ := o.ending(o.classifyCall(f.resp, f.hasMessage), f.body, f.complete)
		return e
	}
	e, _ := o.ending(o.classify(f.resp), f.body, f.complete && !outbound.MayBeTruncated(o.log, f.resp, f.body))
	return e
}

// Reasons why a copiedBody has no copy.
var (
	errCopyTooLarge = errors.New("the body exceeds its limit")
	errCopyNoMemory = errors.New("there is no memory left for the body")
)

// copiedBody keeps a copy of a body that is being read. The reader receives the same bytes and errors as without it.
type copiedBody struct {
	io.ReadCloser
	memory        *bodyMemory
	length, limit int64 // the length is -1 if it is unknown
	// ended is called once, before Read returns the last byte. err says why the body could not be copied.
	ended func(body []byte, err error)

	mu      sync.Mutex // the transport can still read a request's body when the handler ends
	read    int64
	data    []byte
	dropped error // why data is no longer kept
	done    bool
}

func (g *Gateway) copyBody(body io.ReadCloser, length, limit int64, ended func([]byte, error)) *copiedBody {
	return &copiedBody{ReadCloser: body, memory: &g.bodies, length: length, limit: limit, ended: ended}
}

// Read implements io.Reader.
func (b *copiedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if complete := b.keep(p[:n]); complete || err == io.EOF {
		b.end(nil)
	} else if err != nil {
		b.end(err)
	}
	return n, err
}

// Close implements io.Closer.
func (b *copiedBody) Close() error {
	b.end(io.ErrUnexpectedEOF)
	return b.ReadCloser.Close()
}

// isCopying reports whether the body has neither ended nor exceeded a limit.
func (b *copiedBody) isCopying() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.done && b.dropped == nil
}

// keep copies a piece, and reports whether the body has reached its length.
func (b *copiedBody) keep(piece []byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch b.read += int64(len(piece)); {
	case b.done || b.dropped != nil:
	case max(b.read, b.length) > b.limit:
		b.drop(errCopyTooLarge)
	case !b.memory.tryAdd("", int64(len(piece)), int64(len(b.data)), false): // All copies count as one tenant.
		b.drop(errCopyNoMemory)
	default:
		b.data = append(b.data, piece...)
	}
	return b.read == b.length
}

// drop frees the copy. The caller holds mu.
func (b *copiedBody) drop(reason error) {
	b.memory.add("", -int64(len(b.data)))
	b.data, b.dropped = nil, reason
}

// end calls ended, unless it has been called. err is nil if the body is complete.
func (b *copiedBody) end(err error) {
	b.mu.Lock()
	data, first := b.data, !b.done
	if err == nil {
		err = b.dropped
	}
	b.drop(nil)
	b.done = true
	b.mu.Unlock()
	if first {
		b.ended(data, err)
	}
}
