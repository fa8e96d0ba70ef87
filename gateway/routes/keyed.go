package routes

import (
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
)

// This file finds the route of a write that has a key header, but matches no route as it is written (spec §4.2).

// formatSuffixes are the ends of a path with which frameworks run the same handler. Any other suffix can name another
// operation, as tRPC's order.cancel does.
var formatSuffixes = []string{".json", ".xml"}

// find returns the route for a method and a path, or nil, and the path as that route reads it.
func (s *Settings) find(method string, path []string, keyed bool) (*Policy, []string) {
	p := first(s.Policies, method, path)
	if p != nil || !keyed || NeverProtected(method) {
		return p, path
	}
	if bare := withoutFormat(path); bare != nil {
		if p = first(s.Policies, method, bare); p != nil {
			return p, bare
		}
		if first(s.implied, method, path) == nil {
			if p = first(s.implied, method, bare); p != nil {
				return p, bare
			}
		}
	}
	return first(s.implied, method, path), path
}

// withoutFormat returns a path without its format suffix, or nil if it has none.
func withoutFormat(path []string) []string {
	if len(path) == 0 {
		return nil
	}
	last := path[len(path)-1]
	dot := strings.LastIndexByte(last, '.')
	if dot < 1 || !slices.Contains(formatSuffixes, strings.ToLower(last[dot:])) {
		return nil
	}
	return append(slices.Clone(path[:len(path)-1]), last[:dot])
}

// checkJoined returns a problem if the request joins several calls, as in /trpc/create,track, and a route protects one of them.
func (s *Settings) checkJoined(m *Match) error {
	last := len(m.Segments) - 1
	if last < 0 || NeverProtected(m.method) || !strings.Contains(m.Segments[last], ",") {
		return nil
	}
	path := slices.Clone(m.Segments)
	for call := range strings.SplitSeq(m.Segments[last], ",") {
		path[last] = call
		if p := first(s.Policies, m.method, path); m.isBlockedBy(p) {
			m.Ambiguous = p
			return onced.Problemf(onced.CodeInvalidRequest,
				"the path joins several calls, and the route %q protects one of them: send that call in a request of its own", p.Match)
		}
	}
	return nil
}

// imply sets the policy for PUT and DELETE of each route without a method. All routes must be compiled.
func (s *Settings) imply() {
	for _, p := range s.Policies {
		if p.pattern.anyWrite {
			p.Implied = p.forPutAndDelete()
			s.implied = append(s.implied, p.Implied)
		}
	}
	for _, p := range s.Policies {
		for _, later := range p.exceptions {
			if p.Implied != nil && later.Implied != nil {
				p.Implied.exceptions = append(p.Implied.exceptions, later.Implied)
			}
		}
	}
}

// forPutAndDelete returns a copy of the policy without the options that describe the POST: its order, guards, labels, lookup,
// and the form of its key.
func (p *Policy) forPutAndDelete() *Policy {
	implied := *p
	implied.isImplied = true
	implied.pattern.methods = []string{http.MethodPut, http.MethodDelete}
	implied.exceptions = nil
	implied.subjectRules, implied.ChecksOrder = subjectRules{}, false
	implied.probe, implied.Service, implied.services = "", "", nil
	if p.Protected() {
		implied.key = keyRequired
	}
	headers := slices.DeleteFunc(slices.Clone(p.keySources), func(s keySource) bool { return s.scope != "" })
	standard := keySource{parts: []keyPart{{Part: fingerprint.Part{Kind: fingerprint.InHeader, Name: onced.KeyHeader}}}}
	implied.keyRules = keyRules{keySources: append(headers, standard)}
	implied.prepareForOutages(&p.HasBreaker)
	return &implied
}
