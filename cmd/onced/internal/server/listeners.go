package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/gateway"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/redisapi"
)

// listeners are the servers of a process: one for the API of a node, or for the health of a standalone gateway, one for
// the gateway, and one for Redis clients. They stop without losing a request.
type listeners struct {
	log    *slog.Logger
	tracer tracehook.Tracer // nil if tracing is off

	api           endpoint
	gateway       *gateway.Gateway // nil without routes
	gatewayServer endpoint
	redis         *redisapi.Server // nil without a Redis port
	redisListener net.Listener

	failed   chan error
	stopping atomic.Bool // /healthz and /readyz return an error
	checks   healthChecks
	newConns newConns
}

type endpoint struct {
	name     string
	listener net.Listener
	server   *http.Server // nil if nothing is served
	tls      bool         // set by serve, because a running server changes its TLSConfig
}

var errStopping = errors.New("this process is stopping")

// listen opens the ports that are not open yet. The addresses of the gateway and the Redis port are empty if there is
// none.
func (l *listeners) listen(httpAddr, gatewayAddr, redisAddr string) (err error) {
	if l.api.listener, err = l.listenAt("http_addr", httpAddr); err != nil {
		return err
	}
	if gatewayAddr != "" && l.gatewayServer.listener == nil {
		if l.gatewayServer.listener, err = l.listenAt("gateway_addr", gatewayAddr); err != nil {
			return err
		}
	}
	if redisAddr != "" {
		if l.redisListener, err = l.listenAt("redis_addr", redisAddr); err != nil {
			return err
		}
	}
	return nil
}

func (l *listeners) closePorts() {
	for _, listener := range []net.Listener{l.api.listener, l.gatewayServer.listener, l.redisListener} {
		if listener != nil {
			listener.Close()
		}
	}
}

func (l *listeners) openGateway(c gateway.Config, d gateway.Deps) (err error) {
	d.Tracer, d.Memory = l.tracer, usableMemory()
	if l.gateway, err = gateway.New(c, d); err != nil {
		return err
	}
	if err := peer.CheckSecret(d.Secret); d.Secret != nil && err != nil {
		l.log.Warn("the gateway's secret is weak, but do not change it while clients may retry older requests", "reason", err)
	}
	l.gatewayServer.name = "gateway"
	l.gatewayServer.server = l.gateway.Server(c)
	l.gatewayServer.listener = l.gateway.Listener(l.gatewayServer.listener)
	return nil
}

// serve starts to accept requests.
func (l *listeners) serve() {
	l.failed = make(chan error, 3)
	l.api.server.Handler = l.watchChecks(l.api.server.Handler)
	for _, e := range []*endpoint{&l.api, &l.gatewayServer} {
		if e.server == nil {
			continue
		}
		limit := newConnectionLimit(usableMemory(), l.stopping.Load)
		e.server.ConnState = func(conn net.Conn, state http.ConnState) {
			l.newConns.track(conn, state)
			limit.track(conn, state)
		}
		e.server.Handler = l.closeConnsOnDrain(limitHeads(e.server.Handler, usableMemory()/16))
		e.tls = e.server.TLSConfig != nil
		var listener net.Listener = &loggedListener{Listener: e.listener, log: l.log}
		if e.tls && e == &l.api {
			listener = tlsOnlyListener{listener}
		}
		go func() {
			serve := e.server.Serve
			if e.tls {
				serve = func(listener net.Listener) error { return e.server.ServeTLS(listener, "", "") }
			}
			if err := serve(listener); !errors.Is(err, http.ErrServerClosed) && !l.stopping.Load() {
				l.failed <- fmt.Errorf("serving the %s: %w", e.name, err)
			}
		}()
	}
	if l.redis != nil {
		go func() {
			if err := l.redis.Serve(l.redisListener); err != nil && !l.stopping.Load() {
				l.failed <- fmt.Errorf("serving the Redis port: %w", err)
			}
		}()
	}
}

// url returns the base URL of the API.
func (l *listeners) url() string {
	scheme := "http://"
	if l.api.tls {
		scheme = "https://"
	}
	return scheme + l.api.listener.Addr().String()
}

// gatewayURL returns the base URL of the gateway.
func (l *listeners) gatewayURL() string {
	scheme := "http://"
	if l.gateway.Certificate() != nil {
		scheme = "https://"
	}
	return scheme + l.gatewayServer.listener.Addr().String()
}

// drainDelay is how long the process accepts requests after the shutdown delay, even if that is zero, so that clients
// with open connections can move to other nodes. During both, each connection closes after its next response. A client
// whose connection closes before the response could not know the outcome.
const drainDelay = 200 * time.Millisecond

// drain stops accepting requests and waits until those in flight are finished and recorded, for at most timeout. The
// context is usually canceled already.
func (l *listeners) drain(ctx context.Context, timeout time.Duration) error {
	l.stopping.Store(true)
	if ctx.Err() != nil { // If something has failed instead, a delay would not help.
		time.Sleep(drainDelay)
		l.closePorts()
		l.newConns.wait()
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	var errs [3]error
	var servers sync.WaitGroup
	servers.Go(func() { errs[0] = l.api.shutdown(ctx) })
	if l.gateway != nil {
		servers.Go(func() {
			errs[1] = l.gatewayServer.shutdown(ctx)
			if err := l.gateway.Drain(ctx); err != nil {
				errs[1] = errors.Join(errs[1], fmt.Errorf("draining the gateway: %w", err))
			}
		})
	}
	if l.redis != nil {
		servers.Go(func() {
			if err := l.redis.Shutdown(ctx); err != nil {
				errs[2] = fmt.Errorf("commands to the Redis port were cut off: %w", err)
			}
		})
	}
	servers.Wait()
	return errors.Join(errs[:]...)
}

func (e *endpoint) shutdown(ctx context.Context) error {
	if err := e.server.Shutdown(ctx); err != nil {
		e.server.Close()
		return fmt.Errorf("requests to the %s were cut off: %w", e.name, err)
	}
	return nil
}

func (l *listeners) closeConnsOnDrain(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if l.stopping.Load() {
			w = lastResponse{w}
		}
		h.ServeHTTP(w, r)
	})
}

// lastResponse closes the connection after the response. It sets the header last because the gateway replaces all
// headers with those of the upstream.
type lastResponse struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (l lastResponse) WriteHeader(status int) {
	if status >= http.StatusOK { // not for informational responses and upgrades
		l.Header().Set("Connection", "close")
	}
	l.ResponseWriter.WriteHeader(status)
}

// Unwrap supports http.ResponseController.
func (l lastResponse) Unwrap() http.ResponseWriter { return l.ResponseWriter }

// newConns tracks accepted connections that have not sent a request yet. http.Server.Shutdown closes such a
// connection even if its request has just arrived.
type newConns struct {
	mu    sync.Mutex
	conns map[net.Conn]bool
}

// track is a http.Server.ConnState function.
func (n *newConns) track(conn net.Conn, state http.ConnState) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conns == nil {
		n.conns = map[net.Conn]bool{}
	}
	if state == http.StateNew {
		n.conns[conn] = true
	} else {
		delete(n.conns, conn)
	}
}

func (n *newConns) len() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.conns)
}

// wait gives new connections one second to send their request. The ports must be closed.
func (n *newConns) wait() {
	const readTime = 20 * time.Millisecond // longer than http.Server takes from the first byte to the handler
	for end := time.Now().Add(time.Second); n.len() > 0 && time.Now().Before(end); {
		time.Sleep(readTime / 4)
	}
	time.Sleep(readTime)
}
