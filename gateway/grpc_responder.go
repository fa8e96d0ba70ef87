package gateway

import (
	"maps"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
)

// This file contains what a responder does differently for a gRPC client (docs/forms.md#grpc-errors).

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
