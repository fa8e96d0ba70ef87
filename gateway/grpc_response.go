package gateway

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/protect"
)

// This file receives and replays the response to a protected gRPC call (docs/forms.md#grpc).

var errServerStream = onced.Problemf(onced.CodeResponseNotKept,
	"the service responded with a stream; the call was executed, but its messages are not kept; %s", streamAdvice)

// callResponse is the body of a gRPC response. It ends with grpcwire.ErrStream where a second message begins.
type callResponse struct {
	io.ReadCloser
	message grpcwire.Unary
	err     error // of the last Read; it is final
}

// Read implements io.Reader.
func (c *callResponse) Read(p []byte) (n int, err error) {
	if c.err != nil {
		return 0, c.err
	}
	n, c.err = c.ReadCloser.Read(p)
	n, err = c.message.Scan(p[:n])
	if err != nil {
		c.err = err
	} else if c.err == io.EOF && !c.message.Empty() && !c.message.Complete() {
		c.err = io.ErrUnexpectedEOF
	}
	return n, c.err
}

// receiveCall is receive for a gRPC call, whose outcome is in the trailers. If the response is a stream, it responds to the
// client and returns true. The caller must then let the operation run to its end.
func (o *operation) receiveCall(ctx context.Context, resp *http.Response, timeout *timeout) (isStream bool) {
	if !isCallResponse(resp) {
		o.finishCall(o.classifyCall(resp, false), nil)
		return false
	}
	source := &callResponse{ReadCloser: resp.Body}
	body, err := io.ReadAll(io.LimitReader(source, o.policy.MaxResponse+1))
	o.countBody(int64(len(body)))
	switch {
	case err != nil:
	case int64(len(body)) > o.policy.MaxResponse:
		err = o.streamCall(ctx, resp, source, timeout, body)
	default:
		o.finishCall(o.classifyCall(resp, len(body) > 0), body)
	}
	switch {
	case errors.Is(err, grpcwire.ErrStream):
		o.refuseServerStream()
		return true
	case err != nil:
		o.finishUnknown(brokenBy(ctx, err))
	}
	return false
}

// finishCall is finish for a gRPC call.
func (o *operation) finishCall(r *response, body []byte) {
	if r.outcome == protect.Unknown {
		o.logUnknown(r.reason)
	}
	if r.replaced {
		body = nil
	}
	o.finish(r, body, true)
}

// streamCall is stream for a message that is too large for a record. The client cannot use the message before it has the
// trailers, which follow when the outcome is recorded. If the response does not end properly, streamCall records nothing
// and returns the error.
func (o *operation) streamCall(ctx context.Context, resp *http.Response, source io.Reader, timeout *timeout, start []byte) error {
	timeout.pause()
	header := callResponseHeader(&http.Response{Header: resp.Header})
	delete(header, grpcwire.StatusHeader)
	o.client.mark(http.StatusOK, header, false, 0)
	o.client.start(http.StatusOK, header, -1)
	upload := o.upload(ctx, o.storesCalls(), o.retention(http.StatusOK), -1)
	defer upload.Cancel()
	send := func(piece []byte) {
		o.client.write(piece)
		upload.Write(piece)
	}
	send(start)
	if err := o.relay(source, timeout, send); err != nil {
		return err
	}
	timeout.pause()
	r := o.classifyCall(resp, true)
	if r.outcome == protect.Unknown {
		o.logUnknown(r.reason)
	}
	e, _ := o.ending(r, nil, false)
	if upload != nil && r.outcome == protect.Executed && r.store && r.meaning == http.StatusOK {
		o.commit(upload, &e, o.retention(http.StatusOK))
	}
	switch result := o.settle(e, nil); {
	case result.Other != nil: // it is too late for a replay, but a retry gets it
		o.sendUnknown(true)
	case !o.withholds(r, e, result):
		o.observe(endOutcome(r.outcome), r.status)
		o.client.send(r.status, r.header, nil)
	}
	return nil
}

// refuseServerStream ends a call whose response has a second message. Its request looked like that of a unary call.
func (o *operation) refuseServerStream() {
	o.log.Warn("gateway: the service responded to a protected call with a stream; "+streamAdvice, "route", o.policy.Match)
	o.settle(serverStreamEnding(), nil)
	o.code, o.reason = errServerStream.Code, errServerStream.Detail
	o.observe(Executed, http.StatusOK)
	o.client.sendError(contract.Error{Problem: errServerStream})
}

// discardStream reads the rest of a stream whose client has received an error. Closing it would cancel the operation
// halfway. The operation keeps its slot until the stream or the route's timeout ends.
func (o *operation) discardStream(resp *http.Response, timeout *timeout) {
	o.continueAlone(func(*operation) {
		defer timeout.end(resp)
		stop := context.AfterFunc(o.g.background, func() { timeout.cancel(context.Canceled) })
		defer stop()
		io.Copy(io.Discard, resp.Body)
	})
}

// answersCall reports whether a stored response is that of a unary gRPC call. Earlier releases did not store
// trailers, and lookups and operators usually store plain HTTP.
func (o *operation) answersCall(r *onced.Response) bool {
	hasMessage := r.BodyOmitted || len(r.Body) > 0
	_, ok := callStatus(outbound.ReplayedHeader(o.policy, r.Headers), hasMessage)
	return ok && r.Status == http.StatusOK && (len(r.Body) == 0 || grpcwire.IsUnary(r.Body))
}

// readableMessage returns a stored message without its compression, unless the client accepts that. The message says
// itself whether it is compressed.
func (o *operation) readableMessage(h http.Header, stored []byte) []byte {
	if o.acceptsMessage(h) {
		return stored
	}
	plain, ok := grpcwire.Decompress(stored, h.Get(grpcwire.EncodingHeader), contract.MaxEdited)
	if !ok {
		return stored
	}
	delete(h, grpcwire.EncodingHeader)
	return plain
}

// acceptsMessage reports whether the client can decompress the message of a response, if it has one.
func (o *operation) acceptsMessage(h http.Header) bool {
	return coding.Accepts(o.req.Header[grpcwire.AcceptEncodingHeader], coding.List(h.Get(grpcwire.EncodingHeader)))
}
