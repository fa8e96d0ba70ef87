package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

// importRoutes remembers the settings with which another cluster's keys were written, so that spec §3.11 protects those keys here,
// too. encoded is the result of Routes.Append.
func (x executor) importRoutes(encoded []byte) (Outcome, error) {
	if len(encoded) == 0 {
		return OutcomeDone, nil
	}
	routes, err := DecodeRoutes(encoded)
	if err != nil {
		return 0, err
	}
	meta := x.Meta()
	e := editRoutes(meta)
	for _, r := range routes.List {
		if !e.importRoute(r) {
			return OutcomeTooManyRoutes, nil
		}
	}
	meta.Routes = e.result(meta.Routes)
	x.PutMeta(meta)
	return OutcomeDone, nil
}

// importRoute reports whether there was room for the route. It never overrules an operator or a refusal.
func (e *routeEditor) importRoute(r routelist.RouteState) bool {
	s := e.Find(r.ID)
	isNew := s == nil
	if isNew {
		if s = e.add(r.ID, r.Route); s == nil {
			return false
		}
		s.SeenAt = e.Now - onced.Instant(routelist.ClaimMemory.Milliseconds()) // No gateway runs it here yet.
	}
	s.LiveUntil, s.GuardedUntil = max(s.LiveUntil, r.LiveUntil), max(s.GuardedUntil, r.GuardedUntil)
	if s.Status == routelist.RouteActive || s.Status == routelist.RouteRetired || !isNew && len(e.Hides(s.Claim())) > 0 {
		return true
	}
	s.Status, s.RefusedAt, s.InUse = routelist.RouteActive, 0, false
	s.AcceptedAt, s.Gap = max(s.AcceptedAt, r.AcceptedAt), e.merge(s.Gap, r.Gap)
	s.Replaces = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Replaces, r.Replaces))))
	if e.Gap.Cause != "" {
		e.addGap(s, e.Gap.Cause, e.Gap.Since)
	}
	// Gateways that have started before the import must claim their routes again. One that has keys of its own keeps working, and
	// the status reports it.
	for i := range e.Routes {
		if o := &e.Routes[i]; o != s && e.Running(o) && o.LiveUntil <= e.Now && o.Service != "" && o.MayShareService(&s.Route) {
			o.Status, o.UnguardedAt = routelist.RouteWaiting, 0
		}
	}
	return true
}
