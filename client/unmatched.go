package client

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/onced/onced"
)

// This file counts the requests that have a key, but pass Middleware because their method is not protected by default.

// claimKey is the key of an *atomic.Bool, which an outer middleware reads after the handler has returned.
type claimKey struct{}

// claim tells an outer middleware that a request is protected, or passes on purpose.
func claim(ctx context.Context) {
	if claimed, ok := ctx.Value(claimKey{}).(*atomic.Bool); ok {
		claimed.Store(true)
	}
}

// passAndCount runs the handler for a method that is not in Methods. It counts the request if its client expects
// protection, and gets none.
func (m *middleware) passAndCount(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if m.choseMethods {
		claim(r.Context())
	}
	if m.choseMethods || isSafe(r.Method) || r.Header.Get(onced.KeyHeader) == "" || isTakenCareOf(r) || routed(r, next) == nil {
		next.ServeHTTP(w, r)
		return
	}
	method, path, claimed := strings.ToUpper(r.Method), strings.Clone(mountedPath(r)), new(atomic.Bool)
	inner := r.WithContext(context.WithValue(r.Context(), claimKey{}, claimed))
	defer func() {
		r.Pattern, r.MultipartForm = inner.Pattern, inner.MultipartForm // for tracing, and so that net/http deletes uploaded files
		if claimed.Load() {
			return
		}
		if name, first := m.tally.addUnmatched(method, path); first {
			orDefaultLog(m.Logger).Warn("client: a request has an Idempotency-Key, but its method is not protected, so its retries run again; "+
				"set Options.Methods, without this method if that is intended", "request", name)
		}
	}()
	next.ServeHTTP(w, inner)
}

// isTakenCareOf reports whether a gateway or an outer middleware protects a request, or counts it.
func isTakenCareOf(r *http.Request) bool {
	ctx := r.Context()
	return r.Header.Get("Onced-Token") != "" || ctx.Value(operationKey{}) != nil || ctx.Value(observationKey{}) != nil || ctx.Value(claimKey{}) != nil
}
