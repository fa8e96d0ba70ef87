package gateway

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

// owns reports whether the attempt of an unknown record went to this gateway's service. A lookup in another service would
// not find it, and it would run again. If the last round of claims cannot tell yet, the result is false.
func (g *Gateway) owns(rec onced.Record) bool {
	cfg, list := g.config.Load(), g.claims.list.Load()
	switch {
	case g.Routes == nil, cfg.used[rec.RouteDigest]:
		return true
	case rec.RouteDigest == "" && cfg.PolicyForLookup(rec) != nil:
		return true
	case list == nil:
		return false
	}
	if writer := list.Find(rec.RouteDigest); writer != nil {
		renamed := !list.Running(writer) && cfg.sentFromHere(rec)
		return renamed || cfg.sameService(list, writer)
	}
	// The record has no digest, or the route is very new or forgotten. Any route with the record's match can
	// have written it, including one that is newer than the list.
	return rec.CreatedAt < list.Now && !slices.ContainsFunc(list.Routes, func(s routelist.RouteState) bool {
		return s.Match == rec.Route && !cfg.sameService(list, &s)
	})
}

// sameService reports whether a route of the list belongs to the service of cfg.
func (cfg *activeConfig) sameService(l *routelist.RouteList, route *routelist.RouteState) bool {
	return slices.ContainsFunc(cfg.claimed, func(r claimedRoute) bool {
		own := l.Find(r.digest)
		return own != nil && !routelist.ServicesDiffer(own, route)
	})
}

// sentFromHere reports whether a record is known to have the secret, the upstream, and the machine of cfg.
func (cfg *activeConfig) sentFromHere(rec onced.Record) bool {
	return cfg.ProbeHeaders == nil && cfg.PolicyForLookup(rec) != nil
}
