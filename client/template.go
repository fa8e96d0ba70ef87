package client

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// This file finds the route of a request for labels and guards.

var redirectHandler = reflect.TypeOf(http.RedirectHandler("/", http.StatusFound))

// wildcardName is left out of a template. Otherwise, renaming a wildcard would make its guard forget all orders.
var wildcardName = regexp.MustCompile(`/\{[\pL_][\pL\d_]*`)

// matchers has a ServeMux for each pattern that a request has matched. The original one sets path values only when it
// runs the handler.
var matchers sync.Map

// routed returns a copy of r with the pattern and the path values that next will give it. It returns nil if next is a
// ServeMux that responds by itself, because its redirect or its 404 must not count as an operation on the order.
func routed(r *http.Request, next http.Handler) *http.Request {
	r = r.WithContext(r.Context())
	for {
		mux, ok := next.(*http.ServeMux)
		if !ok {
			return r
		}
		var pattern string
		if next, pattern = mux.Handler(r); pattern == "" || reflect.TypeOf(next) == redirectHandler {
			return nil
		}
		matcherOf(pattern).ServeHTTP(&recorder{header: http.Header{}}, r)
	}
}

func matcherOf(pattern string) *http.ServeMux {
	if mux, ok := matchers.Load(pattern); ok {
		return mux.(*http.ServeMux)
	}
	mux := http.NewServeMux()
	mux.HandleFunc(pattern, func(http.ResponseWriter, *http.Request) {})
	matchers.Store(pattern, mux)
	return mux
}

// unescaped returns the labels without percent escapes in those that are segments of the path. Some routers, such as chi,
// leave unusual escapes in path values, so that %37 would be another order than 7.
func unescaped(labels Labels, r *http.Request) Labels {
	if r.URL.RawPath == "" {
		return labels
	}
	labels = maps.Clone(labels)
	for name, value := range labels {
		if text, ok := value.(string); ok {
			labels[name] = unescapedSegment(text, r)
		}
	}
	return labels
}

// unescapedSegment is like unescaped for one value.
func unescapedSegment(text string, r *http.Request) string {
	if plain, err := url.PathUnescape(text); err == nil && slices.Contains(strings.Split(r.URL.RawPath, "/"), text) {
		return plain
	}
	return text
}

// templateOf returns the method and the pattern of a routed request, such as "POST /orders/{}/pay". It returns "" if
// the pattern matches a subtree, which can have other routes.
func templateOf(r *http.Request) string {
	parts := strings.Fields(r.Pattern)
	if len(parts) == 0 {
		return ""
	}
	path := parts[len(parts)-1]
	if strings.HasSuffix(path, "/") || strings.HasSuffix(path, "...}") || strings.Contains(path, "*") {
		return ""
	}
	path = wildcardName.ReplaceAllString(strings.TrimSuffix(path, "/{$}"), "/{")
	return strings.ToUpper(r.Method) + " " + cmp.Or(path, "/")
}

// withExactPattern returns a routed request with {$} after the final slash of its pattern, unless its path continues below
// that slash. A ServeMux reads such a pattern as a subtree, but the root of the subtree is a single route.
func withExactPattern(r *http.Request) *http.Request {
	if strings.HasSuffix(r.Pattern, "/") && len(segmentsOf(mountedPath(r))) < strings.Count(r.Pattern, "/") {
		r = r.WithContext(r.Context())
		r.Pattern += "{$}"
	}
	return r
}
