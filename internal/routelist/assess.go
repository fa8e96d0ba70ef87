package routelist

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/reports"
)

// maxRouteTexts is how many routes the status lists for each topic.
const maxRouteTexts = 5

// Assess describes the routes that need an operator, and the gaps. A gap is no problem, because it follows every restore.
// l can be nil. private are the cluster's private services.
func (l *RouteList) Assess(private ...string) (problems, hints []string) {
	if l == nil {
		return nil, nil
	}
	var failing, waiting []string
	for i := range l.Routes {
		switch r := &l.Routes[i]; {
		case !l.Requested(r):
		case r.InUse:
			failing = append(failing, l.ExplainRefusal(r.Claim()))
		default:
			waiting = append(waiting, "a reload was refused: "+l.ExplainRefusal(r.Claim()))
		}
	}
	var doubts []string
	for _, r := range l.Doubtful() {
		doubts = append(doubts, reports.HintWarning+l.ExplainDoubt(r))
	}
	problems = append(problems, limitTexts(failing, "routes respond with 503")...)
	var unguarded []string
	for _, r := range l.Unguarded() {
		unguarded = append(unguarded, l.ExplainUnguarded(r))
	}
	problems = append(problems, limitTexts(unguarded, "routes run without their guard")...)
	if blind := l.ExplainBlindGuards(); blind != "" {
		hints = append(hints, reports.HintWarning+blind)
	}
	return problems, slices.Concat(hints, l.explainOrdersInGap(), l.explainGaps(private), limitTexts(waiting, "reloads were refused"), limitTexts(doubts, "routes may hide live keys"))
}

// Doubtful returns the running routes for which MayHide finds others. Of two that find each other, it returns the one that
// was seen last, because the other may have stopped.
func (l *RouteList) Doubtful() (doubtful []*RouteState) {
	var running []*RouteState
	for i := range l.Routes {
		if l.Running(&l.Routes[i]) {
			running = append(running, &l.Routes[i])
		}
	}
	slices.SortStableFunc(running, func(a, b *RouteState) int { return cmp.Compare(b.SeenAt, a.SeenAt) })
	reported := map[[2]string]bool{}
	for _, s := range running {
		others := l.MayHide(s)
		if slices.ContainsFunc(others, func(o *RouteState) bool { return !reported[[2]string{o.ID, s.ID}] }) {
			doubtful = append(doubtful, s)
			for _, o := range others {
				reported[[2]string{s.ID, o.ID}] = true
			}
		}
	}
	return doubtful
}

// MovesKeys reports whether a request can have another ID with the settings of r than with those of old. Otherwise, its
// retry still finds its record, and only the fingerprint can differ.
func (r *Route) MovesKeys(old *Route) bool {
	return slices.ContainsFunc(r.Changes(old), func(name string) bool {
		return name != "fingerprint" && name != "contract" && !IsGuardSetting(name) && (name != SettingSecret || TenantUsesSecret(r.Setting("tenant")))
	})
}

// TenantUsesSecret reports whether a value of the gateway's account option makes tenants depend on the gateway's secret.
func TenantUsesSecret(option string) bool {
	return option == "authorization" || strings.HasPrefix(option, "cookie:")
}

// gapIsPending reports whether a restored cluster has not written the entry yet with which its gap begins.
func (l *RouteList) gapIsPending() bool { return l.Gap.Cause != "" && l.Gap.Since == 0 }

// InGap returns the routes that have a gap or get one with the next entry, ordered by service and name.
func (l *RouteList) InGap() (routes []*RouteState) {
	for i := range l.Routes {
		if s := &l.Routes[i]; s.Gap.OpenAt(l.Now) || l.gapIsPending() && s.Status == RouteActive {
			routes = append(routes, s)
		}
	}
	slices.SortStableFunc(routes, func(a, b *RouteState) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Name, b.Name))
	})
	return routes
}

// Wait returns for how much longer new keys wait on any of the routes, rounded up to seconds.
func (l *RouteList) Wait(routes ...*RouteState) (wait time.Duration) {
	for _, s := range routes {
		if s.Lookup {
			wait = max(wait, s.Gap.QuietAt.Sub(l.Now))
		}
	}
	return (wait + time.Second - 1).Truncate(time.Second)
}

var gapReasons = map[GapCause]string{
	GapRestore:  "it was restored from a backup",
	GapRecover:  "it was recovered from one node",
	GapLostKeys: "it has lost keys",
	GapChange:   "an operator has accepted a change of settings",
	GapBypass:   "an operator has reported requests that ran without a record",
}

// explainGaps says which gaps are open, what they do not protect, and what an operator can do.
func (l *RouteList) explainGaps(private []string) (hints []string) {
	routes := l.InGap()
	if l.Gap.Cause == "" && len(routes) == 0 {
		return nil
	}
	var exposed []*RouteState
	byCause := map[GapCause][]*RouteState{}
	for _, s := range routes {
		byCause[s.Gap.Cause] = append(byCause[s.Gap.Cause], s)
		if l.isExposed(s) {
			exposed = append(exposed, s)
		}
	}
	if l.Gap.Cause != "" {
		hints = append(hints, fmt.Sprintf("the cluster has a gap%s, because %s: operations may have run that it has no record of%s",
			untilText(l.Gap.Until), cmp.Or(gapReasons[l.Gap.Cause], "of an event that this release does not know"), l.lookupText(routes)))
	}
	for _, cause := range []GapCause{GapChange, GapBypass} { // These concern single routes.
		affected := byCause[cause]
		if len(affected) == 0 {
			continue
		}
		last := slices.MaxFunc(affected, func(a, b *RouteState) int { return cmp.Compare(a.Gap.Until, b.Gap.Until) })
		hints = append(hints, fmt.Sprintf("there is a gap%s for %s, because %s%s",
			untilText(last.Gap.Until), listTitles(affected), gapReasons[cause], l.lookupText(affected)))
	}
	var risks []string
	if len(exposed) > 0 {
		risks = append(risks, "no lookup protects "+listTitles(exposed)+", so retries of missing keys run again")
	}
	if l.Gap.Cause != "" { // The cluster knows the routes of gateways, but not its other callers.
		risks = append(risks, "if you use the Redis port, gateways of earlier releases, or the API or middleware without a lookup, "+
			"their missing keys can run again, and once_per in middleware lets a new key pay their orders again")
	}
	if len(risks) > 0 {
		hints = append(hints, reports.HintWarning+"the cluster has a gap in its keys, and "+strings.Join(risks, "; ")+": "+
			"copy those keys from your service with onced import; see docs/changes.md#import-the-missing-keys")
	}
	const end = "to end the gap early, when no client retries a missing key anymore, run onced gap end"
	if len(private) == 0 {
		return append(hints, end)
	}
	for _, service := range append([]string{onced.DefaultService}, private...) {
		if own := l.Of(service); own.Gap.Cause != "" || own.InGap() != nil {
			hints = append(hints, end+" --service "+service)
		}
	}
	return hints
}

// isExposed reports whether retries can run again during the gap of a route.
func (l *RouteList) isExposed(s *RouteState) bool {
	if !s.Lookup && (s.Gap.Cause != GapChange || l.Gap.Cause != "") {
		return true
	}
	known := false
	for _, digest := range s.Replaces {
		if old := l.Find(digest); old != nil && old.Status == RouteRetired && old.LiveUntil > l.Now {
			if known = true; s.MovesKeys(&old.Route) && (!s.Lookup || s.Setting(SettingKeyFrom) != old.Setting(SettingKeyFrom)) {
				return true
			}
		}
	}
	return !known && !s.Lookup
}

// lookupText says what the lookups of routes in a gap do. It returns "" if they have none.
func (l *RouteList) lookupText(routes []*RouteState) string {
	const asks = "; routes with a lookup ask their service before they run a key"
	switch wait := l.Wait(routes...); {
	case l.gapIsPending():
		return asks
	case wait > 0:
		return fmt.Sprintf("%s, and their new keys wait for another %s", asks, wait)
	case slices.ContainsFunc(routes, func(s *RouteState) bool { return s.Lookup }):
		return asks + ", and their new keys no longer wait"
	}
	return ""
}

func untilText(until onced.Instant) string {
	if until == 0 { // The gap is pending.
		return ""
	}
	return " until " + until.Time().Format(time.RFC3339)
}

func listTitles(routes []*RouteState) string {
	var titles []string
	for _, s := range routes {
		titles = append(titles, s.Title())
	}
	return strings.Join(limitTexts(titles, "routes"), ", ")
}

// limitTexts returns the first of the distinct texts, followed by the number of the others. Callers of the API choose the
// names in them, so it replaces the characters that could confuse a terminal.
func limitTexts(texts []string, others string) []string {
	slices.Sort(texts)
	if texts = slices.Compact(texts); len(texts) > maxRouteTexts+1 {
		texts = append(texts[:maxRouteTexts], fmt.Sprintf("%d more %s (onced routes lists all)", len(texts)-maxRouteTexts, others))
	}
	for i, text := range texts {
		texts[i] = strings.Map(func(r rune) rune {
			if !unicode.IsGraphic(r) {
				return unicode.ReplacementChar
			}
			return r
		}, text)
	}
	return texts
}
