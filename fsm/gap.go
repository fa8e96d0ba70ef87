package fsm

import (
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// This file implements spec §3.12. The table only marks the reservations that it grants during a gap. Their holders ask
// the service.

// BypassLevel is the feature level from which an operator can start the gap of a route.
const BypassLevel = 12

const (
	sendWithin = 1_000 // milliseconds; TestTimingAgreesWithProtect compares it with protect.SendWithin
	maxLosses  = 32
)

// attemptTime returns how long an attempt can still take effect once its lease cannot be renewed. It allows for
// errors of the cluster's clock (spec §3.1).
func attemptTime(timeout, probeAfter int64) onced.Instant {
	return onced.Instant(withClockError(sendWithin + timeout + probeAfter))
}

// withClockError returns how far the cluster's clock must advance before d has certainly passed.
func withClockError(d int64) int64 { return d + d/100 + 100 }

// holderTime is like attemptTime, but for a holder that can still renew its lease. It may start as late as that ends.
func holderTime(r *routelist.Route) onced.Instant {
	return attemptTime(r.LeaseMs+r.TimeoutMs, r.ProbeAfterMs)
}

// WithGap returns the metadata for a new cluster that takes over the table. Its gap begins with its first entry, because
// the old cluster may run until then.
func (m Meta) WithGap(cause routelist.GapCause) Meta {
	e := editRoutes(m)
	e.Gap, e.GapEnded = routelist.Gap{Cause: cause}, nil
	m.Routes, m.RaisedLevel = e.result(m.Routes), max(m.RaisedLevel, RouteLevel)
	return m
}

// beginGap begins a gap of WithGap.
func (m *Meta) beginGap() {
	if m.Routes != nil && m.Routes.Gap.Cause != "" && m.Routes.Gap.Since == 0 {
		e := editRoutes(*m)
		e.openGap(e.Gap.Cause)
		m.Routes = e.result(m.Routes)
	}
}

// reportLoss opens a gap for the lost keys of a member, unless it has done so before.
func (e *routeEditor) reportLoss(member string) {
	if member != "" && !slices.Contains(e.losses, member) {
		e.losses = slices.Concat(e.losses[max(0, len(e.losses)+1-maxLosses):], []string{member})
		e.openGap(routelist.GapLostKeys)
	}
}

// openGap gives all routes a gap, including those that no gateway has claimed yet.
func (e *routeEditor) openGap(cause routelist.GapCause) {
	e.Gap, e.GapEnded = routelist.Gap{Cause: cause, Since: e.Now}, nil
	for i := range e.Routes {
		if s := &e.Routes[i]; s.Status == routelist.RouteActive {
			e.addGap(s, cause, e.Now)
		}
	}
}

// joinGap gives a route that becomes active the cluster's gap.
func (e *routeEditor) joinGap(s *routelist.RouteState) {
	if e.Gap.Cause != "" && !slices.Contains(e.GapEnded, stored.ServiceName(s.ID)) {
		e.addGap(s, e.Gap.Cause, e.Gap.Since)
	}
}

// startGap gives a route a gap, because its requests have bypassed the cluster. It returns false unless the route is active.
func (e *routeEditor) startGap(digest string) bool {
	s := e.Find(digest)
	if s == nil || s.Status != routelist.RouteActive {
		return false
	}
	e.addGap(s, routelist.GapBypass, e.Now)
	s.LiveUntil = max(s.LiveUntil, s.Gap.Until) // Otherwise, other settings could replace the route, and drop its gap.
	return true
}

// addGap gives a route a gap for one retention period after the last attempt from before it can have ended.
func (e *routeEditor) addGap(s *routelist.RouteState, cause routelist.GapCause, since onced.Instant) {
	g := routelist.Gap{Cause: cause, Since: since, QuietAt: since + attemptTime(s.TimeoutMs, s.ProbeAfterMs)}
	if since == e.Now {
		g.QuietAt = max(g.QuietAt, s.BusyUntil)
	}
	g.Until = g.QuietAt + onced.Instant(s.RetentionMs)
	s.Gap = e.merge(s.Gap, g)
}

// merge returns a gap that covers both, with the cause of the later one.
func (e *routeEditor) merge(a, b routelist.Gap) routelist.Gap {
	switch {
	case !b.OpenAt(e.Now):
		return a
	case !a.OpenAt(e.Now):
		return b
	case a.Since > b.Since:
		a, b = b, a
	}
	b.QuietAt, b.Until = max(a.QuietAt, b.QuietAt), max(a.Until, b.Until)
	return b
}

// endGapsOf ends the gaps of a service. With the last service, the cluster's gap ends too.
func (e *routeEditor) endGapsOf(service string, private []string) {
	for i := range e.Routes {
		if stored.InService(e.Routes[i].ID, service) {
			e.Routes[i].Gap = routelist.Gap{}
		}
	}
	if e.Gap.Cause != "" && !slices.Contains(e.GapEnded, service) {
		e.GapEnded = append(slices.Clone(e.GapEnded), service)
	}
	if len(e.GapEnded) > len(private) {
		e.Gap.Cause, e.GapEnded = "", nil
	}
}

// seenBy returns m without the cluster's gap if that has ended for the service of a tenant. The result must not be stored.
func (m Meta) seenBy(tenant string) Meta {
	if m.Routes != nil && slices.Contains(m.Routes.GapEnded, stored.ServiceName(tenant)) {
		m.Routes = &Routes{List: m.Routes.List, Gap: routelist.Gap{Since: m.Routes.Gap.Since}}
	}
	return m
}

// endGaps returns false if a digest belongs to no route.
func (e *routeEditor) endGaps(digests []string, all bool, level uint32) bool {
	if all && level >= NamedLevel { // The named operations from before the gap stay stopped.
		e.Gap = routelist.Gap{Since: e.Gap.Since}
	} else if all {
		e.Gap = routelist.Gap{}
	}
	for i := range e.Routes {
		if all || slices.Contains(digests, e.Routes[i].ID) {
			e.Routes[i].Gap = routelist.Gap{}
		}
	}
	return !slices.ContainsFunc(digests, func(d string) bool { return e.Find(d) == nil })
}

// clusterGap returns the cluster's gap with the latest times of the routes, or none if it is over. Without routes, or
// if those of a service have left the gap, it assumes the default retention.
func clusterGap(g routelist.Gap, l *routelist.RouteList) routelist.Gap {
	if g.Cause == "" || g.Since == 0 {
		return routelist.Gap{Cause: g.Cause}
	}
	g.QuietAt = g.Since
	if len(l.Routes) == 0 || len(l.GapEnded) > 0 {
		g.Until = g.Since.Add(onced.DefaultRetention)
	}
	for _, s := range l.Routes {
		if s.Gap.Since == g.Since {
			g.QuietAt, g.Until = max(g.QuietAt, s.Gap.QuietAt), max(g.Until, s.Gap.Until)
		} else if s.Gap.Since > g.Since { // A later change has extended it.
			g.Until = max(g.Until, min(s.Gap.Until, g.Since+attemptTime(s.TimeoutMs, s.ProbeAfterMs)+onced.Instant(s.RetentionMs)))
		}
	}
	if !g.OpenAt(l.Now) {
		return routelist.Gap{}
	}
	return g
}

// quietAt returns the GapQuietAt for a new reservation. route can be nil.
func (x reader) quietAt(id onced.ID, route *routelist.RouteState, c *command.Reserve) (int64, error) {
	if route == nil || !route.Gap.OpenAt(onced.Instant(x.now)) {
		return 0, nil
	}
	if until, err := x.CanceledUntil(id, stored.ReleasedInGap(route.Gap.Since)); err != nil || x.now < until {
		return 0, err
	}
	return int64(max(route.Gap.QuietAt, route.Gap.Since+attemptTime(c.TimeoutMs, c.ProbeAfterMs))), nil
}

// InGap returns a row as callers see it. If its attempt has been unfinished since before a gap, later attempts may have run
// without a record, so it has a GapQuietAt while the gap lasts. row can be nil.
func (m Meta) InGap(row *Row) *Row {
	if m.Routes == nil || !row.IsOpen() || row.Imported {
		return row
	}
	if e := row.extra(); e.Lookup != nil || e.Asked.Count > 0 && row.Digest == "" {
		knownAt := max(row.CreatedAt, e.StartedAt) // A later renewal says nothing about the attempts that were lost.
		if e.Lookup == nil {                       // It has started without asking, so a gap that was open then counts, too.
			knownAt -= row.Retention
		}
		marked := *row
		marked.GapQuietAt = max(row.GapQuietAt, m.lookupQuietAt(row.Timeout, row.ProbeAfter, knownAt))
		return &marked
	}
	if row.Digest == "" && row.Service == "" {
		return row
	}
	var gap routelist.Gap
	if route := m.Routes.find(row.Digest); route != nil {
		gap = route.Gap
	} else if m.Routes.Gap.Cause != "" { // A gateway of an earlier release has written it.
		gap = m.RouteList().Gap
	}
	if !gap.OpenAt(onced.Instant(m.Clock)) || row.LeaseUntil-row.Lease >= int64(gap.Since) {
		return row
	}
	marked := *row
	marked.GapQuietAt = max(row.GapQuietAt, int64(gap.QuietAt))
	return &marked
}

// isRetired reports whether an operator has accepted other settings since a row was reserved. Its holder must not confirm
// the reservation anymore: a series of slow renewals could delay its start for longer than holderTime allows.
func (x reader) isRetired(row *Row) bool {
	route := x.Meta().Routes.find(row.Digest)
	return route != nil && route.Status == routelist.RouteRetired
}

// exemptFromGap remembers that an operator has released a key that was reserved during a gap. Otherwise, a lookup that
// finds the operation of another account would make the key unknown again.
func (x executor) exemptFromGap(id onced.ID, row *Row) error {
	route := x.Meta().Routes.find(row.Digest)
	if x.Meta().InGap(row).GapQuietAt == 0 || route == nil {
		return nil
	}
	return x.cancelOwner(id, stored.ReleasedInGap(route.Gap.Since), int64(route.Gap.Until))
}

// RoutesAtStart returns the routes as they would be if the gap of WithGap began at the table's time. It returns nil if
// there are none.
func (m Meta) RoutesAtStart() *routelist.RouteList {
	m.beginGap()
	if l := m.RouteList(); len(l.Routes) > 0 {
		return &l
	}
	return nil
}
