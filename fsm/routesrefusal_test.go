package fsm

import (
	"testing"

	"github.com/onced/onced/internal/routelist"
)

// TestRefusalStaysInUse lets one gateway respond with 503 while another waits with a reload of the same settings. If the
// second one hid the first, the status would flap, and the alert would never fire.
func TestRefusalStaysInUse(t *testing.T) {
	route := func(scope string) routelist.Route {
		return routelist.Route{Service: "a", Name: "POST /pay", Settings: []routelist.RouteSetting{{Name: "scope", Value: scope}}}
	}
	e, next := editRoutes(Meta{Clock: 1_000_000}), route("2")
	e.claim(routelist.RouteClaim{Route: route("1"), Purpose: routelist.ClaimUse}, false)
	e.Routes[0].LiveUntil = 2 * e.Now
	for second := range 60 {
		e.Now += 1000
		e.claim(routelist.RouteClaim{Route: next, Purpose: routelist.ClaimWait}, false)
		s := e.Find(next.Digest())
		if !e.Requested(s) || second > 0 && second <= 30 && !s.InUse || second > 45 && s.InUse {
			t.Fatalf("after %d seconds: %+v", second, s)
		}
		if second < 30 {
			e.claim(routelist.RouteClaim{Route: next, Purpose: routelist.ClaimUse}, false)
		}
	}
}
