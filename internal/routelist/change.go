package routelist

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/reports"
)

// The following functions compare the guards of routes (spec §3.11). Adding one hides nothing, so a route can be active with and without
// it while its gateways get the new settings.

// RolloutTime is how long gateways can run a route with and without a guard before that is a problem.
const RolloutTime = 15 * time.Minute

// AcrossAccountsSuffix ends the value of a guard's setting if the guard spans all tenants.
const AcrossAccountsSuffix = ", across accounts"

var guardSettings = []string{SettingOncePer, SettingOneAtATime, SettingPays}

// IsGuardSetting reports whether a setting describes a guard.
func IsGuardSetting(name string) bool { return slices.Contains(guardSettings, name) }

// IsGuarded reports whether the route has a guard.
func (r *Route) IsGuarded() bool {
	return slices.ContainsFunc(r.Settings, func(s RouteSetting) bool { return IsGuardSetting(s.Name) })
}

// DescribeGuard returns the value of a guard's setting, which is stored. source says where its label comes from.
func DescribeGuard(source string, g onced.Guard) string {
	text := fmt.Sprintf("%s, name %+q", source, g.Name)
	if g.AcrossAccounts {
		text += AcrossAccountsSuffix
	}
	return text
}

// HasGuard reports whether a guard of the route counts the records that have g.
func (r *Route) HasGuard(g onced.Guard) bool {
	return slices.ContainsFunc(guardSettings, func(name string) bool { return strings.HasSuffix(r.Setting(name), DescribeGuard("", g)) })
}

// DropsGuard reports whether r changes or removes a guard of old.
func (r *Route) DropsGuard(old *Route) bool {
	return slices.ContainsFunc(guardSettings, func(name string) bool {
		return old.Setting(name) != "" && old.Setting(name) != r.Setting(name)
	})
}

// ChangesOnlyGuards reports whether the settings differ, but only in their guards. Every retry then finds its record.
func (r *Route) ChangesOnlyGuards(old *Route) bool {
	if !r.IsGuarded() && !old.IsGuarded() {
		return false
	}
	names := r.Changes(old)
	return len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return !IsGuardSetting(name) })
}

// OnlyAddsGuards reports whether r has the settings of old, and more guards.
func (r *Route) OnlyAddsGuards(old *Route) bool {
	return !r.DropsGuard(old) && r.ChangesOnlyGuards(old)
}

// EscapesGuard reports whether a new key can run with the settings of r although a guard of old would refuse it. No lookup
// prevents that, because the service has never seen the new key.
func (r *Route) EscapesGuard(old *Route) bool {
	tenant := r.Setting("tenant")
	otherTenants := tenant != old.Setting("tenant") || TenantUsesSecret(tenant) && r.Setting(SettingSecret) != old.Setting(SettingSecret)
	return r.DropsGuard(old) || otherTenants && slices.ContainsFunc(old.Settings, func(s RouteSetting) bool {
		return IsGuardSetting(s.Name) && !strings.HasSuffix(s.Value, AcrossAccountsSuffix)
	})
}

// HasKeysFor reports whether s has live keys that the settings of r could hide. Another guard hides only those that have one.
func (l *RouteList) HasKeysFor(s *RouteState, r *Route) bool {
	if l.Guards && r.ChangesOnlyGuards(&s.Route) && r.DropsGuard(&s.Route) {
		return s.GuardedUntil > l.Now
	}
	return s.LiveUntil > l.Now
}

// SharesGuard reports whether both routes have an equal guard.
func (r *Route) SharesGuard(other *Route) bool {
	return slices.ContainsFunc(guardSettings, func(name string) bool { return r.Setting(name) != "" && r.Setting(name) == other.Setting(name) })
}

// Refuses reports whether a claim is refused because of live keys. Active settings stay in use, but no gateway may start
// with them if they lack a guard that has live keys.
func (l *RouteList) Refuses(c RouteClaim) bool {
	s := l.Find(c.Digest())
	switch active := s != nil && s.Status == RouteActive; {
	case active && c.Purpose == ClaimUse:
		return false
	case active && l.Guards && c.Purpose == ClaimStart:
		return slices.ContainsFunc(l.Hides(c), func(h *RouteState) bool { return c.DropsGuard(&h.Route) })
	}
	return len(l.Hides(c)) > 0
}

// Unguarded returns the routes that gateways have run for longer than RolloutTime without a guard that the route has elsewhere.
func (l *RouteList) Unguarded() (routes []*RouteState) {
	for i := range l.Routes {
		s := &l.Routes[i]
		if s.UnguardedAt != 0 && l.Now.Sub(s.UnguardedAt) >= RolloutTime && l.Running(s) && len(l.guardedAs(s)) > 0 {
			routes = append(routes, s)
		}
	}
	return routes
}

// guardedAs returns the settings that add a guard to those of s, and that are in use or have live keys.
func (l *RouteList) guardedAs(s *RouteState) []*RouteState {
	return slices.DeleteFunc(l.Rivals(s.Claim()), func(o *RouteState) bool {
		return !o.OnlyAddsGuards(&s.Route) || !l.Running(o) && o.GuardedUntil <= l.Now
	})
}

// ExplainUnguarded explains an element of Unguarded.
func (l *RouteList) ExplainUnguarded(s *RouteState) string {
	return fmt.Sprintf("%s runs without its guard on some gateways, where a paid order can be paid again: give all gateways of the service "+
		"the change of %s, and reload them; their logs say which ones lack it; see docs/changes.md#guards",
		s.Title(), changesFrom(&s.Route, l.guardedAs(s), true))
}

// GuardHarm says what happens if r replaces the hidden routes, or returns "" if no new key escapes their guards.
func (r *Route) GuardHarm(hidden []*RouteState) string {
	harm := ""
	for _, old := range hidden {
		losesOncePer := old.Setting(SettingOncePer) != "" && (r.Setting(SettingOncePer) != old.Setting(SettingOncePer) || !r.ChangesOnlyGuards(&old.Route))
		losesPays := old.Setting(SettingPays) != "" && r.Setting(SettingPays) != old.Setting(SettingPays)
		switch {
		case !r.EscapesGuard(&old.Route):
		case !losesOncePer && !losesPays:
			harm = cmp.Or(harm, "a new key could run while another one for the same order is running or unknown")
		case r.Setting(SettingPays) == "":
			return "paid orders could be paid again with a new key"
		case losesPays:
			return "paid orders could be paid again with a new key, unless the lookup says paid"
		default:
			harm = "orders from before the route had pays could be paid again with a new key, unless the lookup says paid"
		}
	}
	return harm
}

// The following functions explain routes to operators, for the gateway's log and for the status. The texts do not contain the time, so
// that they stay the same while the situation does.

// ExplainRefusal says why a claim is not allowed, and what an operator can do.
func (l *RouteList) ExplainRefusal(c RouteClaim) string {
	effect := "keeps its old settings"
	if c.Purpose == ClaimUse || c.Purpose == ClaimStart {
		effect = "responds with 503"
	}
	hidden := l.Hides(c)
	if s := l.Find(c.Digest()); s != nil && s.Status == RouteRetired {
		return fmt.Sprintf("%s %s on a gateway that asks for settings which an operator has replaced (accepted: %s): "+
			"give that gateway the new settings, or go back with onced routes accept %s", c.Title(), effect, changesFrom(&c.Route, hidden, true), s.ID)
	}
	undo := "undo the change"
	if slices.ContainsFunc(hidden, func(s *RouteState) bool { return slices.Contains(c.Changes(&s.Route), SettingSecret) }) {
		undo += " (gateway_secret_file must have the old secret, or be unset if there was none)"
	}
	if slices.ContainsFunc(hidden, func(s *RouteState) bool { return s.Name != c.Name && c.IsGuarded() && c.DropsGuard(&s.Route) }) {
		undo += ", give the guard its old name, use another service if other gateways are to keep the old route"
		if c.Purpose != ClaimUse && c.Purpose != ClaimStart {
			effect += ", or responds with 503 where it had none"
		}
	}
	return fmt.Sprintf("%s %s, because a change of %s would %s: %s, "+
		"or accept it with onced routes accept, which first shows the consequences; see docs/changes.md", c.Title(), effect, changesFrom(&c.Route, hidden, false),
		harmOf(&c.Route, hidden), undo)
}

// ExplainChange says why the cluster refuses a route that no gateway runs yet.
func (l *RouteList) ExplainChange(c RouteClaim) string {
	hidden := l.Hides(c)
	return fmt.Sprintf("%s changes %s, which would %s", c.Title(), changesFrom(&c.Route, hidden, false), harmOf(&c.Route, hidden))
}

// harmOf says what r would do to the live keys of the hidden routes.
func harmOf(r *Route, hidden []*RouteState) string {
	switch harm := r.GuardHarm(hidden); {
	case harm == "":
		return "hide its live keys from retries"
	case slices.ContainsFunc(hidden, func(old *RouteState) bool { return !r.ChangesOnlyGuards(&old.Route) }):
		return "hide its live keys from retries and from its guard, so that " + harm
	default:
		return "hide its live keys from its guard, so that " + harm
	}
}

// ExplainDoubt explains the result of MayHide.
func (l *RouteList) ExplainDoubt(s *RouteState) string {
	harm := "their retries run again or conflict"
	if others := l.MayHide(s); !slices.ContainsFunc(others, func(o *RouteState) bool { return !s.ChangesOnlyGuards(&o.Route) }) {
		harm = s.GuardHarm(others)
	}
	return fmt.Sprintf("%s runs with other settings than live keys of the same route were written with: %s; if they belong to the same service, "+
		"%s, so undo the change; in any case, set service in the gateway block of each service, and keep it; see docs/changes.md",
		s.Title(), changesFrom(&s.Route, l.MayHide(s), false), harm)
}

// Title names the route for people.
func (r *Route) Title() string {
	if r.Named() || r.Private != "" {
		return fmt.Sprintf("the route %q of the service %s", r.Match, cmp.Or(r.Private, r.Service))
	}
	return fmt.Sprintf("the route %q", r.Match)
}

// changesFrom lists the changes from others to r, or those from r to others if reverse is set.
func changesFrom(r *Route, others []*RouteState, reverse bool) string {
	var texts []string
	for _, other := range others {
		from, to := &other.Route, r
		if reverse {
			from, to = to, from
		}
		for _, name := range to.Changes(from) {
			if text := DescribeChange(name, from, to); !slices.Contains(texts, text) {
				texts = append(texts, text)
			}
		}
	}
	return strings.Join(texts, " and ")
}

// DescribeChange names a setting with its two values, such as `account ("single" to "authorization")`.
func DescribeChange(name string, from, to *Route) string {
	old, next := from.Setting(name), to.Setting(name)
	switch {
	case IsGuardSetting(name):
		return fmt.Sprintf("%s (from [%s] to [%s])", name, cmp.Or(old, "none"), cmp.Or(next, "none"))
	case name == "tenant": // It is stored under the old name of its option.
		return fmt.Sprintf("account (%q to %q)", old, next)
	case name != SettingSecret:
		return fmt.Sprintf("%s (%q to %q)", name, old, next)
	case old == NoSecret:
		return "the secret (there was none)"
	case next == NoSecret:
		return "the secret (now there is none)"
	}
	return "the secret"
}

// WithoutSecrets returns a copy in which numbers replace the digests of secrets, which could confirm a guess.
func (l *RouteList) WithoutSecrets() *RouteList {
	public, digests := *l, []string{}
	public.Routes = slices.Clone(l.Routes)
	for i := range public.Routes {
		s := &public.Routes[i]
		s.Settings = slices.Clone(s.Settings)
		for j, setting := range s.Settings {
			if setting.Name == SettingSecret && setting.Value != NoSecret {
				if !slices.Contains(digests, setting.Value) {
					digests = append(digests, setting.Value)
				}
				s.Settings[j].Value = fmt.Sprint("number ", slices.Index(digests, setting.Value)+1)
			}
		}
	}
	return &public
}

// BlindGuards returns the routes whose guard may lack operations because the cluster has lost keys. That lasts until an
// operator ends the gap, or until the lost keys would have ended, which a tombstone puts long after the gap.
func (l *RouteList) BlindGuards() (routes []*RouteState) {
	for i := range l.Routes {
		s := &l.Routes[i]
		if s.Status != RouteActive || !s.IsGuarded() || s.Setting(SettingPays) != "" { // With pays, the service is asked about each order.
			continue
		}
		lostKeys := s.Gap.Cause != "" && (s.Gap.Cause != GapChange || l.Gap.Cause != "")
		// The cluster does not know the tombstone, but the lost keys would have lasted as long as the newest ones.
		wouldBeLive := s.Gap.OpenAt(l.Now) || l.Now-s.Gap.Since < s.GuardedUntil-l.Now
		if l.gapIsPending() || lostKeys && wouldBeLive {
			routes = append(routes, s)
		}
	}
	return routes
}

// ExplainBlindGuards explains the result of BlindGuards. It returns "" if there are none.
func (l *RouteList) ExplainBlindGuards() string {
	routes := l.BlindGuards()
	if len(routes) == 0 {
		return ""
	}
	var digests []string // Without them, the command would also end the gaps that protect other routes.
	for _, s := range routes[:min(len(routes), maxRouteTexts)] {
		digests = append(digests, s.ID)
	}
	return fmt.Sprintf("the guard of %s does not know the keys that the cluster has lost, so a new key can pay their orders again, even with a lookup: "+
		"import those keys with their labels, and then run onced gap end %s; see docs/changes.md#import-the-missing-keys",
		listTitles(routes), strings.Join(digests, " "))
}

// explainOrdersInGap returns a hint if routes with pays lack keys. The cluster does not know whether they have proof.
func (l *RouteList) explainOrdersInGap() []string {
	routes := slices.DeleteFunc(l.InGap(), func(s *RouteState) bool {
		lacksKeys := l.Gap.Cause != "" || s.Gap.Cause == GapBypass
		return !lacksKeys || s.Setting(SettingPays) == ""
	})
	if len(routes) == 0 {
		return nil
	}
	return []string{fmt.Sprintf(reports.HintWarning+"only the lookup of %s knows the orders whose keys the cluster has lost: unless its pays has proof, "+
		"they can be paid again, so import those keys with their orders; see docs/changes.md#import-the-missing-keys", listTitles(routes))}
}
