package fsm

import "github.com/onced/onced/internal/routelist"

// RoutesAtStart returns the routes as they would be if the gap of WithGap began at the table's time. It returns nil if
// there are none.
func (m Meta) RoutesAtStart() *routelist.RouteList {
	m.beginGap()
	if l := m.RouteList(); len(l.Routes) > 0 {
		return &l
	}
	return nil
}
