package routes

import (
	"net/http"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/fingerprint"
)

// PolicyOf returns the protected route with the match under which a gateway has created a record, or nil. That gateway can
// belong to another service. Records whose outcome never stays unknown have no route here.
func (s *Settings) PolicyOf(rec onced.Record) *Policy {
	i := slices.IndexFunc(s.Policies, func(p *Policy) bool { return p.Protected() && p.Match == rec.Route })
	if i < 0 || rec.Service == "" {
		return nil
	}
	return s.Policies[i]
}

// ComparesHeaders reports whether headers can distinguish the route's operations, apart from their keys.
func (p *Policy) ComparesHeaders() bool { return p.comparesHeaders }

// DeleteKey removes the headers in which the route looks for a key.
func (p *Policy) DeleteKey(h http.Header) {
	for _, s := range p.keySources {
		for _, part := range s.parts {
			if part.Kind == fingerprint.InHeader && part.Name != p.account.Header {
				delete(h, part.Name)
			}
		}
	}
}
