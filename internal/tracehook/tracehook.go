// Package tracehook lets packages report the steps of a request without depending on OpenTelemetry. Package tracing
// implements its interfaces.
//
// As in net/http/httptrace, the hooks travel in the request's context. If tracing is off, [From] returns nil, and
// nothing is allocated.
//
// The hooks accept no error messages and no paths, because these can contain keys.
package tracehook

import (
	"context"
	"net/http"
	"time"
)

// Tracer starts the traces of requests.
type Tracer interface {
	// Start reports that a request has arrived. It continues the trace in the request's headers, if there is one.
	Start(h http.Header) Request
}

// Request receives the steps of one request. Its methods do not block, are safe for concurrent use, and can be called
// after End.
type Request interface {
	// TraceID returns the ID of the trace, or "" if the request is not sampled.
	TraceID() string
	// CallNode adds the trace to the headers of a call to a node.
	CallNode(h http.Header)
	// CallUpstream adds the trace to the headers of an operation or a lookup that the gateway is about to send. The
	// caller must call done with the status of the response, or with 0 if no response arrived.
	CallUpstream(h http.Header, lookup bool) (done func(status int))
	// Proposed reports an attempt to get a command into the log.
	Proposed(Proposal)
	// End reports the result of the request. Only the first call has an effect.
	End(Result)
}

// Result is the result of a request. Its strings are the same as the labels of the metrics.
type Result struct {
	Call    string // the name of the API's endpoint; "" at the gateway
	Route   string // the match of the gateway's route; "" at the API
	Outcome string
	Status  int // of the response; 0 if there is none
}

// Proposal describes how a command reached the log, or how far it got.
type Proposal struct {
	Command   string // its kind, such as reserve
	Forwarded bool   // this node sent it to the leader
	Failed    bool   // it was not applied, or its result is unknown

	// These times are on this node's clock. Sent is zero if the command never left the queue.
	Queued, Sent, Finished time.Time
	// The leader measures these durations. They are 0 if the command failed, or if the leader's release is older.
	LeaderQueue, Commit, Apply time.Duration
}

type contextKey struct{}

// With returns a context that contains r. It returns ctx if r is nil.
func With(ctx context.Context, r Request) context.Context {
	if r == nil {
		return ctx
	}
	return context.WithValue(ctx, contextKey{}, r)
}

// From returns the request in ctx, or nil.
func From(ctx context.Context) Request {
	r, _ := ctx.Value(contextKey{}).(Request)
	return r
}
