package routelist

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// This file tells the services of a cluster apart by the routes that their gateways announce
// (docs/cluster.md#several-services).

// Of returns the part of the list that concerns a service. The service "" stands for the whole cluster.
func (l RouteList) Of(service string) RouteList {
	if service == "" {
		return l
	}
	l.Routes = slices.DeleteFunc(slices.Clone(l.Routes), func(s RouteState) bool { return !stored.InService(s.ID, service) })
	if slices.Contains(l.GapEnded, service) {
		l.Gap = Gap{}
	}
	l.GapEnded = nil
	return l
}

// CheckMove refuses the first claim of a gateway that seems to have live keys in another service, because it has the same name
// or the same digest there. Someone has probably given it the wrong token.
func (l *RouteList) CheckMove(r Route) error {
	isLive, digest := false, onced.LocalTenant(r.Digest())
	for i := range l.Routes {
		s := &l.Routes[i]
		switch {
		case s.Service != r.Service || !r.Named() && onced.LocalTenant(s.ID) != digest:
		case s.Private == r.Private:
			return nil
		default:
			isLive = isLive || s.LiveUntil > l.Now
		}
	}
	if !isLive {
		return nil
	}
	return onced.Problemf(onced.CodeForbidden, "a gateway like this one has live keys in another service than its token's, so their retries would run again: "+
		"use a token of that service, or, if this is another gateway, give it its own name with service in the gateway block")
}

// ServicesDiffer reports whether two routes of one list belong to different services. If a name is missing, the secrets decide,
// so a service remains the same when it gets its name.
func ServicesDiffer(a, b *RouteState) bool {
	switch {
	case a.Service != "" && a.Service == b.Service:
		return false
	case a.Named() && b.Named():
		return true
	case slices.Contains(a.Replaces, b.ID), slices.Contains(b.Replaces, a.ID): // The service has changed its settings.
		return false
	}
	return a.Setting(SettingSecret) != b.Setting(SettingSecret)
}

// SharedNameCure says what to do about a result of SharedNames.
const SharedNameCure = "unless they mean the same orders, give each service its own name in pays, once_per, or one_at_a_time; " +
	"see docs/upgrade.md#services-that-already-share"

// guardName matches the quoted name in a result of routelist.DescribeGuard.
var guardName = regexp.MustCompile(`, name (".*")`)

// SharedNames describes the names of orders and guards that different running services use. concerns selects the
// routes to report on.
func SharedNames(l *RouteList, concerns func(digest string) bool) (texts []string) {
	for name, routes := range routesByGuardName(l) {
		name = strings.Replace(name, `"pays:`, `"`, 1) // see onced.OrderGuard.Guard
		for _, route := range routes {
			other := slices.IndexFunc(routes, func(r *RouteState) bool { return r.Private == route.Private && ServicesDiffer(route, r) })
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

func routesByGuardName(l *RouteList) map[string][]*RouteState {
	routes := map[string][]*RouteState{}
	for i := range l.Routes {
		route := &l.Routes[i]
		for _, setting := range route.Settings {
			name := guardName.FindStringSubmatch(setting.Value)
			if name != nil && IsGuardSetting(setting.Name) && l.Running(route) {
				routes[name[1]] = append(routes[name[1]], route)
			}
		}
	}
	return routes
}
