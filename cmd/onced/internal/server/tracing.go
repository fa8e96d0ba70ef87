package server

import (
	"context"
	"time"

	"github.com/onced/onced/cmd/onced/internal/tracing"
)

// traceFlushTimeout limits how long a collector can delay shutdown.
const traceFlushTimeout = 2 * time.Second

// startTracing sets c.tracer, unless the configuration has no endpoint.
func (c *lifeCycle) startTracing(ctx context.Context, config tracing.Config) error {
	if config.Endpoint == "" {
		return nil
	}
	config.Logger, config.Version = c.log, c.process.Version
	tracer, err := tracing.New(ctx, config)
	if err != nil {
		return err
	}
	c.tracer, c.exporter = tracer, tracer
	return nil
}

// stopTracing exports the remaining spans.
func (c *lifeCycle) stopTracing(ctx context.Context) {
	if c.exporter == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), traceFlushTimeout)
	defer cancel()
	if err := c.exporter.Close(ctx); err != nil {
		c.log.Warn("the last traces were not exported", "error", err)
	}
}
