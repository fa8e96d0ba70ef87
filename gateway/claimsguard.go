package gateway

import (
	"net/http"
	"regexp"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
	"github.com/onced/onced/internal/routelist"
)

// This file has the parts of the claims that only routes with guards need (spec §3.11).

// purposeOf returns why the gateway claims a route that it runs with. The caller has the turn.
func (c *claims) purposeOf(r claimedRoute) routelist.ClaimPurpose {
	if !c.admitted[r.digest] {
		return routelist.ClaimStart
	}
	return routelist.ClaimUse
}

// admit notes that the cluster has allowed the claims. The caller has the turn.
func (c *claims) admit(all ...routelist.RouteClaim) {
	if c.admitted == nil {
		c.admitted = map[string]bool{}
	}
	for _, claim := range all {
		c.admitted[claim.Digest()] = true
	}
}

// untilJudged returns r with a digest that no route has, until the cluster has judged the routes. The state machine grants the
// reserves of settings without a guard while other gateways still use them, and cannot see that this one has only just
// started. Replays still work, even without a majority.
func (c *claims) untilJudged(r onced.ReserveRequest) onced.ReserveRequest {
	if r.RouteDigest != "" && !c.judged.Load() {
		r.RouteDigest = "unclaimed"
	}
	return r
}

// keepsGuardsElsewhere reports whether another route of cfg than r succeeds the guarded route s.
func (cfg *activeConfig) keepsGuardsElsewhere(r claimedRoute, s *routelist.Route) bool {
	return s.IsGuarded() && r.Name != s.Name && slices.ContainsFunc(cfg.claimed, func(o claimedRoute) bool {
		return o.digest != r.digest && (o.Name == s.Name || !o.DropsGuard(s) || !r.policy.Overlaps(s.Match) && o.paysLike(s))
	})
}

// movesGuard reports whether r, which is new, may be the guarded route s at another path. That changes the default name of
// its guard.
func (cfg *activeConfig) movesGuard(r claimedRoute, s *routelist.Route) bool {
	if r.paysLike(s) && len(r.Changes(s)) > 0 { // The orders do not depend on the path. With equal settings, r inherits the keys.
		return false
	}
	return r.IsGuarded() && s.IsGuarded() && !slices.ContainsFunc(cfg.claimed, func(o claimedRoute) bool { return o.policy.Overlaps(s.Match) })
}

var pathSegment = regexp.MustCompile(`path segment \d+`)

// paysLike reports whether s has pays, and r has all its guards, wherever their values are in the path.
func (r claimedRoute) paysLike(s *routelist.Route) bool {
	return s.Setting(routelist.SettingPays) != "" && !slices.ContainsFunc(s.Settings, func(old routelist.RouteSetting) bool {
		return routelist.IsGuardSetting(old.Name) && pathSegment.ReplaceAllString(old.Value, "") != pathSegment.ReplaceAllString(r.Setting(old.Name), "")
	})
}

// refusedRoutes are the routes for which the cluster has refused a reload.
type refusedRoutes struct {
	settings *routes.Settings
	matches  []string
}

// wouldGuard reports whether one of the routes has a guard for a request. If that route has moved, the old settings do not
// protect the request at all, so it must not pass. refused can be nil.
func (refused *refusedRoutes) wouldGuard(r *http.Request) bool {
	if refused == nil {
		return false
	}
	m, _ := refused.settings.Match(r) // An ambiguous request still has the route of its plain reading.
	return m.Policy.IsGuarded() && m.Policy.Enforces() && slices.Contains(refused.matches, m.Policy.Match)
}

// losesGuardTo reports whether r takes over the requests of a guarded route of old that cfg lacks.
func (cfg *activeConfig) losesGuardTo(r claimedRoute, old *activeConfig) bool {
	return slices.ContainsFunc(old.claimed, func(was claimedRoute) bool {
		return r.DropsGuard(&was.Route) && !cfg.used[was.digest] && r.policy.Overlaps(was.Match) && !cfg.keepsGuardsElsewhere(r, &was.Route)
	})
}
