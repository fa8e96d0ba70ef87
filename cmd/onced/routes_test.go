package main

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/internal/routelist"
)

func TestGapEndAfterItsTime(t *testing.T) {
	s := changeOf("a", "POST /pay", "scope", "route")[0]
	s.Settings = append(s.Settings, routelist.RouteSetting{Name: routelist.SettingOncePer, Value: "order"})
	s.Gap, s.GuardedUntil = routelist.Gap{Cause: routelist.GapRestore, Since: 1, Until: 2}, 9000
	for _, digests := range [][]string{nil, {s.ID}} {
		if routes, err := (&gapEnd{Digests: digests}).choose(listOf([]routelist.RouteState{s})); len(routes) != 1 || err != nil {
			t.Errorf("with the digests %q, the warning about the guard cannot be ended: %v, %v", digests, routes, err)
		}
	}
}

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

func TestAcceptNeverGuesses(t *testing.T) {
	pay, refund := changeOf("a", "POST /pay", "scope", "route"), changeOf("a", "POST /refund", "scope", "route")
	rival, other := changeOf("a", "POST /pay", "secret", "x"), changeOf("b", "POST /pay", "scope", "route")
	retired := changeOf("a", "POST /old", "scope", "route")
	retired[1].Status = routelist.RouteRetired
	for name, c := range map[string]struct {
		list    *routelist.RouteList
		command routesAccept
		want    []string
		err     string
	}{
		"one service":         {listOf(pay, refund, retired), routesAccept{}, []string{pay[1].ID, refund[1].ID}, ""},
		"two services":        {listOf(pay, other), routesAccept{}, nil, "choose with --service"},
		"one of two services": {listOf(pay, other), routesAccept{Service: "b"}, []string{other[1].ID}, ""},
		"an unknown service":  {listOf(pay), routesAccept{Service: "b"}, nil, "nothing to accept"},
		"unnamed services":    {listOf(changeOf("", "POST /a", "scope", "x"), changeOf("", "POST /b", "scope", "x")), routesAccept{}, nil, "different services"},
		"competing":           {listOf(pay, rival), routesAccept{}, nil, "competing changes"},
		"both competitors":    {listOf(pay, rival), routesAccept{Digests: []string{pay[1].ID, rival[1].ID}}, nil, "competing changes"},
		"one competitor":      {listOf(pay, rival), routesAccept{Digests: []string{rival[1].ID}}, []string{rival[1].ID}, ""},
		"retired":             {listOf(retired), routesAccept{}, nil, retired[1].ID},
		"retired by digest":   {listOf(retired), routesAccept{Digests: []string{retired[1].ID}}, []string{retired[1].ID}, ""},
		"running":             {listOf(pay), routesAccept{Digests: []string{pay[0].ID}}, nil, "nothing to accept"},
		"an unknown digest":   {listOf(pay), routesAccept{Digests: []string{"x"}}, nil, "knows no route"},
		"another service":     {listOf(pay), routesAccept{Digests: []string{pay[1].ID}, Service: "b"}, nil, "does not belong"},
	} {
		chosen, err := c.command.choose(c.list)
		if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) || err == nil && !slices.Equal(digestsOf(chosen), c.want) {
			t.Errorf("%s: got %v and the error %v, want %v and %q", name, digestsOf(chosen), err, c.want, c.err)
		}
	}
}

func TestFateOfRetries(t *testing.T) {
	for _, c := range []struct {
		setting, tenant string
		lookup          bool
		want            string
	}{
		{"scope", "single", true, "lookup protects them\n  new keys       wait for 1m1s"},
		{"scope", "header:A", true, "lookup_by_account"},
		{"scope", "single", false, "RUN AGAIN: the route has no lookup"},
		{"key_from", "single", true, "RUN AGAIN: no lookup protects them after a change of key_from"},
		{"fingerprint", "authorization", false, "the advice to stop"},
		{"secret", "header:A", false, "the advice to stop"},
		{"secret", "authorization", false, "RUN AGAIN"},
	} {
		states := changeOf("a", "POST /pay", c.setting, "x")
		states[0].Settings[0].Value, states[1].Settings[0].Value, states[1].Lookup = c.tenant, c.tenant, c.lookup
		states[1].SharedLookup = c.tenant != "single"
		a := routelist.Acceptance{Route: states[1], Changes: []string{c.setting}, Protected: c.lookup && c.setting != "key_from"}
		a.Route.Gap = routelist.Gap{Since: 1000, QuietAt: 61_100, Until: 100_000}
		var text strings.Builder
		if describeAcceptance(&text, listOf(states), &states[1], a); !strings.Contains(text.String(), c.want) {
			t.Errorf("%+v: got\n%s", c, &text)
		}
	}
}

// changedTable is a cluster whose routes have changed while an operator was reading. Any write panics.
type changedTable struct {
	routelist.RouteTable
	list *routelist.RouteList
}

func (c changedTable) ListRoutes(context.Context) (routelist.RouteList, error) { return *c.list, nil }

func TestConfirmationIsForWhatWasShown(t *testing.T) {
	pay, rival := changeOf("a", "POST /pay", "scope", "route"), changeOf("a", "POST /pay", "key_from", "x")
	shown := listOf(pay)
	rival[1].Status, rival[1].LiveUntil, rival[1].Gap = routelist.RouteActive, 2000, routelist.Gap{Since: 1001, Until: 2000}
	table := changedTable{list: listOf(pay, rival)}
	for _, err := range []error{acceptPlan(t.Context(), table, shown, []*routelist.RouteState{&pay[1]}, nil), new(gapEnd).end(t.Context(), table, shown)} {
		if err == nil || !strings.Contains(err.Error(), "in the meantime") {
			t.Errorf("got the error %v", err)
		}
	}
}
