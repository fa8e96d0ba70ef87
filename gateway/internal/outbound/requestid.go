package outbound

import (
	"context"
	"crypto/rand"
	"net/http"
	"strings"
)

// RequestIDHeader is the header with the ID of a request. The gateway adds it to requests for the upstream and
// to its own responses, but not to the upstream's.
const RequestIDHeader = "X-Request-Id"

type requestIDKey struct{}

// WithRequestID returns r with its ID in the context: the client's ID if it is valid, and otherwise a new one.
// The headers of r do not change, because fingerprints and accounts can depend on them.
func WithRequestID(r *http.Request) *http.Request {
	id := rand.Text()
	if lines := r.Header[RequestIDHeader]; len(lines) == 1 && isRequestID(lines[0]) {
		id = lines[0]
	}
	return r.WithContext(context.WithValue(r.Context(), requestIDKey{}, id))
}

// RequestIDOf returns the ID that WithRequestID gave r, or "".
func RequestIDOf(r *http.Request) string {
	id, _ := r.Context().Value(requestIDKey{}).(string)
	return id
}

// Detach returns a copy of r that can outlive its handler. It has the same ID, but no body and nothing else of the context.
func Detach(r *http.Request) *http.Request {
	out := &http.Request{Method: r.Method, URL: r.URL, Host: r.Host, Header: r.Header, RemoteAddr: r.RemoteAddr, TLS: r.TLS}
	return out.WithContext(context.WithValue(context.Background(), requestIDKey{}, RequestIDOf(r)))
}

// isRequestID reports whether an ID is safe in a log and in a header.
func isRequestID(id string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._:@/+=-"
	return id != "" && len(id) <= 128 && strings.Trim(id, allowed) == ""
}
