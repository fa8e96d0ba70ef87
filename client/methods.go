package client

import (
	"context"
	"net/http"
	"strings"

	"github.com/onced/onced"
)

// This file protects a PUT or DELETE that has a key, unless Options.Methods is set.

// forKeyedMethods returns the middleware for these requests. It lacks the options that describe the POST.
func (m *middleware) forKeyedMethods() *middleware {
	o := m.Options
	o.Key, o.Lookup, o.Steps = nil, nil, false
	o.Scope = func(r *http.Request) string {
		// Some clients reuse the key of a POST, so each method has its own scope.
		own := "method:" + strings.ToUpper(r.Method)
		if m.Scope != nil {
			if scope := m.Scope(r); scope != "" {
				return scope + " " + own
			}
		}
		return own
	}
	keyed := &middleware{keeper: m.keeper, Options: o, tally: m.tally, yields: true}
	keyed.setHandle()
	return keyed
}

// isKeyedMethod reports whether a request is a PUT or DELETE with a key that no gateway or outer middleware protects.
func isKeyedMethod(r *http.Request) bool {
	method := strings.ToUpper(r.Method)
	if method != http.MethodPut && method != http.MethodDelete {
		return false
	}
	isTakenCareOf := r.Header.Get("Onced-Token") != "" || r.Context().Value(operationKey{}) != nil
	return r.Header.Get(onced.KeyHeader) != "" && !isTakenCareOf
}

// claim tells the middleware of forKeyedMethods that its handler protects the request's key by itself. That middleware
// then releases its own record, which would otherwise keep a retry from reaching the handler's lookup or steps.
func claim(ctx context.Context, key string) {
	if outer, ok := ctx.Value(operationKey{}).(*operation); ok && outer.yields && key == string(outer.id.Key) {
		outer.claimed.Store(true)
	}
}
