package routelist

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/onced/onced"
)

// RouteTable remembers how the routes of gateways identify requests, so that a change of their settings cannot hide live
// keys (spec §3.11), and which routes have a gap (spec §3.12). Its writes need feature level 4, and are safe to repeat.
type RouteTable interface {
	// ListRoutes returns what the cluster remembers. The read is linearizable.
	ListRoutes(ctx context.Context) (RouteList, error)

	// ClaimRoutes announces the settings of a gateway, and returns the list afterward. [RouteList.Allows] says whether
	// the gateway may use them. Below feature level 4, it changes nothing.
	ClaimRoutes(ctx context.Context, claims []RouteClaim) (RouteList, error)

	// AcceptRoutes lets settings hide the live keys of other settings, on behalf of an operator. It returns one element
	// for each digest.
	//
	// Problem: CodeInvalidRequest, if no gateway asks for the settings.
	AcceptRoutes(ctx context.Context, r AcceptRequest) ([]Acceptance, error)

	// EndGaps ends the gaps of the given routes for an operator. Without digests, it ends all gaps of a service,
	// or of the cluster if that is "".
	EndGaps(ctx context.Context, digests []string, service string) error
}

// NodesService is the service of the gateways inside the nodes, unless their configuration names one.
const NodesService = "(nodes)"

// Route describes a route of a gateway. Durations are in milliseconds.
type Route struct {
	// Private is the private service whose token has claimed the route, or "". Routes with different values never affect each other.
	Private string `json:"private_service,omitzero"`

	Service  string         `json:"service"`  // "" for a standalone gateway without a name
	Name     string         `json:"name"`     // the same for all spellings of Match
	Match    string         `json:"match"`    // as written, and as in Record.Route
	Settings []RouteSetting `json:"settings"` // all that determines the ID and the fingerprint of a request

	Lookup       bool  `json:"lookup"`        // the route asks its service during a gap
	SharedLookup bool  `json:"shared_lookup"` // that lookup may find the operation of another account
	RetentionMs  int64 `json:"retention_ms"`  // the longest, for any status
	LeaseMs      int64 `json:"lease_ms"`
	TimeoutMs    int64 `json:"timeout_ms"`
	ProbeAfterMs int64 `json:"probe_after_ms"`
}

// RouteSetting is an option of a route, with a value that changes only if requests are identified in another way.
type RouteSetting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// The names of settings that have a meaning for the cluster.
const (
	SettingSecret  = "secret"   // its value is a digest, or NoSecret
	SettingKeyFrom = "key_from" // after a change, a lookup cannot find the operations of older keys

	// A route can add these without hiding anything.
	SettingOncePer    = "once_per"
	SettingOneAtATime = "one_at_a_time"
	SettingPays       = "pays" // needs RouteList.Orders, because earlier releases do not take it for a guard

	NoSecret = "none"
)

// Digest identifies the route with its service and its settings. Reserves carry it.
// In a private service, it has the prefix of that service's tenants.
func (r *Route) Digest() string {
	h := sha256.New()
	fmt.Fprintf(h, "onced route v1 %d:%s %d:%s", len(r.Service), r.Service, len(r.Name), r.Name)
	for _, s := range r.Settings {
		fmt.Fprintf(h, " %d:%s %d:%s", len(s.Name), s.Name, len(s.Value), s.Value)
	}
	return onced.FullTenant(r.Private, hex.EncodeToString(h.Sum(nil)[:6])) // Commands would take a leading hyphen for a flag.
}

// Setting returns the value of a setting, or "".
func (r *Route) Setting(name string) string {
	if i := slices.IndexFunc(r.Settings, func(s RouteSetting) bool { return s.Name == name }); i >= 0 {
		return r.Settings[i].Value
	}
	return ""
}

// Changes returns the names of the settings that differ from those of old.
func (r *Route) Changes(old *Route) (names []string) {
	for _, s := range slices.Concat(r.Settings, old.Settings) {
		if r.Setting(s.Name) != old.Setting(s.Name) && !slices.Contains(names, s.Name) {
			names = append(names, s.Name)
		}
	}
	return names
}

// Named reports whether the route's configuration names its service.
func (r *Route) Named() bool { return r.Service != "" && r.Service != NodesService }

// MayShareService reports whether two routes can belong to the same service. A route that names none can belong to any.
func (r *Route) MayShareService(other *Route) bool {
	return r.Private == other.Private && (r.Service == other.Service || !r.Named() || !other.Named())
}

// HasNameOf reports whether two routes are for the same requests, and have their keys in the same table.
func (r *Route) HasNameOf(other *Route) bool {
	return r.Name == other.Name && r.Private == other.Private
}

// RouteClaim announces a route.
type RouteClaim struct {
	Route
	Purpose ClaimPurpose `json:"purpose"`
	// Replaces contains the digests of routes whose requests this one takes over, such as the gateway's own before a
	// reload. Routes with the same Name and the same Service, unless that is "", need not be listed.
	Replaces []string `json:"replaces,omitempty"`

	digest string // set by RouteState.Claim, because WithoutSecrets changes the settings
}

// Digest returns the digest of the route.
func (c *RouteClaim) Digest() string {
	if c.digest != "" {
		return c.digest
	}
	return c.Route.Digest()
}

// ClaimPurpose says what a gateway does with a route.
type ClaimPurpose string

// The purposes of a claim.
const (
	ClaimUse      ClaimPurpose = "use"      // the gateway runs with the route, and refuses its requests unless that is allowed
	ClaimStart    ClaimPurpose = "start"    // like ClaimUse, until the gateway is first allowed to use the route; needs RouteList.Guards
	ClaimReload   ClaimPurpose = "reload"   // the gateway switches to the route if that is allowed
	ClaimWait     ClaimPurpose = "wait"     // a reload was refused; the claim only keeps the change ready for an operator
	ClaimWithdraw ClaimPurpose = "withdraw" // the gateway no longer asks for settings that were refused
)

// RouteStatus says whether the cluster grants the reserves of a route.
type RouteStatus string

// The values of RouteStatus.
const (
	RouteActive  RouteStatus = "active"  // it does
	RouteWaiting RouteStatus = "waiting" // the route would hide live keys
	RouteRetired RouteStatus = "retired" // an operator has accepted other settings
)

// RouteState is what the cluster remembers about a route.
type RouteState struct {
	Route
	ID       string      `json:"digest"` // the result of Digest
	Status   RouteStatus `json:"status"`
	Replaces []string    `json:"replaces,omitempty"` // from its claims, and those that it has retired

	LiveUntil  onced.Instant `json:"live_until,omitzero"`  // until then, keys that were written with these settings can be live
	SeenAt     onced.Instant `json:"seen_at,omitzero"`     // about when a gateway last claimed it
	RefusedAt  onced.Instant `json:"refused_at,omitzero"`  // about when a claim was last not allowed
	InUse      bool          `json:"in_use,omitempty"`     // that claim had the purpose ClaimUse or ClaimStart, so requests were refused
	AcceptedAt onced.Instant `json:"accepted_at,omitzero"` // when an operator last accepted these settings
	BusyUntil  onced.Instant `json:"busy_until,omitzero"`  // until then, attempts with earlier, longer timeouts can be running
	Gap        Gap           `json:"gap,omitzero"`

	GuardedUntil onced.Instant `json:"guarded_until,omitzero"` // like LiveUntil, for the keys that its guards count
	UnguardedAt  onced.Instant `json:"unguarded_at,omitzero"`  // when gateways began to run the route with a guard that these settings lack
}

// Gap is a period in which operations may have run that the cluster has no record of.
type Gap struct {
	Cause   GapCause      `json:"cause"`
	Since   onced.Instant `json:"since,omitzero"`    // 0 until a restored cluster has started
	QuietAt onced.Instant `json:"quiet_at,omitzero"` // from then on, no attempt from before the gap is running
	Until   onced.Instant `json:"until,omitzero"`
}

// GapCause is the event that opened a gap.
type GapCause string

// The causes of gaps.
const (
	GapRestore  GapCause = "restore"
	GapRecover  GapCause = "recover"
	GapLostKeys GapCause = "lost_keys"
	GapChange   GapCause = "accepted_change"
	GapBypass   GapCause = "bypass"
)

// OpenAt reports whether the gap exists at the given time.
func (g Gap) OpenAt(now onced.Instant) bool { return now < g.Until }

// RouteList is the content of a RouteTable.
type RouteList struct {
	Now     onced.Instant `json:"now"`          // the cluster's time
	Checked bool          `json:"checked"`      // the cluster has feature level 4
	Routes  []RouteState  `json:"routes"`       // ordered by ID
	Gap     Gap           `json:"gap,omitzero"` // of the whole cluster, with the latest times of its routes
	// GapEnded has the services for which an operator has ended that gap.
	GapEnded []string `json:"gap_ended,omitempty"`

	Guards  bool `json:"guards,omitempty"`  // the cluster has feature level 7, so a route can add a guard
	Secrets bool `json:"secrets,omitempty"` // the cluster has feature level 8, so gateways encrypt large responses
	Orders  bool `json:"orders,omitempty"`  // the cluster has feature level 9, so a route can have pays
}

// A gateway repeats its claims more often than ClaimInterval. The cluster then keeps these promises.
const (
	ClaimInterval = 6 * time.Second
	// RefusalMemory is how long after its last refused claim a change counts as requested.
	RefusalMemory = 20 * time.Second
	// ClaimMemory is how long after its last claim a route counts as running.
	ClaimMemory = 90 * time.Second
)

// Find returns the route with a digest, or nil.
func (l *RouteList) Find(digest string) *RouteState {
	i, ok := slices.BinarySearchFunc(l.Routes, digest, compareDigest)
	if !ok {
		return nil
	}
	return &l.Routes[i]
}

func compareDigest(s RouteState, digest string) int { return cmp.Compare(s.ID, digest) }

// Rivals returns the active routes that handle the same requests as a claim, but with other settings. Settings to
// which the claim only adds guards are no rivals, unless it would undo an operator's removal of those guards.
func (l *RouteList) Rivals(c RouteClaim) (rivals []*RouteState) {
	digest := c.Digest()
	own := l.Find(digest)
	mayAdd := l.Guards && (own == nil || own.Status != RouteRetired || c.Purpose != ClaimUse)
	for i := range l.Routes {
		s := &l.Routes[i]
		related := c.Service != "" && s.Service == c.Service && s.HasNameOf(&c.Route) ||
			slices.Contains(c.Replaces, s.ID) ||
			slices.Contains(s.Replaces, digest) && (s.AcceptedAt != 0 || l.Guards && c.ChangesOnlyGuards(&s.Route))
		if related && s.Status == RouteActive && !slices.Equal(s.Settings, c.Settings) && !(mayAdd && c.OnlyAddsGuards(&s.Route)) {
			rivals = append(rivals, s)
		}
	}
	return rivals
}

// Hides returns the rivals that have live keys.
func (l *RouteList) Hides(c RouteClaim) []*RouteState {
	return slices.DeleteFunc(l.Rivals(c), func(s *RouteState) bool { return !l.HasKeysFor(s, &c.Route) })
}

// Allows reports whether a gateway may protect requests with a route that it has just claimed.
func (l *RouteList) Allows(c RouteClaim) bool {
	if !l.Checked {
		return true
	}
	s := l.Find(c.Digest())
	return s != nil && s.Status == RouteActive && !l.Refuses(c)
}

// Claim returns the last claim of the route that was refused.
func (s *RouteState) Claim() RouteClaim {
	c := RouteClaim{Route: s.Route, Purpose: ClaimReload, Replaces: s.Replaces, digest: s.ID}
	if s.InUse {
		c.Purpose = ClaimUse
	}
	return c
}

// Requested reports whether a gateway is waiting for an operator to accept these settings. If they are retired,
// the gateway has probably not been updated yet.
func (l *RouteList) Requested(s *RouteState) bool {
	return s.RefusedAt != 0 && l.Now.Sub(s.RefusedAt) < RefusalMemory && len(l.Hides(s.Claim())) > 0
}

// Running reports whether a gateway protects requests with the route.
func (l *RouteList) Running(s *RouteState) bool {
	return s.Status == RouteActive && l.Now.Sub(s.SeenAt) < ClaimMemory
}

// MayHide returns the routes whose live keys s hides if they belong to the same service. Without the names of both
// services, the cluster cannot know that. A service whose gateways have all stopped may have been renamed.
func (l *RouteList) MayHide(s *RouteState) (others []*RouteState) {
	for i := range l.Routes {
		o := &l.Routes[i]
		if o.HasNameOf(&s.Route) && !(o.Named() && s.Named() && l.Running(o)) && o.Status == RouteActive &&
			!slices.Equal(o.Settings, s.Settings) && l.HasKeysFor(o, &s.Route) && !s.OnlyAddsGuards(&o.Route) &&
			!(s.UnguardedAt != 0 && slices.Contains(o.Replaces, s.ID)) {
			others = append(others, o)
		}
	}
	return others
}

// AcceptRequest contains the arguments of RouteTable.AcceptRoutes.
type AcceptRequest struct {
	Digests []string `json:"digests"`
	DryRun  bool     `json:"dry_run,omitempty"` // count the keys, and change nothing
}

// Acceptance describes the consequences of accepting a route.
type Acceptance struct {
	Route     RouteState `json:"route"`     // afterward, with its gap
	Changes   []string   `json:"changes"`   // the names of the settings that change
	Protected bool       `json:"protected"` // the route's lookup can find the operations of the hidden keys, and no new key escapes a guard
	// HiddenKeys is the number of live keys, which only a dry run counts. If AtLeast is set, the time ran out.
	HiddenKeys int64 `json:"hidden_keys"`
	AtLeast    bool  `json:"at_least,omitempty"`
}

// Limits of a RouteTable.
const (
	MaxRoutes        = 10_000  // in a cluster; the cluster forgets those without live keys and gateways first
	MaxClaims        = 200     // in one call
	MaxRouteSetting  = 1 << 10 // bytes of a name or a value
	MaxRouteSettings = 16      // of a route
)

// ValidateClaims returns a problem if a claim is invalid.
func ValidateClaims(claims []RouteClaim) error {
	if len(claims) > MaxClaims {
		return onced.Problemf(onced.CodeInvalidRequest, "the call has %d routes; expected at most %d", len(claims), MaxClaims)
	}
	for _, c := range claims {
		if err := c.validate(); err != nil {
			return err
		}
	}
	return nil
}

func (c *RouteClaim) validate() error {
	switch {
	case c.Name == "" || c.Match == "":
		return onced.Problemf(onced.CodeInvalidRequest, `a route requires "name" and "match"`)
	case !slices.Contains([]ClaimPurpose{ClaimUse, ClaimStart, ClaimReload, ClaimWait, ClaimWithdraw}, c.Purpose):
		return onced.Problemf(onced.CodeInvalidRequest, "the purpose is %.40q; expected use, start, reload, wait, or withdraw", c.Purpose)
	case len(c.Settings) > MaxRouteSettings:
		return onced.Problemf(onced.CodeInvalidRequest, "a route has more than %d settings", MaxRouteSettings)
	}
	err := cmp.Or(
		onced.CheckText("service", c.Service, onced.MaxService),
		onced.CheckText("name", c.Name, MaxRouteSetting),
		onced.CheckText("match", c.Match, onced.MaxRoute),
		checkMillis("retention_ms", c.RetentionMs, onced.MaxRetention),
		checkMillis("lease_ms", c.LeaseMs, onced.MaxLease),
		checkMillis("timeout_ms", c.TimeoutMs, onced.MaxLease),
		checkMillis("probe_after_ms", c.ProbeAfterMs, onced.MaxLease),
		ValidateDigests(c.Replaces),
	)
	for _, s := range c.Settings {
		err = cmp.Or(err, onced.CheckText("a setting's name", s.Name, MaxRouteSetting), onced.CheckText("a setting's value", s.Value, MaxRouteSetting))
	}
	return err
}

// ValidateDigests returns a problem unless the texts can be digests of routes.
func ValidateDigests(digests []string) error {
	if len(digests) > MaxRoutes {
		return onced.Problemf(onced.CodeInvalidRequest, "the call has %d digests; expected at most %d", len(digests), MaxRoutes)
	}
	for _, d := range digests {
		if err := onced.CheckText("the digest of a route", onced.LocalTenant(d), onced.MaxRouteDigest); err != nil {
			return err
		}
	}
	return nil
}

func checkMillis(name string, ms int64, max time.Duration) error {
	if ms < 0 || ms > max.Milliseconds() {
		return onced.Problemf(onced.CodeInvalidRequest, "%s is %d; expected 0 to %d", name, ms, max.Milliseconds())
	}
	return nil
}

// ValidateImported returns a problem unless s is an active route, as an export has it.
func (s *RouteState) ValidateImported() error {
	if s.ID != s.Route.Digest() || s.Status != RouteActive || len(s.Gap.Cause) > MaxRouteSetting {
		return onced.Problemf(onced.CodeInvalidRequest, "the settings of the route %.80q were changed; import them as they were exported", s.Match)
	}
	return (&RouteClaim{Route: s.Route, Purpose: ClaimUse, Replaces: s.Replaces}).validate()
}
