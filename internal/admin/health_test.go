package admin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

func TestAssess(t *testing.T) {
	now := time.Date(2026, 12, 24, 3, 0, 0, 0, time.UTC)
	in := func(days int) onced.Instant { return onced.InstantOf(now.AddDate(0, 0, days)) }
	member := func(id, role string, change ...func(*Member)) Member {
		m := Member{ID: id, Role: role, Voter: true, AppliedIndex: 5000, MemberInfo: MemberInfo{Version: "v1", DiskFreeBytes: 1000, DiskMinBytes: 100}}
		for _, f := range change {
			f(&m)
		}
		return m
	}
	certificate := func(from, to int) func(*Member) {
		return func(m *Member) {
			m.Certificates = []Certificate{{Name: "http_tls_cert", IssuedAt: in(from), ExpiresAt: in(to)}}
		}
	}
	unknown := []UnknownKeys{{Route: "POST /pay", Count: 1, Since: in(-1)}}
	for _, tc := range []struct {
		name     string
		n1, n2   Member // n3 is always the same
		health   Health
		problems []string // the beginning of each
		hint     string   // a part of it
		unknown  []UnknownKeys
	}{
		{"all is well", member("n1", "leader"), member("n2", "follower"), Healthy, nil, "", nil},
		{"from an older release", member("n1", "leader"), Member{ID: "n2", Role: "follower", Voter: true}, Healthy, nil, "", nil},
		{"one is down", member("n1", "leader"), member("n2", "down"), Degraded, []string{"n2 is down: start it again"}, "", nil},
		{"one is down, and tables differ", member("n1", "leader", func(m *Member) { m.Findings = []Finding{{FindingTablesDiffer, "so"}} }),
			member("n2", "down"), Degraded, []string{"so", "n2 does not respond"}, "", nil},
		{"the leader is down", member("n1", "down"), member("n2", "follower"), Degraded, []string{"there is no leader: ", "n1 is down: "}, "", nil},
		{"two are down", member("n1", "down"), member("n2", "down"), NoMajority, []string{"protected requests are refused, because n3 cannot reach n1 and n2: "}, "", nil},
		{"not ready", member("n1", "leader"), member("n2", "follower", func(m *Member) { m.NotReady = "so" }), Degraded, []string{"n2 is not ready: so"}, "", nil},
		{"behind", member("n1", "leader"), member("n2", "follower", func(m *Member) { m.AppliedIndex = 100 }), Degraded, []string{"n2 is 4900 log entries behind: "}, "", nil},
		{"little space", member("n1", "leader"), member("n2", "follower", func(m *Member) { m.DiskFreeBytes = 199 }), Degraded, []string{"the disk of n2 is nearly full: "}, "", nil},
		{"certificate", member("n1", "leader", certificate(-76, 14)), member("n2", "follower"), Healthy, nil, "", nil},
		{"certificate ends soon", member("n1", "leader", certificate(-77, 13)), member("n2", "follower"), Degraded,
			[]string{"the certificate of n1 in http_tls_cert expires at 2027-01-06T03:00:00Z: replace the file"}, "", nil},
		{"certificate for a short time", member("n1", "leader", certificate(-4, 2)), member("n2", "follower"), Healthy, nil, "", nil},
		{"certificate has expired", member("n1", "leader", certificate(-4, -1)), member("n2", "follower"), Degraded,
			[]string{"the certificate of n1 in http_tls_cert expired at 2026-12-23T03:00:00Z: "}, "", nil},
		{"upgrade", member("n1", "leader"), member("n2", "follower", func(m *Member) { m.Version = "v2" }), Healthy, nil, "different versions (v1, v2)", nil},
		{"too old", member("n1", "leader"), member("n2", "follower", func(m *Member) { m.MaxFeatureLevel = 11 }), Degraded,
			[]string{"n2 runs a release before 1.3.0"}, "", nil},
		{"unknown keys", member("n1", "leader"), member("n2", "follower"), Healthy, nil, "add a lookup", unknown},
	} {
		s := ClusterStatus{NodeID: "n3", Role: "follower", Leader: "n1", CommitIndex: 5000, Members: []Member{tc.n1, tc.n2, member("n3", "follower")}, UnknownKeys: tc.unknown}
		s.Assess(now)
		if s.Health != tc.health || s.Problems == nil || !slices.EqualFunc(s.Problems, tc.problems, strings.HasPrefix) {
			t.Errorf("%s: %s %q, want %s %q", tc.name, s.Health, s.Problems, tc.health, tc.problems)
		}
		if hints := strings.Join(s.Hints, "\n"); !strings.Contains(hints, tc.hint) || tc.hint == "" && hints != "" {
			t.Errorf("%s: hints %q, want %q", tc.name, hints, tc.hint)
		}
	}
}

// TestNotMigrated verifies that a forgotten node is not taken for one that has lost its data.
func TestNotMigrated(t *testing.T) {
	old := func(id string) Member { return Member{ID: id, Voter: true, Role: "down", NotReady: NotMigrated} }
	for _, second := range []Member{old("n2"), {ID: "n2", Voter: true, Role: "follower"}} {
		s := ClusterStatus{NodeID: "n3", Leader: "n3", Members: []Member{old("n1"), second, {ID: "n3", Voter: true, Role: "leader"}}}
		s.Assess(time.Now())
		got := strings.Join(s.Problems, "\n")
		if s.Health == Healthy || !strings.Contains(got, "n1 still runs onced 0.1.0") || strings.Contains(got, "recover") || strings.Contains(got, "replace") {
			t.Errorf("%s:\n%s", s.Health, got)
		}
	}
}

func TestAssessRoutes(t *testing.T) {
	const now onced.Instant = 1_000_000
	var l routelist.RouteList
	var old, next *routelist.RouteState
	refuse := func(inUse bool) { next.RefusedAt, next.InUse = now, inUse }
	restore := func() {
		l.Gap = routelist.Gap{Cause: routelist.GapRestore, Since: now, QuietAt: now + 1500, Until: now + 60_000}
		old.Gap = l.Gap
	}
	accept := func(setting string, lookup bool) {
		old.Settings[0].Name, next.Settings[0].Name, next.Lookup = setting, setting, lookup
		old.Status, next.Status, next.Replaces, next.AcceptedAt = routelist.RouteRetired, routelist.RouteActive, []string{old.ID}, now
		next.Gap = routelist.Gap{Cause: routelist.GapChange, Since: now, QuietAt: now, Until: now + 60_000}
	}
	guard := func(name string) {
		old.Settings, old.Lookup = append(old.Settings, routelist.RouteSetting{Name: name, Value: "order"}), true
	}
	after := func(ms, keysLast onced.Instant) {
		l.Now, l.Gap, old.GuardedUntil = now+ms, routelist.Gap{}, now+ms+keysLast
	}
	const blind = `healthy\nwarning: the guard of the route "POST /pay" of the service a does not know.*labels.*onced gap end \w+;.*`
	const end, exposed = `\nto end the gap early.*$`, `\nwarning: the cluster has a gap in its keys, and no lookup protects the route "POST /pay" of the service a, `
	for i, c := range []struct {
		change func()
		want   string // a regular expression for the health, the problems, and the hints, each in one line
	}{
		{func() {}, `healthy$`},
		{func() { refuse(false) }, `healthy\na reload was refused: .*keeps its old settings.*scope.*$`},
		{func() { refuse(true) }, `degraded\nthe route "POST /pay" of the service a responds with 503.*onced routes accept.*$`},
		{func() { refuse(true); l.Now += 30_000 }, `healthy$`},
		{func() { refuse(true); old.Service, next.Service = "a\n\x1b", "a\n\x1b" }, `degraded\n[^\x1b\n]*$`},
		{func() { old.Service, next.Status, next.SeenAt = "", routelist.RouteActive, now }, `healthy\nwarning: .*scope \("1" to "2"\).*$`},
		{restore, `healthy\nthe cluster has a gap until 1970-01-01T00:17:40Z, because it was restored.*record of` + exposed + `so retries.*; if you use.*the API or middleware without a lookup.*onced import.*` + end},
		{func() { restore(); old.Lookup = true }, `healthy\n.*new keys wait for another 2s\nwarning: .*, and if you use.*the API or middleware without a lookup.*` + end},
		{func() { l.Gap = routelist.Gap{Cause: routelist.GapRecover} }, `healthy\nthe cluster has a gap, because it was recovered.*run a key` + exposed + `.*` + end},
		{func() { restore(); guard(routelist.SettingOncePer) }, blind + `\nthe cluster has a gap.*\n.*once_per in middleware.*` + end},
		{func() { l.Gap = routelist.Gap{Cause: routelist.GapRestore}; guard(routelist.SettingOncePer) }, blind + `\n.*\n.*` + end},
		{func() { restore(); guard(routelist.SettingOncePer); guard(routelist.SettingPays) }, `healthy\nwarning: only the lookup of the route "POST /pay".*proof.*\nthe cluster has a gap.*\n.*` + end},
		{func() { restore(); guard(routelist.SettingOncePer); after(99_000, 100_000) }, blind + `$`},
		{func() { restore(); guard(routelist.SettingOncePer); after(100_000, 100_000) }, `healthy$`},
		{func() {
			guard(routelist.SettingOncePer)
			old.Gap = routelist.Gap{Cause: routelist.GapChange, Since: now, Until: now + 1}
		}, `healthy\nthere is a gap.*` + end},
		{func() { accept("scope", true) }, `healthy\nthere is a gap until .*accepted.*no longer wait` + end},
		{func() { accept("scope", false) }, `healthy\nthere is a gap.*` + exposed + `so retries.*` + end},
		{func() { accept(routelist.SettingKeyFrom, true) }, `healthy\nthere is a gap.*` + exposed + `so retries.*` + end},
		{func() { accept("fingerprint", false) }, `healthy\nthere is a gap.*` + end},
		{func() { accept("scope", false); l.Now += 60_000 }, `healthy$`},
		{func() {
			restore()
			for i := range 100 {
				l.Routes = append(l.Routes, routelist.RouteState{Route: routelist.Route{Match: fmt.Sprint("POST /", i)}, ID: fmt.Sprint("z", i), Gap: l.Gap})
			}
		}, `healthy\n.*\nwarning: .{0,200}96 more routes.*` + end},
	} {
		route := func(scope string) routelist.Route {
			return routelist.Route{Service: "a", Name: "POST /pay", Match: "POST /pay", Settings: []routelist.RouteSetting{{Name: "scope", Value: scope}}}
		}
		l = routelist.RouteList{Now: now, Checked: true, Routes: []routelist.RouteState{
			{Route: route("1"), ID: "1", Status: routelist.RouteActive, SeenAt: now - 1, LiveUntil: 2 * now},
			{Route: route("2"), ID: "2", Status: routelist.RouteWaiting, LiveUntil: 2 * now},
		}}
		old, next = &l.Routes[0], &l.Routes[1]
		c.change()
		s := ClusterStatus{NodeID: "n1", Leader: "n1", Routes: &l}
		s.Assess(time.Now())
		got := strings.Join(append(append([]string{string(s.Health)}, s.Problems...), s.Hints...), "\n")
		if !regexp.MustCompile("^" + c.want).MatchString(got) {
			t.Errorf("case %d: got\n%s\nwant\n%s", i, got, c.want)
		}
	}
}
