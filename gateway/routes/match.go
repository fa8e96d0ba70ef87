package routes

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/contract"
	"github.com/onced/onced/internal/fingerprint"
	"github.com/onced/onced/internal/protect"
)

// Match is the result of finding the route for a request.
type Match struct {
	Policy   *Policy  // nil if no route matches
	Segments []string // of the path as the route reads it, decoded
	// Ambiguous is a route that would refuse the request as ambiguous, if it did not only observe. It is usually nil.
	Ambiguous *Policy

	method       string // in upper case
	path, query  string // as sent
	alternatives alternatives
	strict       bool // see Settings.match
	keyed        bool // the request has a key header, and no route matches it as it is written
}

// Match returns the first route that matches the method and path of a request.
//
// An upstream might interpret the request differently, because it parses the path in its own way or
// uses another method or URL that a header names. The operation could then run unprotected or with
// another route's options. If a different route protects such an interpretation, Match returns an
// invalid_request problem. A route that only observes never causes a problem.
//
// Match does not use gorilla/mux, which takes five times as long to match a path. An ambiguous path
// can have dozens of readings, and each one must be compared with all routes.
func (s *Settings) Match(r *http.Request) (Match, error) {
	m, err := s.match(r, true)
	if err == nil {
		return m, nil
	}
	i := slices.IndexFunc(s.Policies, func(p *Policy) bool { return p.Observes })
	if i < 0 {
		return m, err
	}
	ambiguous := cmp.Or(m.Ambiguous, s.Policies[i])
	if m.Policy != nil && m.Policy.Observes {
		ambiguous = m.Policy
	}
	m, err = s.match(r, false)
	m.Ambiguous = ambiguous
	return m, err
}

// match is Match. If strict is set, routes that only observe count as protecting. After an error, Match.Ambiguous is the
// route that caused it, if there is one.
func (s *Settings) match(r *http.Request, strict bool) (Match, error) {
	path := r.URL.EscapedPath()
	m := Match{method: strings.ToUpper(r.Method), path: path, query: r.URL.RawQuery, Segments: Segments(path), strict: strict}
	m.Policy = first(s.Policies, m.method, m.Segments)
	m.keyed = m.Policy == nil && s.HasKey(r.Header)
	if m.keyed {
		p, segments := s.find(m.method, m.Segments, true)
		if p != nil && p.isImplied && p.sourceFor(r.Header) == nil { // The header is that of another route.
			m.keyed = false
		} else {
			m.Policy, m.Segments = p, segments
		}
	}
	other, ok := alternativesOf(r)
	m.alternatives = other
	parameters := otherMethods(r, parameterMethods(r.URL.RawQuery, other.targets))
	if !ok || len(parameters) > maxAlternatives {
		if !strict && !slices.ContainsFunc(s.Policies, m.isBlockedBy) {
			return m, nil
		}
		return m, onced.Problemf(onced.CodeInvalidRequest, "the request names more than %d other methods or URLs in headers or parameters", maxAlternatives)
	}
	methods := slices.Concat([]string{m.method}, other.methods, parameters)
	slices.Sort(methods)
	methods = slices.DeleteFunc(slices.Compact(methods), func(method string) bool { return !s.hasMethod(&m, method) })
	left := maxEffort
	err := s.checkPath(r, &m, methods, path, &left)
	for _, target := range other.targets {
		if err == nil {
			path, _, _ = strings.Cut(target, "?")
			err = s.checkPath(r, &m, methods, path, &left)
		}
	}
	if err == nil && m.keyed && m.Policy == nil {
		err = s.checkJoined(&m)
	}
	return m, err
}

// checkPath returns a problem if an upstream might read path as one of the gateway's own paths, or
// as a path that a route other than m's protects for any of the methods. It also returns a problem
// if the check would exceed the remaining effort.
func (s *Settings) checkPath(r *http.Request, m *Match, methods []string, path string, left *effort) error {
	if len(methods) == 0 && !mentionsReserved(path) {
		return nil
	}
	for segments := range readings(path, left) {
		if IsReserved(segments) {
			return onced.Problemf(onced.CodeInvalidRequest, "the upstream could read the path as one below /%s/, which belongs to the gateway; %s",
				reservedSegment, ambiguityOf(r, m.method, path, segments))
		}
		for _, method := range methods {
			if p, _ := s.find(method, segments, m.keyed); p != m.Policy && m.isBlockedBy(p) {
				m.Ambiguous = p
				return onced.Problemf(onced.CodeInvalidRequest,
					"the upstream could interpret this %s request as %.20q /%s, which the route %q protects; %s",
					m.method, method, strings.Join(segments, "/"), p.Match, ambiguityOf(r, method, path, segments))
			}
		}
	}
	if *left < 0 {
		return onced.Problemf(onced.CodeInvalidRequest, "an upstream could read the path in too many ways to check; %s", ambiguityOf(r, m.method, path, nil))
	}
	return nil
}

// isBlockedBy reports whether the request must be refused if it can also belong to the route p, which can be nil.
func (m *Match) isBlockedBy(p *Policy) bool {
	return p.Protected() && (m.strict || !p.Observes || p.ChecksOrder)
}

// hasMethod reports whether a route for the method can block the request.
func (s *Settings) hasMethod(m *Match, method string) bool {
	blocks := func(p *Policy) bool { return slices.Contains(p.pattern.methods, method) && m.isBlockedBy(p) }
	return slices.ContainsFunc(s.Policies, blocks) || (m.keyed && slices.ContainsFunc(s.implied, blocks))
}

// first returns the first of the routes that matches, or nil.
func first(policies []*Policy, method string, path []string) *Policy {
	matches := func(p *Policy) bool { return slices.Contains(p.pattern.methods, method) && p.pattern.match(path) }
	for _, p := range policies {
		if matches(p) && !slices.ContainsFunc(p.exceptions, matches) {
			return p
		}
	}
	return nil
}

// yieldTo leaves the requests of a later route to it, although p matches all of them, and reports whether it has done so.
// Earlier releases read :name as literal text and {name...} as one segment. They accepted such a pair of routes, and the
// later one wrote the records.
func (p *Policy) yieldTo(later *Policy) bool {
	disables := later.pattern.covers(&p.pattern) && !later.Enforces()
	if !p.pattern.widened() || later.pattern.foreign || disables {
		return false
	}
	p.exceptions = append(p.exceptions, later)
	return true
}

// widened reports whether earlier releases matched fewer requests with the pattern.
func (p *pattern) widened() bool { return p.foreign || p.restName != "" }

// hidesKeysOf reports whether an upgrade would move requests from a later route to p, which does not find their keys. The
// cluster cannot notice that, because earlier releases did not claim their routes.
func (p *Policy) hidesKeysOf(later *Policy) bool {
	return p.pattern.widened() && !later.pattern.foreign && later.Enforces() && p.pattern.overlaps(&later.pattern) &&
		!slices.Contains(p.exceptions, later) && (!p.Protected() || !slices.Equal(p.identity, later.identity))
}

// ReplacedBy returns the later route that has all requests of p, or nil.
func (p *Policy) ReplacedBy() *Policy {
	if i := slices.IndexFunc(p.exceptions, func(later *Policy) bool { return later.pattern.covers(&p.pattern) }); i >= 0 {
		return p.exceptions[i]
	}
	return nil
}

// Enforces reports whether the route protects requests, and does not only observe them. p can be nil.
func (p *Policy) Enforces() bool { return p.Protected() && !p.Observes }

// ObservingRoutes returns the match of each route that only observes.
func (s *Settings) ObservingRoutes() (routes []string) {
	for _, p := range s.Policies {
		if p.Observes {
			routes = append(routes, p.Match)
		}
	}
	return routes
}

// OnlyObserves reports whether a route observes, and none protects.
func (s *Settings) OnlyObserves() bool {
	return !slices.ContainsFunc(s.Policies, (*Policy).Enforces) && len(s.ObservingRoutes()) > 0
}

// MatchRetry is Match for a request that stands for one with a key.
func (s *Settings) MatchRetry(r *http.Request) (Match, error) {
	keyed := *r
	keyed.Header = http.Header{onced.KeyHeader: {"key"}}
	maps.Copy(keyed.Header, r.Header)
	return s.Match(&keyed)
}

// Contract returns the contract for responses to the request.
func (m Match) Contract() *contract.Contract {
	if m.Policy == nil {
		return contract.Default
	}
	return m.Policy.Contract
}

// FingerprintTarget returns the method and the path for the fingerprint of r. They include the
// alternatives that headers name, because the upstream might use those. The fingerprint always
// covers the query, including any method that it names.
func (m Match) FingerprintTarget(r *http.Request) (method, path string) {
	method, path = r.Method, normalizedPath(r.URL.EscapedPath())
	for _, other := range m.alternatives.methods {
		method += " " + other
	}
	for _, target := range m.alternatives.targets {
		path += " " + url.QueryEscape(target)
	}
	return method, path
}

// EarlierFingerprints returns the fingerprints that the first release can have computed for r, whose compared parts are
// in c. That release did not include the URLs that headers name. It applied ignore_fields only to JSON with a media type
// for JSON and valid Unicode, and compared other bodies as if the option were not set.
func (m Match) EarlierFingerprints(r *http.Request, c fingerprint.Request) []string {
	c.Path = normalizedPath(r.URL.EscapedPath())
	return []string{m.Policy.Digester.Sum(c), m.Policy.allFields.Sum(c)}
}

// StatusPolicy returns the policy for a request about the status of an operation.
//
// A record does not contain the contract of its operation. StatusPolicy uses the contract with the
// name contractName. If the name is "", it uses the contract of the route that the scope names,
// then the contract that all protected routes share, and then the default contract. The route's
// keep_headers are also unknown, so a replay includes the headers that any route keeps.
func (s *Settings) StatusPolicy(contractName, scope string) *Policy {
	p := &Policy{Match: "GET /.onced/operations/{key}", Contract: contract.Default, keepHeaders: map[string]bool{}}
	p.Authorize = s.commonAuthorize()
	var used []*contract.Contract
	for _, route := range s.Policies {
		maps.Copy(p.keepHeaders, route.keepHeaders)
		if route.Protected() && !slices.Contains(used, route.Contract) {
			used = append(used, route.Contract)
		}
	}
	if len(used) == 1 {
		p.Contract = used[0]
	}
	if method, path, ok := strings.Cut(scope, " "); ok {
		if route := first(s.Policies, method, Segments(path)); route.Protected() && route.scopeRoute {
			p.Contract = route.Contract
		}
	}
	if named, err := contract.Named(cmp.Or(contractName, p.Contract.Name)); err == nil {
		p.Contract = named
	}
	return p
}

// NeverProtected reports whether no route without pays can match the method.
func NeverProtected(method string) bool {
	return slices.Contains([]string{"GET", "HEAD", "OPTIONS", "TRACE", "CONNECT"}, method)
}

// checkMethod returns an error unless a route with this method can protect requests.
func checkMethod(method string) error {
	if NeverProtected(strings.ToUpper(method)) {
		return fmt.Errorf("%s requests are never protected by a key alone: expected a method with an effect, such as POST; "+
			"a route with pays can also name GET, which covers HEAD", method)
	}
	if strings.Trim(strings.TrimSuffix(strings.ToUpper(method), "-CONTROL"), "ABCDEFGHIJKLMNOPQRSTUVWXYZ") != "" {
		return fmt.Errorf("invalid method %q: expected upper-case letters, such as POST, and one entry for each method", method)
	}
	return protect.CheckMethod(method)
}

// This part tells a client which part of its request is ambiguous.

// oddities are the parts of a path that servers read in different ways. See isOdd.
var oddities = []struct {
	name string
	isIn func(path string) bool
}{
	{`a parameter after ";"`, func(path string) bool { return strings.Contains(path, ";") }},
	{"a backslash", func(path string) bool { return strings.Contains(path, `\`) }},
	{"a double slash", func(path string) bool { return strings.Contains(path, "//") }},
	{`an escaped "?", "#", or NUL`, func(path string) bool { return strings.ContainsAny(path, "?#\x00") }},
	{`a segment "." or ".."`, hasSegment(func(s string) bool { return s == "." || s == ".." })},
	{"a space or a control character at the edge of a segment", hasSegment(func(s string) bool {
		return trimBlanks.apply(s) != s && !strings.Contains(s, "\x00")
	})},
	{"a dot at the end of a segment", hasSegment(func(s string) bool { return trimDots.apply(s) != trimBlanks.apply(s) })},
}

func hasSegment(is func(segment string) bool) func(path string) bool {
	return func(path string) bool {
		return slices.ContainsFunc(strings.FieldsFunc(path, func(c rune) bool { return strings.ContainsRune(`/\;`, c) }), is)
	}
}

// odditiesOf names what makes an escaped path ambiguous.
func odditiesOf(escaped string) (names []string) {
	forms := decodings(escaped)
	decoded := forms[len(forms)-1]
	for _, o := range oddities {
		if o.isIn(decoded) {
			names = append(names, o.name)
		}
	}
	if strings.Count(decoded, "/") != strings.Count(escaped, "/") {
		names = append(names, "an escaped slash")
	}
	if len(forms) > 2 || names == nil && strings.Contains(decoded, "%") {
		names = append(names, `an escaped "%"`)
	}
	return names
}

// ambiguityOf says why an upstream could read r with this method and these segments of path, which is either its own or one
// that a header names. segments is nil if no particular reading is meant.
func ambiguityOf(r *http.Request, method, path string, segments []string) string {
	var causes []string
	if method != strings.ToUpper(r.Method) {
		source := "a parameter of the query"
		if name := headerWhere(r, func(lines map[override][]string) bool {
			return slices.Contains(otherMethods(r, lines[methodOverride]), method)
		}); name != "" {
			source = "the header " + name
		}
		causes = append(causes, source+" names another method")
	}
	if path != r.URL.EscapedPath() {
		causes = append(causes, fmt.Sprintf("the header %s changes the path", headerWhere(r, func(lines map[override][]string) bool {
			return slices.ContainsFunc(otherTargets(r.URL, lines), func(target string) bool { return strings.HasPrefix(target+"?", path+"?") })
		})))
	}
	if names := odditiesOf(path); names != nil && !slices.Equal(segments, Segments(path)) {
		causes = append(causes, "the path has "+strings.Join(names, " and "))
	}
	if causes == nil {
		return "use another path"
	}
	return strings.Join(causes, ", and ") + ": send the request without that"
}

// headerWhere returns the first name of an override header whose lines satisfy is, or "".
func headerWhere(r *http.Request, is func(lines map[override][]string) bool) (first string) {
	for name, lines := range r.Header {
		if o := overrideOf(name); o != noOverride && (first == "" || name < first) && is(map[override][]string{o: lines}) {
			first = name
		}
	}
	return first
}
