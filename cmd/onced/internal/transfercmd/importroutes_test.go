package transfercmd

import (
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/internal/routelist"
)

// changeOf returns a list with a running route that has live keys, and one that a gateway asks for instead.
func changeOf(service, match, setting, value string) []routelist.RouteState {
	route := routelist.Route{Service: service, Name: match, Match: match, Settings: []routelist.RouteSetting{
		{Name: "tenant", Value: "single"}, {Name: "secret", Value: "none"}, {Name: "scope", Value: "account"}, {Name: "key_from", Value: "header"}, {Name: "fingerprint", Value: "body"},
	}}
	old := routelist.RouteState{Route: route, ID: route.Digest(), Status: routelist.RouteActive, LiveUntil: 2000, SeenAt: 1000}
	route.Settings = slices.Clone(route.Settings)
	route.Settings[slices.IndexFunc(route.Settings, func(s routelist.RouteSetting) bool { return s.Name == setting })].Value = value
	return []routelist.RouteState{old, {Route: route, ID: route.Digest(), Status: routelist.RouteWaiting, RefusedAt: 1000, Replaces: []string{old.ID}}}
}

func listOf(states ...[]routelist.RouteState) *routelist.RouteList {
	all := slices.Concat(states...)
	slices.SortFunc(all, func(a, b routelist.RouteState) int { return strings.Compare(a.ID, b.ID) })
	return &routelist.RouteList{Now: 1000, Checked: true, Routes: slices.CompactFunc(all, func(a, b routelist.RouteState) bool { return a.ID == b.ID })}
}

func TestCheckAnnounced(t *testing.T) {
	stopped := changeOf("", "POST /pay", "scope", "route")
	stopped[0].SeenAt, stopped[1].SeenAt, stopped[1].Status = -1_000_000, 1000, routelist.RouteActive
	a, b := changeOf("a", "POST /pay", "scope", "route"), changeOf("b", "POST /pay", "scope", "route")
	for name, c := range map[string]struct {
		list *routelist.RouteList
		file routelist.Route
		ok   bool
	}{
		"a new route":                    {listOf(), a[0].Route, true},
		"the running settings":           {listOf(a), a[0].Route, true},
		"another fingerprint":            {listOf(a), changeOf("a", "POST /pay", "fingerprint", "x")[1].Route, true},
		"another service":                {listOf(a), b[1].Route, true},
		"a refused change":               {listOf(a), a[1].Route, false},
		"a file without the name":        {listOf(a), stopped[1].Route, false},
		"an unnamed service that fits":   {listOf(a, stopped), a[1].Route, false},
		"the file of a stopped gateway":  {listOf(stopped), stopped[0].Route, false},
		"the file of the one that is up": {listOf(stopped), stopped[1].Route, true},
	} {
		if err := checkAnnounced(c.list, &c.file); (err == nil) != c.ok {
			t.Errorf("%s: got the error %v", name, err)
		}
	}
}
