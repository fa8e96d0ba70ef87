package client

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/onced/onced/internal/reports"
)

// This file finds the guards in Options.Routes whose pattern matches no route of the service. Routers cannot be listed
// through http.Handler, so there are two kinds of evidence: no ServeMux has a route for an example of the pattern, or a
// request succeeds at a path that nearly matches. A route or a success that matches the pattern outweighs both.

// guardPattern is what is known about a pattern that has a guard.
type guardPattern struct {
	text, method string
	segments     []string
	hasOnlyIDs   bool // No wildcard can stand for a fixed part of a route, as {version} does.

	confirmed atomic.Bool // It matches a route.

	mu     sync.Mutex
	muxes  map[*http.ServeMux]bool // the handlers that the middleware wraps
	hidden bool                    // One of these handlers can have routes that no ServeMux shows.
	warned bool
}

// watchPatterns sets m.patterns. All middleware with the same Client shares them, because one with the same Routes can
// wrap another part of the service.
func (m *middleware) watchPatterns() {
	all := new(sync.Map)
	if c, ok := m.keeper.(*Client); ok {
		all = &c.patterns
	}
	for text, route := range m.routes.routes {
		if !route.isGuarded() {
			continue
		}
		parts := strings.Fields(text)
		p := &guardPattern{text: text, method: parts[0], segments: segmentsOf(parts[1]), muxes: map[*http.ServeMux]bool{}}
		p.hasOnlyIDs = templateOf(&http.Request{Pattern: text}) != "" && !slices.ContainsFunc(p.segments, func(segment string) bool {
			name := strings.Trim(segment, "{}")
			return isWildcard(segment) && !strings.HasSuffix(strings.ToLower(name), "id") &&
				!slices.Contains([]string{"order", route.OncePer.Label, route.OneAtATime.Label}, name)
		})
		shared, _ := all.LoadOrStore(text, p)
		m.patterns = append(m.patterns, shared.(*guardPattern))
	}
}

// noteHandler notes a handler that the middleware wraps.
func (m *middleware) noteHandler(next http.Handler) {
	mux, isMux := next.(*http.ServeMux)
	for _, p := range m.patterns {
		p.mu.Lock()
		if p.hidden = p.hidden || !isMux; isMux && !p.confirmed.Load() {
			p.muxes[mux] = true
		}
		p.mu.Unlock()
	}
}

// findRoutes looks for the route of each pattern in the service's ServeMuxes. r is the first request for next with a
// protected method. An earlier health check can have a host for which there are no routes.
func (m *middleware) findRoutes(r *http.Request, next http.Handler) {
	for _, p := range m.patterns {
		if p.confirmed.Load() {
			continue
		}
		if p.hasRouteIn(next, r) || p.hasRouteIn(handlerOfServer(r), r) {
			m.confirm(p)
		} else if p.hasOnlyIDs && !strings.HasSuffix(r.Pattern, "/*") && p.isMissing(r) { // See belowPattern.
			m.warnOfPattern(p, "client: a guard is off, because its pattern in Options.Routes matches no route; correct the pattern")
		}
	}
}

// comparePatterns compares the patterns with a request that the handler has responded to. Only a success shows that the
// request has a route.
func (o *operation) comparePatterns(status int) {
	if status/100 != 2 && status != http.StatusSeeOther {
		return
	}
	for _, p := range o.patterns {
		switch {
		case p.confirmed.Load():
		case p.text == o.listed:
			o.confirm(p)
		case o.listed == "" && p.method == o.r.Method && (p.isNear(mountedPath(o.r)) || p.isNear(o.r.URL.EscapedPath())):
			name, _ := new(reports.RequestNames).Name(o.r.Method, mountedPath(o.r))
			o.warnOfPattern(p, "client: a guard seems to be off, because a request has nearly matched its pattern in Options.Routes; "+
				"correct the pattern, or list the request's own route there", "request", name)
		}
	}
}

func (m *middleware) confirm(p *guardPattern) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.confirmed.Store(true)
	m.tally.withdraw(p.warning())
}

func (m *middleware) warnOfPattern(p *guardPattern, message string, attributes ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.warned && !p.confirmed.Load() {
		p.warned = true
		m.tally.warn(p.warning())
		orDefaultLog(m.Logger).Warn(message, append([]any{"pattern", p.text}, attributes...)...)
	}
}

func (p *guardPattern) warning() reports.Warning {
	return reports.Warning{Kind: "pattern", Subject: reports.ShortenName(p.text)}
}

// hasRouteIn reports whether h is a ServeMux that has a route, and not only a subtree, for an example of the pattern. r shows
// the host, and the prefix at which h is mounted.
func (p *guardPattern) hasRouteIn(h http.Handler, r *http.Request) bool {
	prefix := strings.TrimSuffix(mountedPath(r), r.URL.EscapedPath())
	for _, path := range []string{exampleOf(p.segments), strings.TrimPrefix(exampleOf(p.segments), prefix)} {
		if found := p.probe(h, r.Host, path); found != nil && templateOf(found) != "" {
			return true
		}
	}
	return false
}

// isMissing reports whether every handler is a ServeMux that has nothing for the pattern, at whatever prefix it is mounted.
func (p *guardPattern) isMissing(r *http.Request) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hidden {
		return false
	}
	for mux := range p.muxes {
		for i := range len(p.segments) + 1 {
			if p.probe(mux, r.Host, exampleOf(p.segments[i:])) != nil {
				return false
			}
		}
	}
	return true
}

// probe is like routed for a request with a path, in the spellings that routeTable.match accepts. It runs no handler.
func (p *guardPattern) probe(h http.Handler, host, path string) *http.Request {
	for _, spelling := range []string{path, path + "/", path + ".json"} {
		plain, _ := url.PathUnescape(spelling)
		if found := routed(&http.Request{Method: p.method, Host: host, URL: &url.URL{Path: plain}}, h); found != nil {
			return found
		}
	}
	return nil
}

// isNear reports whether a path would match the pattern but for a prefix, or for a typo in one segment.
func (p *guardPattern) isNear(path string) bool {
	want, got := p.segments, segmentsOf(path)
	hasWord := false // A common end that is only an ID says nothing.
	for len(want) > 0 && len(got) > 0 && matchesSegment(want[len(want)-1], got[len(got)-1]) {
		hasWord = hasWord || !isWildcard(want[len(want)-1])
		want, got = want[:len(want)-1], got[:len(got)-1]
	}
	if len(want) == len(got) {
		last := len(want) - 1
		return last >= 0 && isTypo(want[last], got[last]) && slices.EqualFunc(want[:last], got[:last], matchesSegment)
	}
	for len(want) > 0 && len(got) > 0 && want[0] == got[0] { // A prefix such as /api can grow to /api/v2.
		want, got = want[1:], got[1:]
	}
	isID := func(segment string) bool { return !reports.IsWord(segment) }
	return hasWord && min(len(want), len(got)) == 0 && !slices.ContainsFunc(slices.Concat(want, got), isID)
}

// isTypo reports whether two words differ only in case and separators, by one more letter, or by two swapped letters. A
// replaced letter does not count, because it often makes another word, as in "charge" and "change".
func isTypo(a, b string) bool {
	a, b = separators.Replace(strings.ToLower(a)), separators.Replace(strings.ToLower(b))
	if len(a) > len(b) {
		a, b = b, a
	}
	if len(b) < 3 || strings.ContainsAny(a+b, "0123456789") {
		return false
	}
	for a != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	return b == "" || a == b[1:] || len(a) > 1 && a == b[1:2]+b[:1]+b[2:]
}

var separators = strings.NewReplacer("-", "", "_", "")

// handlerOfServer returns the outermost handler of a request, or nil.
func handlerOfServer(r *http.Request) http.Handler {
	server, ok := r.Context().Value(http.ServerContextKey).(*http.Server)
	switch {
	case !ok:
		return nil
	case server.Handler == nil:
		return http.DefaultServeMux
	}
	return server.Handler
}

func segmentsOf(path string) []string {
	return strings.FieldsFunc(strings.TrimSuffix(path, "{$}"), func(c rune) bool { return c == '/' })
}

func isWildcard(segment string) bool { return strings.HasPrefix(segment, "{") }

func matchesSegment(want, got string) bool { return want == got || isWildcard(want) }

// exampleOf returns a path that matches the segments of a pattern.
func exampleOf(segments []string) string {
	parts := slices.Clone(segments)
	for i, segment := range parts {
		if isWildcard(segment) {
			parts[i] = "1"
		}
	}
	return "/" + strings.Join(parts, "/")
}
