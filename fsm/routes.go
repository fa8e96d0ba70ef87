package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/stored"
)

// RouteLevel is the feature level from which the table has Routes, and from which rows have a Digest or a GapQuietAt.
const RouteLevel = 4

// Routes is what the table remembers about the routes of gateways (spec §3.11 and §3.12). Like a Row, it is never
// modified, only replaced. Changes are rare, because its times advance in large steps.
type Routes struct {
	List   []routelist.RouteState // ordered by ID
	Gap    routelist.Gap          // the Cause and the Since of the cluster's gap, which routes get when they become active
	Losses []string               // the last members whose lost keys opened a gap
	// GapEnded has the services for which an operator has ended Gap. Their open rows from before it still count as older.
	GapEnded []string
}

// Times in milliseconds.
const (
	seenStep    = 60_000 // less than routelist.ClaimMemory by more than routelist.ClaimInterval
	refusedStep = 5_000  // less than routelist.RefusalMemory by more than routelist.ClaimInterval
	minLiveStep = 1_000
	// idleMemory is how long an active route stays without live keys or gateways. It can still have unknown keys.
	idleMemory = 30 * 24 * 3_600_000
	// operatorTime is how long an operator has to accept a route that no gateway asks for, and then to give it to the gateways.
	operatorTime = 3_600_000
	// seenKeyTime is how long a route counts as live after a node has seen one of its keys.
	seenKeyTime = 30_000
)

// find returns the route with a digest, or nil. r can be nil.
func (r *Routes) find(digest string) *routelist.RouteState {
	if r == nil {
		return nil
	}
	return (&routelist.RouteList{Routes: r.List}).Find(digest)
}

// RouteList returns the routes. The caller must not modify them.
func (m Meta) RouteList() routelist.RouteList {
	l := routelist.RouteList{Now: onced.Instant(m.Clock), Checked: m.FeatureLevel() >= RouteLevel, Routes: []routelist.RouteState{}}
	l.Guards, l.Secrets = m.FeatureLevel() >= GuardLevel, m.FeatureLevel() >= SecretsLevel
	l.Orders = m.FeatureLevel() >= OrderLevel
	if m.Routes != nil {
		l.Routes, l.GapEnded = append(l.Routes, m.Routes.List...), m.Routes.GapEnded
		l.Gap = clusterGap(m.Routes.Gap, &l)
	}
	return l
}

// routeEditor changes a copy of Routes.
type routeEditor struct {
	routelist.RouteList // its Gap is that of Routes
	losses              []string
	awaitsGateways      bool // operatorTime applies
}

func editRoutes(m Meta) *routeEditor {
	e := &routeEditor{RouteList: routelist.RouteList{Now: onced.Instant(m.Clock), Checked: true, Guards: m.FeatureLevel() >= GuardLevel}}
	e.awaitsGateways = m.FeatureLevel() >= admin.ServiceLevel
	if r := m.Routes; r != nil {
		e.Routes, e.Gap, e.GapEnded, e.losses = slices.Clone(r.List), r.Gap, r.GapEnded, r.Losses
	}
	return e
}

// result returns old if nothing has changed.
func (e *routeEditor) result(old *Routes) *Routes {
	next := &Routes{List: e.Routes, Gap: e.Gap, GapEnded: e.GapEnded, Losses: e.losses}
	if string(next.Append(nil)) == string(old.Append(nil)) {
		return old
	}
	return next
}

// ChangeRoutes returns the routes after a command at the table's time, or m.Routes if it changes nothing. Nodes can use it
// to see what a command would do.
func (m Meta) ChangeRoutes(c *command.ChangeRoutes) (*Routes, Outcome) {
	e := editRoutes(m)
	e.prune(idleMemory)
	for _, digest := range c.HasLiveKeys {
		if s := e.Find(digest); s != nil && s.LiveUntil <= e.Now {
			s.LiveUntil = e.Now + seenKeyTime
		}
		if s := e.Find(digest); s != nil && e.Guards && s.IsGuarded() && s.GuardedUntil <= e.Now {
			s.GuardedUntil = e.Now + seenKeyTime
			s.LiveUntil = max(s.LiveUntil, s.GuardedUntil)
		}
	}
	for _, claim := range c.Claims {
		if !e.claim(routeClaim(claim), claim.HasOlderKeys) {
			return m.Routes, OutcomeTooManyRoutes
		}
	}
	for _, digest := range c.Accept {
		if !e.accept(digest) {
			return m.Routes, OutcomeNoSuchRoute
		}
	}
	for _, digest := range c.StartGap {
		if m.FeatureLevel() >= BypassLevel && !e.startGap(digest) {
			return m.Routes, OutcomeNoSuchRoute
		}
	}
	if c.EndGapsOf != "" {
		e.endGapsOf(c.EndGapsOf, m.APITokens.PrivateServices())
	}
	if !e.endGaps(c.EndGap, c.EndAllGaps, m.FeatureLevel()) {
		return m.Routes, OutcomeNoSuchRoute
	}
	e.reportLoss(c.LostKeysOf)
	return e.result(m.Routes), OutcomeDone
}

func (x executor) changeRoutes(c *command.ChangeRoutes) Outcome {
	meta := x.Meta()
	var outcome Outcome
	meta.Routes, outcome = meta.ChangeRoutes(c)
	x.PutMeta(meta)
	return outcome
}

// prune forgets the routes that nothing needs anymore. idle is how long it keeps an active one for its unknown keys.
func (e *routeEditor) prune(idle onced.Instant) {
	e.Routes = slices.DeleteFunc(e.Routes, func(s routelist.RouteState) bool {
		keep := onced.Instant(routelist.ClaimMemory.Milliseconds())
		if s.Status == routelist.RouteActive {
			keep = max(keep, idle)
		} else if e.awaitsGateways && s.RefusedAt != 0 {
			keep = max(keep, min(idle, operatorTime))
		}
		return e.Now >= max(s.LiveUntil, s.Gap.Until, s.SeenAt+keep)
	})
}

// claim reports whether there was room for the route. hasOlderKeys means that the table has live keys of the route from
// before its first claim.
func (e *routeEditor) claim(c routelist.RouteClaim, hasOlderKeys bool) bool {
	digest := c.Digest()
	s := e.Find(digest)
	if c.Purpose == routelist.ClaimWithdraw { // Other gateways with these settings soon claim them again.
		if s != nil {
			s.RefusedAt, s.InUse = 0, false
		}
		return true
	}
	refused := e.Refuses(c)
	if !refused && c.Purpose == routelist.ClaimWait {
		return true
	}
	if s == nil {
		if s = e.add(digest, c.Route); s == nil {
			return false
		}
	}
	var seenAt onced.Instant
	if s.Status == routelist.RouteActive {
		seenAt = s.SeenAt
	}
	if !refused || s.UnguardedAt == 0 { // Otherwise, it would seem that a gateway still runs without the guard.
		e.describe(s, c.Route)
		if e.Now >= s.SeenAt+seenStep {
			s.SeenAt = e.Now
		}
	}
	switch {
	case refused:
		s.Replaces = e.known(s.Replaces, c.Replaces)
		isUse, step := c.Purpose == routelist.ClaimUse || e.Guards && c.Purpose == routelist.ClaimStart, onced.Instant(refusedStep)
		if s.InUse && !isUse { // Another gateway may still respond with 503. Give it the time to say so.
			step += onced.Instant(routelist.ClaimInterval.Milliseconds())
		}
		if e.Now >= s.RefusedAt+step || isUse && !s.InUse {
			s.RefusedAt, s.InUse = e.Now, isUse
		}
	case s.Status != routelist.RouteActive:
		e.activate(s, c)
		if hasOlderKeys {
			s.LiveUntil = max(s.LiveUntil, e.Now+onced.Instant(s.RetentionMs))
		}
	}
	if !refused && e.Guards && s.IsGuarded() {
		e.followUnguarded(s, c, seenAt)
	}
	return true
}

// add returns a new route, or nil if there is no room. It invalidates pointers to the others.
func (e *routeEditor) add(digest string, r routelist.Route) *routelist.RouteState {
	if len(e.Routes) >= routelist.MaxRoutes {
		if e.prune(0); len(e.Routes) >= routelist.MaxRoutes {
			return nil
		}
	}
	i, _ := slices.BinarySearchFunc(e.Routes, digest, func(s routelist.RouteState, d string) int { return cmp.Compare(s.ID, d) })
	e.Routes = slices.Insert(e.Routes, i, routelist.RouteState{Route: r, ID: digest, Status: routelist.RouteWaiting, SeenAt: e.Now})
	return &e.Routes[i]
}

// known returns the digests of both lists that belong to a route.
func (e *routeEditor) known(a, b []string) []string {
	all := slices.DeleteFunc(slices.Concat(a, b), func(d string) bool { return e.Find(d) == nil })
	slices.Sort(all)
	return slices.Compact(all)
}

// describe updates a route's other options, such as its timeouts, which are not part of its digest.
func (e *routeEditor) describe(s *routelist.RouteState, r routelist.Route) {
	if old := holderTime(&s.Route); old > holderTime(&r) {
		s.BusyUntil = max(s.BusyUntil, e.Now+old)
	}
	s.Route = r
	if s.Gap.OpenAt(e.Now) {
		e.addGap(s, s.Gap.Cause, s.Gap.Since)
	}
}

// activate lets the reserves of a route through. Its rivals lose that right. It takes over the keys and the gap of the
// same settings under another name, and of a route with which it shares the requests of a retired one.
func (e *routeEditor) activate(s *routelist.RouteState, c routelist.RouteClaim) {
	for _, rival := range e.Rivals(c) {
		rival.Status, rival.UnguardedAt = routelist.RouteWaiting, 0
		if e.Guards && s.ChangesOnlyGuards(&rival.Route) {
			e.inherit(s, rival)
		}
	}
	s.Status, s.RefusedAt, s.InUse, s.UnguardedAt = routelist.RouteActive, 0, false, 0
	for i := range e.Routes {
		o := &e.Routes[i]
		renamed := sameRoute(o, s) || slices.Contains(c.Replaces, o.ID) && slices.Equal(o.Settings, s.Settings)
		sibling := o.AcceptedAt != 0 && slices.ContainsFunc(o.Replaces, func(d string) bool { return slices.Contains(c.Replaces, d) })
		if o != s && o.Status == routelist.RouteActive && (renamed || sibling) {
			s.LiveUntil, s.AcceptedAt = max(s.LiveUntil, o.LiveUntil), max(s.AcceptedAt, o.AcceptedAt)
			s.BusyUntil, s.Gap = max(s.BusyUntil, o.BusyUntil), e.merge(s.Gap, o.Gap)
			inheritGuardedKeys(s, o)
		}
	}
	e.joinGap(s)
}

// sameRoute reports whether two routes share their keys, and differ only because a gateway does not name its service.
func sameRoute(a, b *routelist.RouteState) bool {
	return a.HasNameOf(&b.Route) && slices.Equal(a.Settings, b.Settings) && !(a.Named() && b.Named())
}

// accept retires the rivals of a route and opens its gap. It returns false if there is no such route.
func (e *routeEditor) accept(digest string) bool {
	s := e.Find(digest)
	if s == nil {
		return false
	}
	hidden := e.Hides(s.Claim())
	if len(hidden) == 0 { // The command is a repetition, or the keys have expired.
		if s.Status != routelist.RouteActive {
			e.activate(s, s.Claim())
		}
		return true
	}
	for i := range e.Routes { // Gateways that do not name their service would otherwise keep the old settings.
		o := &e.Routes[i]
		isTwin := func(h *routelist.RouteState) bool {
			return sameRoute(o, h) || o != s && o.UnguardedAt != 0 && slices.Contains(h.Replaces, o.ID) && !s.ChangesOnlyGuards(&h.Route)
		}
		if o.Status == routelist.RouteActive && !o.Named() && !slices.Contains(hidden, o) && slices.ContainsFunc(hidden, isTwin) {
			hidden = append(hidden, o)
		}
	}
	if e.acceptGuards(s, hidden) {
		return true
	}
	e.activate(s, s.Claim())
	e.addGap(s, routelist.GapChange, e.Now)
	for _, old := range hidden {
		s.Gap.QuietAt = max(s.Gap.QuietAt, e.Now+holderTime(&old.Route), old.BusyUntil, old.Gap.QuietAt)
		s.Gap.Until = max(s.Gap.Until, s.Gap.QuietAt+onced.Instant(old.RetentionMs), old.LiveUntil, old.Gap.Until)
		s.Replaces = e.known(s.Replaces, []string{old.ID})
		inheritGuardedKeys(s, old)
		old.Status, old.Gap, old.RefusedAt, old.UnguardedAt = routelist.RouteRetired, routelist.Gap{}, 0, 0
	}
	s.AcceptedAt = e.Now
	s.LiveUntil = max(s.LiveUntil, s.Gap.Until) // Another change would hide the same keys.
	return true
}

// checkRoute refuses a reserve if the settings of its gateway could hide live keys.
func (x reader) checkRoute(r *request) (*Row, Outcome, error) {
	switch meta := x.Meta(); {
	case meta.FeatureLevel() < RouteLevel:
	case r.RouteDigest != "":
		if s := meta.Routes.find(r.RouteDigest); s == nil || s.Status != routelist.RouteActive {
			return nil, OutcomeRouteChanged, nil
		}
	case meta.Routes != nil && isFromGateway(r.Reserve) && slices.ContainsFunc(meta.Routes.List, func(s routelist.RouteState) bool {
		old := func(d string) bool { return meta.Routes.find(d) != nil && meta.Routes.find(d).Match == r.Route }
		isOwn := s.Private == onced.ServiceOf(r.id.Tenant)
		return isOwn && s.Status == routelist.RouteActive && s.AcceptedAt != 0 && (s.Match == r.Route || slices.ContainsFunc(s.Replaces, old))
	}):
		return nil, OutcomeOldGateway, nil
	}
	return nil, proceed, nil
}

// routeOf returns the route of a reserve, or nil if it has none.
func (x reader) routeOf(r *request) *routelist.RouteState {
	if r.RouteDigest == "" || x.Meta().FeatureLevel() < RouteLevel {
		return nil
	}
	return x.Meta().Routes.find(r.RouteDigest)
}

// isFromGateway recognizes the reserves of gateways that send no digest.
func isFromGateway(c *command.Reserve) bool {
	_, _, ok := stored.GatewayRequest(c.Request)
	return ok && c.TimeoutMs != 0
}

// keepLive extends the LiveUntil of a row's route. After its lease, only a node can see that an unknown row is live.
func (x executor) keepLive(row *Row) {
	if row == nil || row.Digest == "" {
		return
	}
	end := max(row.LeaseUntil, row.Due())
	if row.IsKept() { // Otherwise, its route could never change again.
		end = row.CompletedAt + row.Retention + row.Tombstone
	} else if row.Settled() {
		end = row.ExpiresAt() + row.Tombstone
	}
	meta := x.Meta()
	s := meta.Routes.find(row.Digest)
	if s == nil {
		return
	}
	guarded := row.subject().IsGuarded() && s.IsGuarded()
	if end <= int64(s.LiveUntil) && (!guarded || end <= int64(s.GuardedUntil)) {
		return
	}
	next := *meta.Routes
	next.List = slices.Clone(next.List)
	s = next.find(row.Digest)
	until := onced.Instant(end + max((end-x.now)/64, minLiveStep))
	if s.LiveUntil = max(s.LiveUntil, until); guarded {
		s.GuardedUntil = max(s.GuardedUntil, until)
	}
	meta.Routes = &next
	x.PutMeta(meta)
}

// conflict returns the outcome of a reserve whose fingerprint differs from that of row. If the row is older than a change
// of the route or a gap, or may have replaced a lost one, the request may be a correct retry. route can be nil.
func (x reader) conflict(row *Row, route *routelist.RouteState) Outcome {
	switch {
	case route == nil && row.GapQuietAt != 0 && row.Extra != nil && row.Digest == "":
		return OutcomeOlderConflict
	case route == nil:
		return OutcomeConflict
	}
	other := x.Meta().Routes.find(row.Digest)
	created := onced.Instant(row.CreatedAt)
	if created <= route.AcceptedAt && row.Digest != route.ID || created < route.Gap.Since && !row.Settled() ||
		row.GapQuietAt != 0 ||
		other != nil && (other.Name == route.Name || row.subject().IsGuarded() && other.Status == routelist.RouteRetired) &&
			!x.Meta().sameRequests(&other.Route, &route.Route) {
		return OutcomeOlderConflict
	}
	return OutcomeConflict
}

// This part lets routes add, change, and remove guards (spec §3.11). Below GuardLevel, it has no effect.

// followUnguarded lets s take over the keys of the active routes to which it only adds guards. They stay active while
// gateways use them. seenAt is the SeenAt of s before the claim, or 0 if s was not active.
func (e *routeEditor) followUnguarded(s *routelist.RouteState, c routelist.RouteClaim, seenAt onced.Instant) {
	memory := onced.Instant(routelist.ClaimMemory.Milliseconds())
	began := e.Now >= seenAt+memory
	for i := range e.Routes {
		o := &e.Routes[i]
		twin := o.HasNameOf(&s.Route) && (o.Service == s.Service || !o.Named())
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
	if e.awaitsGateways && s.IsGuarded() { // Without keys of its own, s would lose to the next claim of the old settings.
		s.GuardedUntil = max(s.GuardedUntil, e.Now+operatorTime)
		s.LiveUntil = max(s.LiveUntil, s.GuardedUntil)
	}
	return true
}

// sameRequests reports whether a request that is a retry with the settings of a is also one with those of b. Another guard
// can read another value from it, and that conflicts.
func (m Meta) sameRequests(a, b *routelist.Route) bool {
	return slices.Equal(a.Settings, b.Settings) || m.FeatureLevel() >= GuardLevel && (a.OnlyAddsGuards(b) || b.OnlyAddsGuards(a))
}

const (
	routesVersion = 1
	// guardsVersion adds the GuardedUntil and the UnguardedAt of each route. It is used only if one is set, which needs GuardLevel.
	guardsVersion = 2
	// endedVersion also adds GapEnded. It is used only if that is set, which needs admin.ServiceLevel.
	endedVersion = 3
)

// Append appends the encoding of r to b. r can be nil.
func (r *Routes) Append(b []byte) []byte {
	if r == nil {
		r = &Routes{}
	}
	version := byte(routesVersion)
	if slices.ContainsFunc(r.List, func(s routelist.RouteState) bool { return s.GuardedUntil != 0 || s.UnguardedAt != 0 }) {
		version = guardsVersion
	}
	if len(r.GapEnded) > 0 {
		version = endedVersion
	}
	b = appendList(appendGap(append(b, version), r.Gap), r.Losses, appendBytes)
	if version == endedVersion {
		b = appendList(b, r.GapEnded, appendBytes)
	}
	return appendList(b, r.List, func(b []byte, s routelist.RouteState) []byte {
		for _, text := range []string{s.ID, s.Service, s.Name, s.Match, string(s.Status)} {
			b = appendBytes(b, text)
		}
		b = appendList(b, s.Settings, func(b []byte, s routelist.RouteSetting) []byte { return appendBytes(appendBytes(b, s.Name), s.Value) })
		b = appendBool(appendBool(appendList(b, s.Replaces, appendBytes), s.Lookup), s.InUse)
		b = appendBool(b, s.SharedLookup)
		b = appendVarints(b, s.RetentionMs, s.LeaseMs, s.TimeoutMs, s.ProbeAfterMs)
		if version >= guardsVersion {
			b = appendVarints(b, s.GuardedUntil, s.UnguardedAt)
		}
		return appendGap(appendVarints(b, s.LiveUntil, s.SeenAt, s.RefusedAt, s.AcceptedAt, s.BusyUntil), s.Gap)
	})
}

// DecodeRoutes decodes the result of Routes.Append. It does not retain b.
func DecodeRoutes(b []byte) (*Routes, error) {
	d := &decoder{b: b}
	version := d.byte()
	r := &Routes{Gap: d.gap(), Losses: decodeList(d, d.text)}
	if version == endedVersion {
		r.GapEnded = decodeList(d, d.text)
	}
	r.List = decodeList(d, func() (s routelist.RouteState) {
		s.ID, s.Service, s.Name, s.Match, s.Status = d.text(), d.text(), d.text(), d.text(), routelist.RouteStatus(d.text())
		s.Settings = decodeList(d, func() routelist.RouteSetting { return routelist.RouteSetting{Name: d.text(), Value: d.text()} })
		s.Replaces, s.Lookup, s.InUse = decodeList(d, d.text), d.byte() != 0, d.byte() != 0
		s.SharedLookup = d.byte() != 0
		s.RetentionMs, s.LeaseMs, s.TimeoutMs, s.ProbeAfterMs = d.varint(), d.varint(), d.varint(), d.varint()
		if version >= guardsVersion {
			s.GuardedUntil, s.UnguardedAt = d.instant(), d.instant()
		}
		s.LiveUntil, s.SeenAt, s.RefusedAt, s.AcceptedAt, s.BusyUntil = d.instant(), d.instant(), d.instant(), d.instant(), d.instant()
		s.Gap, s.Private = d.gap(), onced.ServiceOf(s.ID)
		return s
	})
	if err := d.finish("routes", version, min(max(version, routesVersion), endedVersion)); err != nil {
		return nil, err
	}
	return r, nil
}

func appendGap(b []byte, g routelist.Gap) []byte {
	return appendVarints(appendBytes(b, g.Cause), g.Since, g.QuietAt, g.Until)
}

func (d *decoder) gap() routelist.Gap {
	return routelist.Gap{Cause: routelist.GapCause(d.text()), Since: d.instant(), QuietAt: d.instant(), Until: d.instant()}
}

func (d *decoder) text() string           { return string(d.bytes()) }
func (d *decoder) instant() onced.Instant { return onced.Instant(d.varint()) }

func appendBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendVarints[T ~int64](b []byte, values ...T) []byte {
	for _, v := range values {
		b = binary.AppendVarint(b, int64(v))
	}
	return b
}

func appendList[T any](b []byte, list []T, appendOne func([]byte, T) []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, element := range list {
		b = appendOne(b, element)
	}
	return b
}

// decodeList stops at the end of the input, whatever the encoded length says.
func decodeList[T any](d *decoder, decodeOne func() T) (list []T) {
	for n := d.uvarint(); n > 0 && !d.failed; n-- {
		list = append(list, decodeOne())
	}
	return list
}

// RoutesCommand returns the command for a change of the routes.
func RoutesCommand(c *command.ChangeRoutes) *command.Command {
	return &command.Command{Kind: &command.Command_ChangeRoutes{ChangeRoutes: c}}
}

// ClaimChange returns the change for the claims of a gateway.
func ClaimChange(claims []routelist.RouteClaim) *command.ChangeRoutes {
	change := &command.ChangeRoutes{}
	for _, c := range claims {
		m := &command.Claim{
			PrivateService: c.Private,
			Service:        c.Service, Name: c.Name, Match: c.Match, Purpose: string(c.Purpose), Replaces: c.Replaces, Lookup: c.Lookup, SharedLookup: c.SharedLookup,
			RetentionMs: c.RetentionMs, LeaseMs: c.LeaseMs, TimeoutMs: c.TimeoutMs, ProbeAfterMs: c.ProbeAfterMs,
		}
		for _, s := range c.Settings {
			m.Settings = append(m.Settings, &command.Setting{Name: s.Name, Value: s.Value})
		}
		change.Claims = append(change.Claims, m)
	}
	return change
}

func routeClaim(m *command.Claim) routelist.RouteClaim {
	c := routelist.RouteClaim{Purpose: routelist.ClaimPurpose(m.Purpose), Replaces: m.Replaces, Route: routelist.Route{
		Private: m.PrivateService, Service: m.Service, Name: m.Name, Match: m.Match, Lookup: m.Lookup, SharedLookup: m.SharedLookup,
		RetentionMs: m.RetentionMs, LeaseMs: m.LeaseMs, TimeoutMs: m.TimeoutMs, ProbeAfterMs: m.ProbeAfterMs,
	}}
	for _, s := range m.Settings {
		c.Settings = append(c.Settings, routelist.RouteSetting{Name: s.Name, Value: s.Value})
	}
	return c
}
