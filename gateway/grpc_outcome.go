package gateway

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/grpcwire"
	"github.com/onced/onced/gateway/internal/outbound"
	"github.com/onced/onced/internal/protect"
)

// This file decides what the response to a gRPC call says about its operation (docs/forms.md#grpc-outcomes).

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
