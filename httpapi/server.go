package httpapi

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/intake"
)

const (
	readHeaderTimeout = 5 * time.Second
	readTimeout       = 30 * time.Second  // for the header and the body
	idleTimeout       = 620 * time.Second // longer than the fixed 600 seconds of Google Cloud's load balancer
	writeTimeout      = 30 * time.Second  // for the response, once it is known
	maxHeaderBytes    = 32 << 10
)

// ServerConfig configures NewServer.
type ServerConfig struct {
	Addr           string // host:port
	Handler        http.Handler
	RequestTimeout time.Duration // as in Config
	TLS            *tls.Config   // nil = plain HTTP
	Logger         *slog.Logger  // for connection errors; nil = none
}

// NewServer returns a server with timeouts for slow clients.
func NewServer(cfg ServerConfig) *http.Server {
	if cfg.RequestTimeout == 0 {
		cfg.RequestTimeout = DefaultRequestTimeout
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	ctx, shutdown := context.WithCancel(context.Background())
	s := &http.Server{
		Addr:              cfg.Addr,
		Handler:           cfg.Handler,
		TLSConfig:         cfg.TLS,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		// net/http starts this timeout after it has read the request headers, so it includes the body and the call.
		WriteTimeout:   readTimeout + onced.MaxWait + cfg.RequestTimeout + writeTimeout,
		IdleTimeout:    idleTimeout,
		MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:       slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context {
			base := context.WithValue(context.Background(), workersKey{}, new(workers))
			base = context.WithValue(base, pauseKey{}, intake.DetectPauses(ctx))
			return context.WithValue(base, shutdownKey{}, ctx.Done())
		},
	}
	s.RegisterOnShutdown(shutdown)
	return s
}

type pauseKey struct{}

type shutdownKey struct{}

// shutdownOf returns a channel that is closed when the server of a request shuts down, so that endless requests do
// not delay the shutdown. It returns nil if NewServer has not created the server.
func shutdownOf(r *http.Request) <-chan struct{} {
	done, _ := r.Context().Value(shutdownKey{}).(<-chan struct{})
	return done
}
