package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

// This file lets routes add, change, and remove guards (spec §3.11). Below GuardLevel, it has no effect.

// followUnguarded lets s take over the keys of the active routes to which it only adds guards. They stay active while
// gateways use them. seenAt is the SeenAt of s before the claim, or 0 if s was not active.
func (e *routeEditor) followUnguarded(s *routelist.RouteState, c routelist.RouteClaim, seenAt onced.Instant) {
	memory := onced.Instant(routelist.ClaimMemory.Milliseconds())
	began := e.Now >= seenAt+memory
	for i := range e.Routes {
		o := &e.Routes[i]
		twin := o.Name == s.Name && (o.Service == s.Service || !o.Named())
		if o.Status != routelist.RouteActive || !twin && !slices.Contains(c.Replaces, o.ID) || !s.OnlyAddsGuards(&o.Route) {
			continue
		}
		inheritGuardedKeys(s, o)
		if s.LiveUntil = max(s.LiveUntil, o.LiveUntil); began { // Later, it would bring back a gap that an operator has ended.
			e.inherit(s, o)
		}
		if !twin { // It can be a broader route that still has other requests.
			continue
		}
		s.Replaces = e.known(s.Replaces, []string{o.ID})
		switch {
		case began || o.UnguardedAt == 0:
			o.UnguardedAt = e.Now
		case s.SeenAt != seenAt && seenAt >= o.SeenAt+memory:
			// The rollout is over, so even a gateway of an earlier release must not return to o. An outage cannot
			// look like this, because s was claimed while o was not.
			o.Status, o.UnguardedAt = routelist.RouteWaiting, 0
		}
	}
}

// inherit gives s the keys and the gap of old, which differs only in its guards.
func (e *routeEditor) inherit(s, old *routelist.RouteState) {
	s.LiveUntil, s.AcceptedAt = max(s.LiveUntil, old.LiveUntil), max(s.AcceptedAt, old.AcceptedAt)
	s.BusyUntil, s.Gap = max(s.BusyUntil, old.BusyUntil), e.merge(s.Gap, old.Gap)
	inheritGuardedKeys(s, old)
	if holderTime(&old.Route) > holderTime(&s.Route) {
		s.BusyUntil = max(s.BusyUntil, e.Now+holderTime(&old.Route))
	}
	retired := slices.DeleteFunc(slices.Clone(old.Replaces), func(d string) bool {
		o := e.Find(d)
		return o == nil || o == s || o.Status != routelist.RouteRetired
	})
	s.Replaces = e.known(s.Replaces, retired)
}

// inheritGuardedKeys lets s answer for the keys of old if it keeps one of their guards.
func inheritGuardedKeys(s, old *routelist.RouteState) {
	if s.SharesGuard(&old.Route) {
		s.GuardedUntil = max(s.GuardedUntil, old.GuardedUntil)
	}
}

// acceptGuards activates s without a gap, because every retry still finds its record. It returns false, and changes nothing,
// unless s differs from all hidden routes only in its guards.
func (e *routeEditor) acceptGuards(s *routelist.RouteState, hidden []*routelist.RouteState) bool {
	if !e.Guards || slices.ContainsFunc(hidden, func(old *routelist.RouteState) bool { return !s.ChangesOnlyGuards(&old.Route) }) {
		return false
	}
	s.Status = routelist.RouteWaiting // If it were still retired, it would take the place of the routes to which it only adds guards.
	e.activate(s, s.Claim())
	for _, old := range hidden {
		e.inherit(s, old)
		if s.DropsGuard(&old.Route) {
			s.Replaces = e.known(s.Replaces, []string{old.ID})
			old.Status, old.Gap, old.RefusedAt, old.UnguardedAt = routelist.RouteRetired, routelist.Gap{}, 0, 0
		}
	}
	return true
}

// sameRequests reports whether a request that is a retry with the settings of a is also one with those of b. Another guard
// can read another value from it, and that conflicts.
func (m Meta) sameRequests(a, b *routelist.Route) bool {
	return slices.Equal(a.Settings, b.Settings) || m.FeatureLevel() >= GuardLevel && (a.OnlyAddsGuards(b) || b.OnlyAddsGuards(a))
}
