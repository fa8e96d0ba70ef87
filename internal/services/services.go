// Package services tells the services of a cluster apart by the routes that their gateways announce
// (docs/cluster.md#several-services).
package services

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
)

// Differ reports whether two routes of one list belong to different services. If a name is missing, the secrets decide,
// so a service remains the same when it gets its name.
func Differ(a, b *onced.RouteState) bool {
	switch {
	case a.Service != "" && a.Service == b.Service:
		return false
	case a.Named() && b.Named():
		return true
	case slices.Contains(a.Replaces, b.ID), slices.Contains(b.Replaces, a.ID): // The service has changed its settings.
		return false
	}
	return a.Setting(onced.SettingSecret) != b.Setting(onced.SettingSecret)
}

// Cure says what to do about a result of SharedNames.
const Cure = "unless they mean the same orders, give each service its own name in pays, once_per, or one_at_a_time; " +
	"see docs/cluster.md#several-services"

// guardName matches the quoted name in a result of onced.DescribeGuard.
var guardName = regexp.MustCompile(`, name (".*")`)

// SharedNames describes the names of orders and guards that different running services use. concerns selects the
// routes to report on.
func SharedNames(l *onced.RouteList, concerns func(digest string) bool) (texts []string) {
	for name, routes := range routesByGuardName(l) {
		name = strings.Replace(name, `"pays:`, `"`, 1) // see onced.OrderGuard.Guard
		for _, route := range routes {
			other := slices.IndexFunc(routes, func(r *onced.RouteState) bool { return Differ(route, r) })
			if other < 0 || !concerns(route.ID) {
				continue
			}
			titles := []string{route.Title(), routes[other].Title()}
			texts = append(texts, fmt.Sprintf("two services share the name %s for their orders or guards, "+
				"so an order of one can block an equal order of the other, or count as done: %s and %s",
				name, slices.Min(titles), slices.Max(titles)))
		}
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

func routesByGuardName(l *onced.RouteList) map[string][]*onced.RouteState {
	routes := map[string][]*onced.RouteState{}
	for i := range l.Routes {
		route := &l.Routes[i]
		for _, setting := range route.Settings {
			name := guardName.FindStringSubmatch(setting.Value)
			if name != nil && onced.IsGuardSetting(setting.Name) && l.Running(route) {
				routes[name[1]] = append(routes[name[1]], route)
			}
		}
	}
	return routes
}
