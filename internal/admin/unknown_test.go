package admin

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/onced/onced"
)

var start = onced.InstantOf(time.Date(2020, 1, 31, 10, 0, 0, 0, time.UTC))

func groupsOf(records ...onced.Record) []UnknownGroup {
	var g UnknownGroups
	for _, r := range records {
		g.Add(r)
	}
	return g.List()
}

func TestReasons(t *testing.T) {
	for _, c := range []struct {
		a, b   string
		groups int
	}{
		{"read tcp 10.0.0.1:51234->10.0.0.2:80: reset", "read tcp 10.0.0.11:4000->10.0.0.3:8080: reset", 1},
		{"read tcp [::1]:51234->[fe80::a%eth0]:80: reset", "read tcp 10.0.0.1:4000->10.0.0.3:80: reset", 1},
		{"connect ECONNREFUSED ::1:3000", "connect ECONNREFUSED fd00::ab:3001", 1},
		{"dial pay-1.internal:443: timeout", "dial pay:8443: timeout", 1},
		{"Pool(host='10.0.0.1', port=80): <object at 0x7f3a2c1d9e50>", "Pool(host='10.0.0.2', port=81): <object at 0x7f3a2c1d0000>", 1},
		{"stream error: stream ID 7", "stream error: stream ID 11", 1},
		{"port 80 is closed", "port 81 is closed", 1},
		{"responded with status 500", "responded with status 502", 2},
		{"status:500", "status:502", 2},
		{"Bank::declined", "Bank::failed", 2},
		{"10.0.0.1:80: reset", "10.0.0.1:80: timeout", 2},
	} {
		if got := groupsOf(onced.Record{UnknownReason: c.a}, onced.Record{UnknownReason: c.b}); len(got) != c.groups {
			t.Errorf("%q and %q: got %+v", c.a, c.b, got)
		}
	}
}

func TestPauseSeparatesIncidents(t *testing.T) {
	var records []onced.Record
	for _, minute := range []time.Duration{33, 5, 1440, 23, 14, 34} {
		records = append(records, onced.Record{CreatedAt: start.Add(minute * time.Minute)})
	}
	var got []string
	for _, g := range groupsOf(records...) {
		got = append(got, fmt.Sprint(g.Count, g.First.Sub(start).Minutes(), g.Last.Sub(start).Minutes()))
	}
	if want := []string{"3 5 23", "2 33 34", "1 1440 1440"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestIDSelectsExactlyItsGroup(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	kinds := []onced.Record{{}, {Route: "a"}, {UnknownReason: "a"}, {RouteDigest: "a"}, {Imported: true}, {Unfinished: true},
		{Step: &onced.Step{Name: "a"}}, {Lookup: &onced.Lookup{Name: "a"}}}
	if got := groupsOf(kinds...); len(got) != len(kinds) {
		t.Errorf("different kinds share a group: %+v", got)
	}
	var records []onced.Record
	for i := range 300 {
		r := kinds[i%len(kinds)]
		r.CreatedAt = start.Add(time.Duration(random.Int64N(int64(4 * time.Hour))))
		r.ReportedUnknownAt = r.CreatedAt.Add(time.Duration(random.Int64N(int64(time.Hour))))
		records = append(records, r)
	}
	for _, g := range groupsOf(records...)[:maxGroups] {
		var s GroupSelector
		if err := s.UnmarshalText([]byte(g.ID)); err != nil {
			t.Fatal(err)
		}
		selected := slices.DeleteFunc(slices.Clone(records), func(r onced.Record) bool { return !s.Selects(r) })
		if got := groupsOf(selected...); len(got) != 1 || got[0] != g {
			t.Fatalf("%+v selects %+v", g, got)
		}
		retried := selected[0]
		retried.ReportedUnknownAt = start.Add(6 * time.Hour)
		if s.Selects(retried) {
			t.Errorf("%s selects a later attempt", g.ID)
		}
		for end := range len(g.ID) {
			if new(GroupSelector).UnmarshalText([]byte(g.ID[:end])) == nil {
				t.Errorf("%q is accepted", g.ID[:end])
			}
		}
	}
}

func TestEveryKeyHasItsOwnReason(t *testing.T) {
	var g UnknownGroups
	for i := range maxKinds + 100 {
		g.Add(onced.Record{UnknownReason: fmt.Sprint(i)})
	}
	got := g.List()
	rest := UnknownGroup{Reason: "(all others)", Count: maxKinds + 100 - maxGroups}
	if len(g.kinds) != maxKinds || len(got) != maxGroups+1 || got[maxGroups] != rest {
		t.Errorf("got %d kinds and %+v", len(g.kinds), got)
	}
}

func BenchmarkAdd(b *testing.B) {
	var g UnknownGroups
	for b.Loop() {
		g.Add(onced.Record{UnknownReason: "the connection to the service broke: read tcp 10.0.0.1:51234->10.0.0.2:80: connection reset by peer"})
	}
}
