// Package tracing sends traces of requests to an OpenTelemetry collector. It is the only package that imports
// OpenTelemetry. The others report to it through the hooks of internal/tracehook.
//
// A request at the gateway of a follower has these spans:
//
//	request
//	  queue       the reserve waits for its batch
//	  forward     the batch is at the leader
//	    queue
//	    commit    a majority stores the log entry
//	    apply     the leader updates its table
//	  upstream    the service runs the operation
//	  queue       the same steps for the complete
//	  ...
//
// The node that receives a request creates all of its spans. The leader only reports durations, so no trace context
// travels between the nodes or enters the log.
//
// Spans wait in a queue of limited size. If the collector is slow or down, they are dropped, and requests never wait.
package tracing

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"

	"github.com/onced/onced/internal/tracehook"
)

// Config configures a Tracer. All fields are required.
type Config struct {
	Endpoint string  // the URL of a receiver for OTLP over HTTP; /v1/traces is added unless the path ends with it
	Ratio    float64 // the sampling ratio for requests without a traceparent header
	Service  string  // OTEL_SERVICE_NAME overrides it
	Instance string
	Version  string
	Logger   *slog.Logger
}

// Tracer creates and exports spans. It is safe for concurrent use.
type Tracer struct {
	provider *sdk.TracerProvider
	tracer   trace.Tracer
}

// New returns a Tracer. The collector does not have to be running.
func New(ctx context.Context, c Config) (*Tracer, error) {
	client, err := newClient(c.Endpoint, os.Getenv(headersVariable), c.Logger)
	if err != nil {
		return nil, err
	}
	process, err := resource.New(ctx, resource.WithAttributes(
		attribute.String("service.name", c.Service),
		attribute.String("service.instance.id", c.Instance),
		attribute.String("service.version", c.Version),
	), resource.WithFromEnv())
	if err != nil {
		return nil, fmt.Errorf("OTEL_RESOURCE_ATTRIBUTES: %w; expected NAME=VALUE, separated by commas", err)
	}
	exporter, err := otlptrace.New(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("starting the trace exporter: %w", err)
	}
	provider := sdk.NewTracerProvider(sdk.WithBatcher(exporter), sdk.WithResource(process),
		sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(c.Ratio))))
	return &Tracer{provider, provider.Tracer("github.com/onced/onced/cmd/onced/internal/tracing")}, nil
}

// Start implements tracehook.Tracer.
func (t *Tracer) Start(h http.Header) tracehook.Request {
	ctx := propagation.TraceContext{}.Extract(context.Background(), propagation.HeaderCarrier(h))
	ctx, span := t.tracer.Start(ctx, "request", trace.WithSpanKind(trace.SpanKindServer))
	return &request{tracer: t.tracer, ctx: ctx, span: span}
}

// Close exports the remaining spans. It returns an error if ctx ends first.
func (t *Tracer) Close(ctx context.Context) error { return t.provider.Shutdown(ctx) }
