package doctor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

// TestAgreesWithStatus compares the checks that the doctor makes itself, to say more, with those of onced status. It takes
// all other problems from the status.
func TestAgreesWithStatus(t *testing.T) {
	var f Facts
	certificate := func(lifetime, left time.Duration) func() {
		return func() {
			c := &f.Nodes[0].Certificates[0] // The status shares it.
			c.IssuedAt, c.ExpiresAt = onced.InstantOf(f.Now.Add(left-lifetime)), onced.InstantOf(f.Now.Add(left))
		}
	}
	route := func(change func(second *routelist.RouteState)) func() { // It has other settings than the first.
		return func() {
			state := func(id string) routelist.RouteState {
				r := routelist.Route{Service: "a", Name: "POST /pay", Match: "POST /pay", Settings: []routelist.RouteSetting{{Name: "scope", Value: id}}}
				return routelist.RouteState{Route: r, ID: id, Status: routelist.RouteActive, SeenAt: 1, LiveUntil: 2}
			}
			f.Status.Routes = &routelist.RouteList{Now: 1, Routes: []routelist.RouteState{state("1"), state("2")}}
			change(&f.Status.Routes.Routes[1])
		}
	}
	const day = 24 * time.Hour
	for _, tc := range []struct {
		name   string
		change func()
		want   string // what both say, or "" if both find nothing
	}{
		{"before the renewal", certificate(90*day, 14*day+time.Second), ""},
		{"after the renewal", certificate(90*day, 14*day-time.Second), "expires at"},
		{"before the renewal of a short certificate", certificate(4*day, day+time.Second), ""},
		{"after the renewal of a short certificate", certificate(4*day, day-time.Second), "expires at"},
		{"expired", certificate(90*day, -time.Second), "expired at"},
		{"versions", func() { f.Nodes[0].Version, f.Status.Members[0].Version = "v3", "v3" }, "the nodes run different versions"},
		{"refused reload", route(func(s *routelist.RouteState) { s.Status, s.RefusedAt = routelist.RouteWaiting, 1 }), "a reload was refused"},
		{"refused route", route(func(s *routelist.RouteState) { s.Status, s.RefusedAt, s.InUse = routelist.RouteWaiting, 1, true }), "responds with 503"},
		{"doubtful route", route(func(s *routelist.RouteState) { s.Service, s.SeenAt = "", -1e6 }), "runs with other settings"},
	} {
		f = healthy()
		tc.change()
		var doctor []string
		for _, c := range Examine(f).Checks {
			for _, finding := range c.Findings {
				doctor = append(doctor, finding.Problem)
			}
		}
		f.Status.Assess(f.Now)
		status := slices.Concat(f.Status.Problems, f.Status.Hints)
		for command, texts := range map[string][]string{"doctor": doctor, "status": status} {
			if len(texts) != min(len(tc.want), 1) || !strings.Contains(strings.Join(texts, ""), tc.want) {
				t.Errorf("%s: %s says %q, want %q", tc.name, command, texts, tc.want)
			}
		}
	}
}
