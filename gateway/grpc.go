package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/coding"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/protect"
)

// This part reads the request of a protected gRPC call, and prepares it for the upstream (docs/forms.md#grpc).

// streamGrace is how long the end of a request can follow its message. Clients of unary calls send both together, but a
// packet can be lost. A client that takes longer has opened a stream.
const streamGrace = 2 * time.Second

const streamAdvice = "the gateway protects only unary gRPC calls: give this method a route with key: off"

var errClientStream = onced.Problemf(onced.CodeInvalidRequest, "the call is a stream, and nothing was started; %s", streamAdvice)

// readCall is readBody for a gRPC call. It returns errClientStream as soon as the body is not exactly one message.
func (o *operation) readCall(w http.ResponseWriter) ([]byte, error) {
	source := &callRequest{
		Reader: http.MaxBytesReader(w, o.req.Body, o.policy.MaxRequest), rc: http.NewResponseController(w), max: o.policy.MaxRequest,
	}
	return o.readFrom(w, source)
}

// callRequest is the body of a gRPC request. Its own errors are problems.
type callRequest struct {
	io.Reader
	rc      *http.ResponseController
	max     int64
	message grpcwire.Unary
}

// Read implements io.Reader.
func (c *callRequest) Read(p []byte) (int, error) {
	if c.message.Complete() {
		c.rc.SetReadDeadline(time.Now().Add(streamGrace))
	}
	n, err := c.Reader.Read(p)
	_, invalid := c.message.Scan(p[:n])
	silent := errors.Is(err, os.ErrDeadlineExceeded)
	switch {
	case invalid == grpcwire.ErrFlag:
		return 0, onced.Problemf(onced.CodeInvalidRequest, "the content type is that of gRPC, but %v", invalid)
	case invalid != nil, silent && c.message.Complete(), err == io.EOF && c.message.Empty():
		return 0, errClientStream
	case c.message.Size() > c.max:
		return 0, tooLarge(c.max)
	case silent && c.message.Empty(): // a slow network looks the same
		return 0, protect.BrokenBody("no message arrived in time, and nothing was started; if the call is a stream, %s", streamAdvice)
	case err == io.EOF && !c.message.Complete():
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}

// uncompressedFingerprint returns the fingerprint that a gRPC call would have without compression, for its tag. sent is
// the fingerprint that records store, which depends on the compression.
func (o *operation) uncompressedFingerprint(r fingerprint.Request, sent string) (string, error) {
	var ok bool
	if r.Body, ok = grpcwire.Decompress(r.Body, o.req.Header.Get(grpcwire.EncodingHeader), o.policy.MaxRequest); !ok {
		return sent, nil
	}
	if err := o.addBody(int64(len(r.Body))); err != nil {
		return "", err
	}
	return o.policy.Compare(r).Fingerprint, nil
}

// This part decides what the response to a gRPC call says about its operation (docs/forms.md#grpc-outcomes).

// callResults contains the codes that are the result of an operation, with the HTTP statuses that mean the same. Only a
// service or its middleware sends them.
//
// All other codes leave the outcome unknown. gRPC's libraries send most of them at any time: even RESOURCE_EXHAUSTED
// follows the handler if its result is too large. UNIMPLEMENTED and UNAUTHENTICATED can be those of another service, which
// the handler has called halfway through the operation: in Go, returning its error is enough.
var callResults = map[grpcwire.Code]int{
	grpcwire.OK:                 http.StatusOK,
	grpcwire.InvalidArgument:    http.StatusBadRequest,
	grpcwire.FailedPrecondition: http.StatusBadRequest,
	grpcwire.OutOfRange:         http.StatusBadRequest,
	grpcwire.PermissionDenied:   http.StatusForbidden,
	grpcwire.NotFound:           http.StatusNotFound,
	grpcwire.AlreadyExists:      http.StatusConflict,
	grpcwire.Aborted:            http.StatusConflict,
}

// callDeclines contains the results that a guard takes for a decline, like a 4xx. ALREADY_EXISTS says that the effect
// exists, and ABORTED can end a call halfway.
var callDeclines = []grpcwire.Code{
	grpcwire.InvalidArgument, grpcwire.FailedPrecondition, grpcwire.OutOfRange, grpcwire.PermissionDenied, grpcwire.NotFound,
}

// classifyCall is classify for a gRPC call. The body of resp must have been read to its end, unless it is not gRPC.
// hasMessage reports whether the body had any bytes.
func (o *operation) classifyCall(resp *http.Response, hasMessage bool) *response {
	r := &response{status: http.StatusOK, header: callResponseHeader(resp)}
	code, ok := callStatus(r.header, hasMessage)
	result, isResult := callResults[code]
	switch {
	case !ok || resp.StatusCode != http.StatusOK: // from a proxy, or from a server that is not for gRPC
		r.reason = fmt.Sprintf("the service responded with HTTP status %d and without a gRPC status", resp.StatusCode)
		r.header, r.meaning = grpcwire.Status(grpcwire.CodeForHTTP(resp.StatusCode), r.reason), resp.StatusCode
		if outcome, _ := o.policy.Outcome(resp.StatusCode, nil); outcome == protect.NotExecuted {
			r.outcome = outcome
		}
		r.replaced = true
	case isResult:
		r.outcome, r.meaning, r.retention = protect.Executed, result, o.policy.RetentionFor(result)
		if slices.Contains(callDeclines, code) {
			r.mark = onced.OutcomeDeclined
		}
	case code == grpcwire.Unauthenticated: // clients take it to mean that nothing happened
		r.meaning = http.StatusUnauthorized
	default:
		r.meaning = http.StatusInternalServerError
	}
	if !r.replaced {
		r.reason = "the service responded with the gRPC status " + code.String()
	}
	if outcome, report := reportedCallOutcome(resp); report != "" {
		r.outcome, r.retention, r.mark = outcome, 0, cmp.Or(protect.ReportedMark(resp.Trailer), protect.ReportedMark(resp.Header))
		r.reason += " and " + protect.OutcomeHeader + ": " + report
	}
	r.store = !r.replaced && o.storesCalls()
	if r.outcome != protect.Unknown {
		r.reason = ""
	}
	return r
}

// storesCalls reports whether the route stores the results of gRPC calls, whose HTTP status is always 200.
func (o *operation) storesCalls() bool {
	_, store := o.policy.Outcome(http.StatusOK, nil)
	return store && !o.policy.OmitsResponse
}

// reportedCallOutcome returns the outcome that the service reports, and the report as text, which is "" if there is
// none. The trailers take precedence, because the service sends them later.
func reportedCallOutcome(resp *http.Response) (protect.Outcome, string) {
	for _, h := range []http.Header{resp.Trailer, resp.Header} {
		if outcome, reported := protect.ReportedOutcome(h); reported {
			return outcome, fmt.Sprintf("%.60q", strings.Join(h[protect.OutcomeHeader], ", "))
		}
	}
	return protect.Unknown, ""
}

// callResponseHeader returns the headers of a gRPC response for the client, and the trailers that have arrived.
func callResponseHeader(resp *http.Response) http.Header {
	h := outbound.ClientHeader(resp.Header)
	maps.DeleteFunc(h, func(name string, _ []string) bool { return strings.HasPrefix(name, outbound.TrailerPrefix) })
	for name, values := range outbound.ClientHeader(resp.Trailer) {
		delete(h, grpcwire.StatusHeader) // it counts only in a response without trailers
		h[outbound.TrailerPrefix+name] = values
	}
	return h
}

// callStatus returns the status of a gRPC response whose trailers are among its headers. It returns false if there is
// none.
func callStatus(h http.Header, hasMessage bool) (grpcwire.Code, bool) {
	lines := h[outbound.TrailerPrefix+grpcwire.StatusHeader]
	if lines == nil && !hasMessage {
		lines = h[grpcwire.StatusHeader]
	}
	code, ok := grpcwire.ParseStatus(lines)
	return code, ok && grpcwire.Is(h)
}

// isCallResponse reports whether resp has the messages and the trailers of gRPC.
func isCallResponse(resp *http.Response) bool {
	return resp.StatusCode == http.StatusOK && grpcwire.Is(resp.Header)
}

// serverStreamEnding is how a call ends whose response has a second message. The operation has produced results, so it
// must not run again, however it ends.
func serverStreamEnding() protect.Ending {
	return protect.Ending{Outcome: protect.Executed, Response: &onced.Response{Status: http.StatusOK, BodyOmitted: true}}
}

// This part receives and replays the response to a protected gRPC call (docs/forms.md#grpc).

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
	body, err := o.readResult(resp, source, timeout)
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
	o.releaseResult()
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

// This part contains what a responder does differently for a gRPC client (docs/forms.md#grpc-errors).

// The metadata of the gateway's errors.
const (
	codeHeader  = "Onced-Code"
	retryHeader = "Onced-Retry"
)

// callError returns the metadata of an error. Only the advice same_key lets a client's retry policy repeat the call.
func callError(p *onced.Problem) http.Header {
	h := grpcwire.Status(callCode(p), p.Error())
	h[codeHeader], h[retryHeader] = []string{string(p.Code)}, []string{string(p.Advice())}
	pushback := int64(-1) // forbids retries, whichever codes the policy lists
	if p.Advice() == onced.RetrySameKey {
		pushback = max(p.RetryAfter, time.Second).Milliseconds()
	}
	h[grpcwire.PushbackHeader] = []string{strconv.FormatInt(pushback, 10)}
	return h
}

// callCode returns the status of an error. It is never ALREADY_EXISTS, which many callers take for a success, or ABORTED,
// which asks them to start again with a new request.
func callCode(p *onced.Problem) grpcwire.Code {
	switch {
	case p == errClientStream, p == errServerStream:
		return grpcwire.Unimplemented
	case p.Advice() == onced.RetrySameKey:
		return grpcwire.Unavailable
	case p.Code == onced.CodeOutcomeUnknown, p.Code == onced.CodeGuardUnknown:
		return grpcwire.Unknown
	case p.Advice() == onced.RetryStop:
		return grpcwire.FailedPrecondition
	case p.Code == onced.CodeUnauthenticated:
		return grpcwire.Unauthenticated
	case p.Code == onced.CodeForbidden:
		return grpcwire.PermissionDenied
	case p.Code == onced.CodeRequestTooLarge:
		return grpcwire.ResourceExhausted
	}
	return grpcwire.InvalidArgument
}

// sendCall is send for a gRPC client. If a message has already been sent, it only adds the status.
func (c *responder) sendCall(status int, h http.Header, body []byte) {
	if !grpcwire.Is(h) { // gRPC's clients would not show the body
		h, body = grpcwire.Status(grpcwire.CodeForHTTP(status), "the gateway has no valid response for this call (HTTP status "+
			strconv.Itoa(status)+"); gRPC requires an upstream with h2c:// or https://"), nil
	}
	if !c.started {
		c.start(http.StatusOK, h, -1)
		c.write(body)
		return
	}
	onlyStatus := h[grpcwire.StatusHeader] != nil
	for name, values := range h {
		if name, isTrailer := strings.CutPrefix(name, outbound.TrailerPrefix); isTrailer || onlyStatus && name != "Content-Type" {
			c.w.Header()[http.TrailerPrefix+name] = values
		}
	}
	c.flush() // also sets a deadline for the end of the response
}

// markTrailers makes net/http send the trailers among the headers of a gRPC response when the handler returns.
func markTrailers(h http.Header) {
	h["Content-Length"] = nil // without this, net/http adds it, and some proxies do not wait for the trailers
	trailers := http.Header{}
	for name, values := range h {
		if trailer, ok := strings.CutPrefix(name, outbound.TrailerPrefix); ok {
			trailers[http.TrailerPrefix+trailer] = values
			delete(h, name)
		}
	}
	maps.Copy(h, trailers)
}
