package server

import (
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/wire"
)

const (
	// checkMemory is how long a load balancer counts as present after a check.
	checkMemory = time.Minute
	// minCheckInterval is the shortest steady interval that identifies a load balancer. Scripts poll faster.
	minCheckInterval = 900 * time.Millisecond
	maxCheckers      = 1024
)

// healthChecks finds out whether a load balancer relies on /healthz and /readyz. A load balancer keeps checking after a
// check has passed, unlike a script that waits for the start. A wrong guess in favor of one only delays the shutdown.
type healthChecks struct {
	mu       sync.Mutex
	checkers map[checker]passed
	balancer time.Time // the last check of a load balancer
}

type checker struct{ host, path string }

// passed is the last check of a checker, and the time since the one before it.
type passed struct {
	at       time.Time
	interval time.Duration
}

// record notes a check that has passed.
func (h *healthChecks) record(r *http.Request, now time.Time) {
	agent := r.UserAgent()
	fromGo := strings.HasPrefix(agent, "Go-http-client/")
	if fromGo && r.Header.Get("Accept-Encoding") == "" {
		return // Only remote.NewTransport turns compression off. Its users switch nodes by themselves.
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	from := checker{host, r.URL.Path}

	h.mu.Lock()
	defer h.mu.Unlock()
	last := h.checkers[from]
	if h.checkers == nil || len(h.checkers) >= maxCheckers {
		h.checkers = map[checker]passed{}
	}
	interval := now.Sub(last.at)
	h.checkers[from] = passed{now, interval}
	// HAProxy is known by its first check. Most other load balancers send a name, as curl does. Those without a name of
	// their own differ from other programs only in their steady interval.
	haproxy := agent == "" && !r.ProtoAtLeast(1, 1)
	named := agent != "" && !fromGo
	steady := interval >= minCheckInterval && (interval-last.interval).Abs() <= interval/20
	if haproxy || interval <= checkMemory && (named || steady) {
		h.balancer = now
	}
}

// watched reports whether a load balancer has checked recently.
func (h *healthChecks) watched(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return now.Sub(h.balancer) <= checkMemory
}

// watchChecks records the health checks that next passes. While the process is stopping, it also fails /healthz, which
// load balancers check if they should keep sending requests while the cluster is down.
func (l *listeners) watchChecks(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case path == "/healthz" && l.stopping.Load():
			wire.WriteProblem(w, &onced.Problem{Code: onced.CodeUnavailable, Detail: errStopping.Error(), RetryAfter: time.Second}, 0)
		case path == "/healthz", path == "/readyz":
			next.ServeHTTP(checkResponse{w, func() { l.checks.record(r, time.Now()) }}, r)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// checkResponse is the response to a health check.
type checkResponse struct {
	http.ResponseWriter
	onPass func()
}

// WriteHeader implements http.ResponseWriter.
func (c checkResponse) WriteHeader(status int) {
	if status == http.StatusOK {
		c.onPass()
	}
	c.ResponseWriter.WriteHeader(status)
}

// Unwrap supports http.ResponseController.
func (c checkResponse) Unwrap() http.ResponseWriter { return c.ResponseWriter }
