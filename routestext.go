package onced

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// This file explains routes to operators, for the gateway's log and for the status. The texts do not contain the time, so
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
	if r.Named() {
		return fmt.Sprintf("the route %q of the service %s", r.Match, r.Service)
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

// DescribeChange names a setting with its two values, such as `tenant ("single" to "authorization")`.
func DescribeChange(name string, from, to *Route) string {
	old, next := from.Setting(name), to.Setting(name)
	switch {
	case IsGuardSetting(name):
		return fmt.Sprintf("%s (from [%s] to [%s])", name, cmp.Or(old, "none"), cmp.Or(next, "none"))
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
