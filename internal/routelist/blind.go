package routelist

import (
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/internal/reports"
)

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
