package gateway

import (
	"context"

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
