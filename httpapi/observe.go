package httpapi

import (
	"crypto/rand"
	"log/slog"
	"net/http"
	"runtime/debug"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/tracehook"
	"github.com/onced/onced/internal/wire"
)

// RequestIDHeader is the header with the ID of a request. Requests and responses have it.
const RequestIDHeader = "X-Request-Id"

// requestInfo is the ResponseWriter of a request. It also collects what is logged about the request.
type requestInfo struct {
	http.ResponseWriter
	cluster   Cluster // nil if the process is not a node
	requestID string
	call      string // the endpoint's name; "" for a page or an unknown path
	page      string // the page's name
	outcome   string // reserved, replayed, ok, or a problem code
	tenant    string
	id        onced.ID // only its digest is logged, because keys can be confidential
	status    int      // 0 = no response yet

	trace tracehook.Request // nil if the request is not traced
}

// infoOf returns the requestInfo that observe created.
func infoOf(w http.ResponseWriter) *requestInfo { return w.(*requestInfo) }

// WriteHeader implements http.ResponseWriter.
func (i *requestInfo) WriteHeader(status int) {
	if i.status == 0 && status >= 200 {
		i.status = status
		i.setRole()
	}
	i.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (i *requestInfo) Write(b []byte) (int, error) {
	if i.status == 0 {
		i.WriteHeader(http.StatusOK)
	}
	return i.ResponseWriter.Write(b)
}

// setRole sets the header with the node's role. This happens when the response begins, because the leader can change
// while a call waits.
func (i *requestInfo) setRole() {
	if i.cluster == nil {
		return
	}
	if role := i.cluster.Role(); role != "" {
		i.Header().Set(wire.RoleHeader, role)
	}
}

// attrs identifies the request in a log line.
func (i *requestInfo) attrs(r *http.Request) []slog.Attr {
	attrs := []slog.Attr{slog.String("request_id", i.requestID), slog.String("remote", r.RemoteAddr), slog.String("method", r.Method)}
	digest := ""
	if i.id.Key != "" {
		digest = i.id.Digest()
	}
	for _, a := range []slog.Attr{slog.String("call", i.call), slog.String("page", i.page), slog.String("tenant", i.tenant), slog.String("key_digest", digest)} {
		if a.Value.String() != "" {
			attrs = append(attrs, a)
		}
	}
	return attrs
}

// observe assigns a request ID, recovers from panics, and records metrics, traces, and logs.
func (a *api) observe(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		start := time.Now()
		i := &requestInfo{ResponseWriter: w, cluster: a.Cluster, requestID: requestID(r.Header)}
		h := w.Header()
		h[RequestIDHeader], h["X-Content-Type-Options"] = []string{i.requestID}, noSniff
		defer func() {
			if reason := recover(); reason != nil {
				a.recovered(i, r, reason)
			}
			duration := time.Since(start)
			if i.trace != nil {
				i.trace.End(tracehook.Result{Call: i.call, Outcome: i.outcome, Status: i.status})
			}
			if a.Metrics != nil && i.call != "" {
				a.Metrics.Request(tracehook.With(r.Context(), i.trace), i.call, i.outcome, duration)
			}
			if a.Logger.Enabled(r.Context(), slog.LevelDebug) {
				a.Logger.LogAttrs(r.Context(), slog.LevelDebug, "request", append(i.attrs(r),
					slog.Int("status", i.status), slog.String("outcome", i.outcome), slog.Duration("took", duration))...)
			}
		}()
		next.ServeHTTP(i, r)
	})
}

// recovered responds to a request whose handler panicked.
func (a *api) recovered(i *requestInfo, r *http.Request, reason any) {
	if reason == http.ErrAbortHandler {
		panic(reason)
	}
	a.logPanic(i, r, reason)
	if i.status != 0 {
		panic(http.ErrAbortHandler) // closes the connection, so that the client notices the incomplete response
	}
	i.outcome = string(onced.CodeUnavailable)
	wire.WriteProblem(i, i.internalError(), 0)
}

func (a *api) logPanic(i *requestInfo, r *http.Request, reason any, attrs ...slog.Attr) {
	attrs = append(attrs, slog.Any("reason", reason), slog.String("stack", string(debug.Stack())))
	a.Logger.LogAttrs(r.Context(), slog.LevelError, "panic in a request handler", append(i.attrs(r), attrs...)...)
}

// internalError returns the problem after a panic. It leaves open whether the call took effect.
func (i *requestInfo) internalError() *onced.Problem {
	p := onced.Problemf(onced.CodeUnavailable, "internal error; see this node's log for the request %s", i.requestID)
	p.RetryAfter = time.Second
	return p
}

// requestID returns the ID that the client sent, if it can be logged safely, or a new one.
func requestID(h http.Header) string {
	values := h[RequestIDHeader]
	if len(values) != 1 || values[0] == "" || len(values[0]) > 128 || strings.ContainsFunc(values[0], unsafeInID) {
		return rand.Text()
	}
	return values[0]
}

func unsafeInID(c rune) bool {
	return !(c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.ContainsRune("._:@/+=-", c))
}

// rejectUnsafe rejects requests with ambiguous paths, and writes that another website sends through its
// visitor's browser.
func (a *api) rejectUnsafe(next http.Handler) http.Handler {
	browser := http.NewCrossOriginProtection()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// If the path contains characters that must be encoded, net/url decodes it and encodes it again.
		// The key in `"a%2Freserve` would then become `"a`, followed by the call "reserve".
		if raw := r.URL.RawPath; raw != "" && raw != r.URL.EscapedPath() {
			wire.WriteProblem(w, onced.Problemf(onced.CodeKeyInvalid, "the path %.100q is not percent-encoded correctly", raw), 0)
			return
		}
		if err := browser.Check(r); err != nil {
			p := onced.Problemf(onced.CodeForbidden, "cross-origin requests from browsers are not allowed")
			a.auditLog.Refusal(r.Context(), actorOf(r, ""), "cross_origin", p)
			wire.WriteProblem(w, p, 0)
			return
		}
		next.ServeHTTP(w, r)
	})
}
