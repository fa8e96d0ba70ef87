package main

import (
	"fmt"
	"log/slog"
	"os"
	"runtime"

	"github.com/alecthomas/kong"
	// The container image has no root certificates. This package provides them if the system has none.
	_ "golang.org/x/crypto/x509roots/fallback"

	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/httpapi"
	"github.com/onced/onced/internal/certificate"
	"github.com/onced/onced/internal/tokens"
	"github.com/onced/onced/tracing"
)

type serveCommand struct {
	config.Serve
}

// Run serves until a signal arrives or the node fails.
func (c *serveCommand) Run(a *app, parsed *kong.Context) error {
	hangups := prepareSignals()
	load := func() (config.Serve, error) { return config.Load(c.Serve, isSet(parsed)) }
	settings, err := load()
	if err != nil {
		return refusal{err}
	}
	s := &server{
		listeners: listeners{
			log:     a.newLogger(settings.LogLevel, settings.LogFormat).With("node", settings.NodeID),
			hangups: hangups,
		},
		settings: settings,
		load:     load,
		open:     openNode,
		exit:     func(err error) { os.Exit(a.exit(err)) },
	}
	if settings.TokensFile != "" {
		table, err := tokens.Load(settings.TokensFile)
		if err != nil {
			return refusal{fmt.Errorf("tokens_file: %w", err)}
		}
		s.credentials = httpapi.NewTokenAuth(table)
	}
	if settings.HTTPTLSCert != "" {
		if s.certificate, err = certificate.Load(settings.HTTPTLSCert, settings.HTTPTLSKey); err != nil {
			return refusal{fmt.Errorf("http_tls_cert, http_tls_key: %w", err)}
		}
	}
	stopTracing, err := s.startTracing(a.ctx, tracing.Config{
		Endpoint: settings.TraceEndpoint, Ratio: settings.TraceRatio, Service: "onced", Instance: settings.NodeID,
	})
	if err != nil {
		return refusal{err}
	}
	defer stopTracing()
	defer runtime.KeepAlive(heapBallast())
	return s.run(a.ctx)
}

// newLogger returns a logger that writes to standard error until the command prints its error.
func (a *app) newLogger(level, format string) *slog.Logger {
	w := a.ending.guard(a.stderr)
	var options slog.HandlerOptions
	var l slog.Level
	if l.UnmarshalText([]byte(level)) == nil {
		options.Level = l
	}
	if format == "json" {
		return slog.New(slog.NewJSONHandler(w, &options))
	}
	return slog.New(slog.NewTextHandler(w, &options))
}

const ballastSize = 64 << 20

// heapBallast returns memory that makes garbage collection less frequent. The collector runs whenever the heap has
// doubled, and a node's heap is so small that this would happen many times per second. Nothing writes to the ballast,
// so it does not use physical memory. It is nil if the environment configures the collector.
func heapBallast() []byte {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return nil
	}
	return make([]byte, ballastSize)
}
