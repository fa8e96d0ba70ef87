package gateway

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/onced/onced/gateway/internal/grpcwire"
)

// shutdownGrace is how long an unprotected stream may continue during a shutdown. A unary gRPC call looks like a stream
// for a moment, between a message and the end of its body.
const shutdownGrace = time.Second

// streamSigns records whether an unprotected request is a stream, which may never end.
//
// WebSockets need no sign, because http.Server.Shutdown does not wait for them. A gRPC server stream has none before its
// first message, because it cannot be told from a slow unary call.
type streamSigns struct {
	request  atomic.Bool    // the client of a gRPC call is still sending
	response atomic.Bool    // the response is an event stream, or has a complete gRPC message
	message  grpcwire.Unary // of the response; only the handler uses it
}

// serveUntilShutdown runs the proxy, and breaks off a stream when the gateway shuts down. The stream ends with an
// error, so that its client does not take it for complete.
func (g *Gateway) serveUntilShutdown(w passWriter, r *http.Request, proxy http.Handler) {
	ctx, cancel := context.WithCancel(r.Context())
	interrupted := make(chan bool)
	stop := context.AfterFunc(g.closing, func() {
		isStream := w.stream.await(ctx)
		if isStream {
			cancel()
			w.rc.SetReadDeadline(time.Now())                     // The transport ignores ctx while it waits for the client.
			w.rc.SetWriteDeadline(time.Now().Add(shutdownGrace)) // The client may have stopped reading.
		}
		interrupted <- isStream
	})
	defer func() {
		cancel()
		if stop() || !<-interrupted {
			return
		}
		// The proxy aborts the response with a panic, which gRPC reports as INTERNAL. Clients reconnect after UNAVAILABLE.
		if grpcwire.Is(r.Header) && recover() != nil {
			w.Header().Set("Content-Type", grpcwire.ContentType)
			w.Header().Set(http.TrailerPrefix+grpcwire.StatusHeader, "14")
		}
	}()
	proxy.ServeHTTP(w, r.WithContext(ctx))
}

// await returns true once the request has been a stream for shutdownGrace, or false if ctx ends first.
func (s *streamSigns) await(ctx context.Context) bool {
	for {
		request, response := s.request.Load(), s.response.Load()
		select {
		case <-ctx.Done():
			return false
		case <-time.After(shutdownGrace):
		}
		stillSending := request && s.request.Load()
		if stillSending || response {
			return true
		}
	}
}
