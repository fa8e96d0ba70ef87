package gateway

import (
	"context"
	"net/http"

	"github.com/onced/onced/internal/tracehook"
)

// endTraces returns an observer that ends the trace of each request and then calls next.
func endTraces(next func(Event)) func(Event) {
	return func(e Event) {
		if e.Request != nil {
			if trace := tracehook.From(e.Request.Context()); trace != nil {
				trace.End(tracehook.Result{Route: e.Route, Outcome: string(e.Outcome), Status: e.Status})
			}
		}
		next(e)
	}
}

// background returns the context for work that continues after the request, but belongs to its trace.
func (o *operation) background() context.Context {
	return tracehook.With(o.g.background, tracehook.From(o.req.Context()))
}

// upstreamTrace traces a request to the upstream. The zero value does nothing.
type upstreamTrace struct {
	done   func(status int)
	status int // 0 until there is a response
}

// traceUpstream adds the trace in the context of out, if there is one, to its headers.
func traceUpstream(out *http.Request, lookup bool) upstreamTrace {
	trace := tracehook.From(out.Context())
	if trace == nil {
		return upstreamTrace{}
	}
	return upstreamTrace{done: trace.CallUpstream(out.Header, lookup)}
}

func (t *upstreamTrace) end() {
	if t.done != nil {
		t.done(t.status)
	}
}
