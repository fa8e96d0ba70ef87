package routes

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced/internal/fingerprint"
)

// pattern is a parsed match option.
type pattern struct {
	methods  []string
	anyWrite bool // it names no method, so it also covers a PUT or DELETE with a key
	segments []segment
	rest     bool   // it ends with *, which matches any number of segments
	restName string // the name of the rest, as in {name...}; can be ""
	foreign  bool   // it has a placeholder without braces, such as :name
}

// segment matches one path segment.
type segment struct {
	literal string // decoded
	name    string // if not "", the segment matches any nonempty segment
	integer bool   // the service reads it as a number, as with <int:name>
}

// parsePattern parses "METHOD /path/{name}/*".
func parsePattern(text string) (pattern, error) {
	p := pattern{methods: []string{"POST", "PATCH"}}
	method, path, hasMethod := strings.Cut(text, " ")
	if !hasMethod {
		path, p.anyWrite = text, true
	} else if method == http.MethodGet { // Most frameworks run the same handler for HEAD.
		p.methods = []string{method, http.MethodHead}
	} else if err := checkMethod(method); err != nil {
		return p, err
	} else {
		p.methods = []string{method}
	}
	if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, " #;") || hasQuery.MatchString(path) {
		return p, fmt.Errorf(`invalid path %q: expected one such as "POST /charge" or "/pay/{id}/*", without a query, spaces, ";", or "\"`, path)
	}
	if path == "/" {
		return p, nil
	}
	if IsReserved(Segments(path)) {
		return p, fmt.Errorf("paths below /%s/, such as %q, belong to the gateway", reservedSegment, path)
	}
	parts := strings.Split(strings.TrimSuffix(path[1:], "/"), "/")
	for i, part := range parts {
		if err := p.add(part, i == len(parts)-1); err != nil {
			return p, err
		}
	}
	return p, nil
}

// isGet reports whether the pattern matches GET and HEAD.
func (p *pattern) isGet() bool { return p.methods[0] == http.MethodGet }

// hasQuery matches a path with a query or a backslash, unless they are part of a placeholder, which has a better error.
var hasQuery = regexp.MustCompile(`/[^/:{<(\[]*[?\\]`)

// add appends a segment as written. last reports whether it ends the path.
func (p *pattern) add(part string, last bool) error {
	name, rest, ok := parsePlaceholder(part)
	switch {
	case !ok:
		literal, err := parseLiteral(part)
		p.segments = append(p.segments, segment{literal: literal})
		return err
	case name != "" && slices.Contains(p.names(), name):
		return fmt.Errorf("{%s} occurs twice", name)
	case rest && !last:
		return fmt.Errorf("invalid segment %q: {%s} matches a whole segment, and %s must be the last one", part, cmp.Or(shortName(name), "name"), part)
	case rest:
		p.rest, p.restName = true, name
	default:
		p.segments = append(p.segments, segment{name: name, integer: strings.HasPrefix(part, "<int:") || strings.HasSuffix(part, ":int}")})
	}
	p.foreign = p.foreign || part[0] != '{' && part != "*"
	return nil
}

// parseLiteral returns a decoded segment that is not a placeholder.
func parseLiteral(part string) (string, error) {
	switch part {
	case "":
		return "", errors.New("the path has an empty segment")
	case ".", "..":
		return "", fmt.Errorf("the path has the dot segment %q", part)
	}
	if err := checkLiteral(part); err != nil {
		return "", err
	}
	return url.PathUnescape(part)
}

// names returns the name of each segment, followed by that of the rest. A literal segment has the name "".
func (p *pattern) names() (names []string) {
	for _, s := range p.segments {
		names = append(names, s.name)
	}
	return append(names, p.restName)
}

// variable returns the index of {name} in names, or -1. The converter of a placeholder can be left out.
func (p *pattern) variable(name string) int {
	if name == "" {
		return -1
	}
	if i := slices.Index(p.names(), name); i >= 0 {
		return i
	}
	return slices.IndexFunc(p.names(), func(n string) bool { return n != "" && shortName(n) == shortName(name) })
}

// resolve returns a part with the name of its path variable in one spelling, or an error if the pattern has no such variable.
func (p *pattern) resolve(part fingerprint.Part) (fingerprint.Part, error) {
	if part.Kind != fingerprint.InPath {
		return part, nil
	}
	i := p.variable(part.Name)
	if i < 0 {
		expected := "a match with a variable, such as POST /orders/{id}/pay"
		if names := slices.DeleteFunc(p.names(), func(n string) bool { return n == "" }); len(names) > 0 {
			expected = "path:" + strings.Join(names, " or path:")
		}
		return part, fmt.Errorf("path:%s is not a variable of the route's match: expected %s", part.Name, expected)
	}
	if short := shortName(p.names()[i]); p.variable(short) == i {
		part.Name = short
	}
	return part, nil
}

// value returns what {name} matches in the segments of a path.
func (p *pattern) value(name string, path []string) string {
	i := p.variable(name)
	if i == len(p.segments) {
		return strings.Join(path[i:], "/")
	}
	return path[i]
}

// match reports whether the pattern matches the decoded segments of a path. It ignores case, because some upstreams do.
func (p *pattern) match(path []string) bool {
	if len(path) < len(p.segments) || len(path) > len(p.segments) && !p.rest {
		return false
	}
	for i, s := range p.segments {
		if s.name != "" && path[i] == "" || s.name == "" && !strings.EqualFold(s.literal, path[i]) {
			return false
		}
	}
	return true
}

// covers reports whether p matches every request that other matches.
func (p *pattern) covers(other *pattern) bool {
	for _, method := range other.methods {
		if !slices.Contains(p.methods, method) {
			return false
		}
	}
	if len(other.segments) < len(p.segments) || !p.rest && (other.rest || len(other.segments) > len(p.segments)) {
		return false
	}
	for i, s := range p.segments {
		o := other.segments[i]
		if s.name == "" && (o.name != "" || !strings.EqualFold(s.literal, o.literal)) {
			return false
		}
	}
	return true
}

// scope returns the scope of a path with scope: route. Literal segments are written as in the
// pattern, so that the scope does not depend on the case of the path.
func (p *pattern) scope(method string, path []string) string {
	var b strings.Builder
	b.WriteString(method + " ")
	for i, part := range path {
		if i < len(p.segments) && p.segments[i].name == "" {
			part = p.segments[i].literal
		}
		b.WriteString("/" + url.PathEscape(part))
	}
	if len(path) == 0 {
		b.WriteByte('/')
	}
	return b.String()
}
