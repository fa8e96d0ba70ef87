package client

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/reports"
)

// Route has the labels and guards of one pattern in Options.Routes. A field that is not set is as in Options.
type Route struct {
	Labels     func(*http.Request) (Labels, error) // its request has the path values of the pattern
	OncePer    onced.Guard
	OneAtATime onced.Guard
	Pays       Pays
}

func (r Route) guards() guards { return guards{r.OncePer, r.OneAtATime} }

func (r Route) isGuarded() bool { return r.guards().exist() || r.Pays.isSet() }

func (r Route) check(o *Options) error {
	if r.Labels == nil && r.guards().exist() {
		return errors.New("a guard requires the option Labels, which returns the value of its label")
	}
	return cmp.Or(r.guards().named("the route").check(), r.Pays.check(o))
}

// routeTable finds the Route of a request. It matches the patterns itself, because other middleware can hide the router of the
// service.
type routeTable struct {
	mux    *http.ServeMux
	routes map[string]Route
	others Route
}

// routePattern excludes the placeholders of other routers, such as :order, which a ServeMux would take literally.
var routePattern = regexp.MustCompile(`^([A-Z]+) +(?:/(?:[^/:*<\s][^/\s]*)?)+$`)

// newRouteTable returns the table for options that have their defaults. Like a ServeMux, it panics if patterns conflict.
func newRouteTable(o *Options) (routeTable, error) {
	t := routeTable{http.NewServeMux(), map[string]Route{}, Route{o.Labels, o.OncePer, o.OneAtATime, o.Pays}}
	for pattern, route := range o.Routes {
		if parts := routePattern.FindStringSubmatch(pattern); parts == nil || !slices.Contains(o.Methods, parts[1]) {
			return t, fmt.Errorf(`the option Routes has %q; expected one of Options.Methods and a path, as in "POST /orders/{order}/pay"`, pattern)
		}
		if route.Labels == nil {
			route.Labels = o.Labels
		}
		route.OncePer, route.OneAtATime = cmp.Or(route.OncePer, o.OncePer), cmp.Or(route.OneAtATime, o.OneAtATime)
		if !route.Pays.isSet() {
			route.Pays = o.Pays
		}
		if err := route.check(o); err != nil {
			return t, fmt.Errorf("the route %q: %w", pattern, err)
		}
		t.routes[pattern] = route
		t.mux.Handle(pattern, http.NotFoundHandler())
	}
	return t, t.others.check(o)
}

// foundRoute is the Route of a request. It is zero if none applies.
type foundRoute struct {
	Route
	request *http.Request // a copy with the pattern and the path values
	isWhole bool          // the pattern includes any prefix of the path
	listed  string        // its key in Options.Routes, or ""
}

// find returns the Route of a request. If no listed pattern has the whole path, it can lack the prefix of a mounted router.
func (t routeTable) find(r *http.Request, next http.Handler) foundRoute {
	if len(t.routes) == 0 && t.others.Labels == nil && !t.others.Pays.isSet() {
		return foundRoute{}
	}
	inner := routed(r, next)
	if inner == nil {
		return foundRoute{}
	}
	whole, own := mountedPath(r), r.URL.EscapedPath()
	for _, escaped := range slices.Compact([]string{whole, own, belowPattern(own, r.Pattern)}) {
		if listed := t.match(inner, escaped); listed != nil {
			return foundRoute{t.routes[listed.Pattern], listed, escaped == whole, listed.Pattern}
		}
	}
	return foundRoute{t.others, inner, own == whole, ""}
}

// checkJoined returns a problem if the last segment of an unlisted path joins several calls with commas, as tRPC does,
// and needs reports true for the Route of one. That call would otherwise run without its guard.
func (t routeTable) checkJoined(r *http.Request, route foundRoute, needs func(Route) bool) error {
	parent, last := path.Split(strings.TrimRight(r.URL.Path, "/"))
	if route.request == nil || route.listed != "" || !strings.Contains(last, ",") {
		return nil
	}
	prefix := strings.TrimSuffix(mountedPath(r), r.URL.EscapedPath())
	for call := range strings.SplitSeq(last, ",") {
		single := r.WithContext(r.Context())
		single.URL = &url.URL{Path: parent + call}
		single.RequestURI = prefix + single.URL.EscapedPath()
		if found := t.find(single, nil); found.listed != "" && needs(found.Route) {
			return onced.Problemf(onced.CodeInvalidRequest, "the request is ambiguous, because it joins several calls; send each one alone")
		}
	}
	return nil
}

// belowPattern returns the rest of a path after the pattern of a subtree, such as /api/*. chi mounts routers in this way.
func belowPattern(escaped, pattern string) string {
	if !strings.HasSuffix(pattern, "/*") {
		return escaped
	}
	parts := strings.SplitN(escaped, "/", strings.Count(pattern, "/")+1)
	return "/" + parts[len(parts)-1]
}

// match is like routed for the listed patterns and another path. It also reads that as other routers do, which decode it
// first, or ignore additional slashes or a suffix such as .json.
func (t routeTable) match(r *http.Request, escaped string) *http.Request {
	if len(t.routes) == 0 {
		return nil
	}
	reading := r.WithContext(r.Context())
	reading.Method = strings.ToUpper(r.Method)
	for _, text := range slices.Compact([]string{escaped, slashes.Replace(escaped)}) {
		clean := path.Clean("/" + text)
		bare := strings.TrimSuffix(clean, path.Ext(clean))
		for _, spelling := range slices.Compact([]string{text, clean, bare, clean + "/", bare + "/"}) {
			plain, _ := url.PathUnescape(spelling) // The server has already decoded it once.
			reading.URL = &url.URL{Path: plain, RawPath: spelling}
			if listed := routed(reading, t.mux); listed != nil {
				listed.URL = r.URL
				return listed
			}
		}
	}
	return nil
}

var slashes = strings.NewReplacer("%2F", "/", "%2f", "/")

// This part finds the route of a request for labels and guards.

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

// This part finds the guards in Options.Routes whose pattern matches no route of the service. Routers cannot be listed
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
