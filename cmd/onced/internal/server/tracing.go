package server

import (
	"context"
	"time"

	"github.com/onced/onced/tracing"
)

// traceFlushTimeout limits how long a collector can delay shutdown.
const traceFlushTimeout = 2 * time.Second

// startTracing sets l.tracer, unless c has no endpoint. stop exports the remaining spans.
func (l *listeners) startTracing(ctx context.Context, c tracing.Config) (stop func(), err error) {
	if c.Endpoint == "" {
		return func() {}, nil
	}
	c.Logger = l.log
	c.Version = l.process.Version
	tracer, err := tracing.New(ctx, c)
	if err != nil {
		return nil, err
	}
	l.tracer = tracer
	return func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), traceFlushTimeout)
		defer cancel()
		if err := tracer.Close(ctx); err != nil {
			l.log.Warn("the last traces were not exported", "error", err)
		}
	}, nil
}
