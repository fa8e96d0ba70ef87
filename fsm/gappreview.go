package fsm

import "github.com/onced/onced"

// RoutesAtStart returns the routes as they would be if the gap of WithGap began at the table's time. It returns nil if
// there are none.
func (m Meta) RoutesAtStart() *onced.RouteList {
	m.beginGap()
	if l := m.RouteList(); len(l.Routes) > 0 {
		return &l
	}
	return nil
}
