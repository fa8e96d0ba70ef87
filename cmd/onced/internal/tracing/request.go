package tracing

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/onced/onced/internal/tracehook"
)

// request turns the steps of a request into spans. It implements tracehook.Request.
type request struct {
	tracer trace.Tracer
	ctx    context.Context // contains only span
	span   trace.Span
	ended  atomic.Bool
}

func (r *request) sampled() bool { return r.span.SpanContext().IsSampled() }

func (r *request) TraceID() string {
	if !r.sampled() {
		return ""
	}
	return r.span.SpanContext().TraceID().String()
}

// CallNode also passes on a trace that is not sampled, so that the node does not start one for a part of the request.
func (r *request) CallNode(h http.Header) { inject(r.ctx, h) }

// CallUpstream does not change the headers of a request that is not sampled. Otherwise, a low ratio here would also
// turn off the service's own traces.
func (r *request) CallUpstream(h http.Header, lookup bool) func(status int) {
	if !r.sampled() {
		return func(int) {}
	}
	ctx, span := r.tracer.Start(r.ctx, "upstream", trace.WithSpanKind(trace.SpanKindClient),
		trace.WithAttributes(attribute.Bool("onced.lookup", lookup)))
	inject(ctx, h)
	return func(status int) { endWithStatus(span, status) }
}

func inject(ctx context.Context, h http.Header) {
	h.Del("Tracestate") // It belongs to another trace if the traceparent header was invalid.
	propagation.TraceContext{}.Inject(ctx, propagation.HeaderCarrier(h))
}

func (r *request) End(result tracehook.Result) {
	if !r.sampled() || r.ended.Swap(true) {
		return
	}
	target := attribute.String("onced.call", result.Call)
	if result.Route != "" {
		target = attribute.String("onced.route", result.Route)
	}
	r.span.SetAttributes(target, attribute.String("onced.outcome", result.Outcome))
	endWithStatus(r.span, result.Status)
}

func endWithStatus(span trace.Span, status int) {
	if status != 0 {
		span.SetAttributes(attribute.Int("http.response.status_code", status))
	}
	if status == 0 || status >= http.StatusInternalServerError {
		span.SetStatus(codes.Error, "")
	}
	span.End()
}

func (r *request) Proposed(p tracehook.Proposal) {
	if !r.sampled() {
		return
	}
	command := trace.WithAttributes(attribute.String("onced.command", p.Command))
	parent := r.ctx
	add := func(name string, start, end time.Time, failed bool) context.Context {
		ctx, span := r.tracer.Start(parent, name, trace.WithTimestamp(start), command)
		if failed {
			span.SetStatus(codes.Error, "")
		}
		span.End(trace.WithTimestamp(end))
		return ctx
	}
	if p.Sent.IsZero() {
		add("queue", p.Queued, p.Finished, p.Failed)
		return
	}
	add("queue", p.Queued, p.Sent, false)
	appended := p.Sent
	switch {
	case p.Forwarded:
		parent = add("forward", p.Sent, p.Finished, p.Failed)
		if p.Commit == 0 {
			return
		}
		// The clocks of the nodes differ, so assume that the network takes the same time in both directions.
		network := max(0, p.Finished.Sub(p.Sent)-p.LeaderQueue-p.Commit-p.Apply)
		arrived := p.Sent.Add(network / 2)
		appended = arrived.Add(p.LeaderQueue)
		add("queue", arrived, appended, false)
	case p.Failed:
		add("commit", p.Sent, p.Finished, true)
		return
	}
	committed := appended.Add(p.Commit)
	add("commit", appended, committed, false)
	add("apply", committed, committed.Add(p.Apply), false)
}
