package cli

import (
	"cmp"
	"slices"

	"github.com/onced/onced/internal/routelist"
)

// RoutesWhere returns the routes that keep selects, ordered by service and route.
func RoutesWhere(l *routelist.RouteList, keep func(*routelist.RouteState) bool) (routes []*routelist.RouteState) {
	for i := range l.Routes {
		if keep(&l.Routes[i]) {
			routes = append(routes, &l.Routes[i])
		}
	}
	slices.SortStableFunc(routes, func(a, b *routelist.RouteState) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Status, b.Status))
	})
	return routes
}
