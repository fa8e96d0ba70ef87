package onced

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestAssessRoutes(t *testing.T) {
	const now Instant = 1_000_000
	var l RouteList
	var old, next *RouteState
	refuse := func(inUse bool) { next.RefusedAt, next.InUse = now, inUse }
	restore := func() {
		l.Gap = Gap{Cause: GapRestore, Since: now, QuietAt: now + 1500, Until: now + 60_000}
		old.Gap = l.Gap
	}
	accept := func(setting string, lookup bool) {
		old.Settings[0].Name, next.Settings[0].Name, next.Lookup = setting, setting, lookup
		old.Status, next.Status, next.Replaces, next.AcceptedAt = RouteRetired, RouteActive, []string{old.ID}, now
		next.Gap = Gap{Cause: GapChange, Since: now, QuietAt: now, Until: now + 60_000}
	}
	const end, exposed = `\nto end the gap early.*$`, `\nwarning: in this gap, no lookup protects the route "POST /pay" of the service a, `
	for i, c := range []struct {
		change func()
		want   string // a regular expression for the health, the problems, and the hints, each in one line
	}{
		{func() {}, `healthy$`},
		{func() { refuse(false) }, `healthy\na reload was refused: .*keeps its old settings.*scope.*$`},
		{func() { refuse(true) }, `degraded\nthe route "POST /pay" of the service a responds with 503.*onced routes accept.*$`},
		{func() { refuse(true); l.Now += 30_000 }, `healthy$`},
		{func() { refuse(true); old.Service, next.Service = "a\n\x1b", "a\n\x1b" }, `degraded\n[^\x1b\n]*$`},
		{func() { old.Service, next.Status, next.SeenAt = "", RouteActive, now }, `healthy\nwarning: .*scope \("1" to "2"\).*$`},
		{restore, `healthy\nthe cluster has a gap until 1970-01-01T00:17:40Z, because it was restored.*record of` + exposed + `or users of the API.*middleware without a lookup.*onced import.*` + end},
		{func() { restore(); old.Lookup = true }, `healthy\n.*new keys wait for another 2s\nwarning: in this gap, no lookup protects users.*` + end},
		{func() { l.Gap = Gap{Cause: GapRecover} }, `healthy\nthe cluster has a gap, because it was recovered.*run a key` + exposed + `.*` + end},
		{func() { accept("scope", true) }, `healthy\nthere is a gap until .*accepted.*no longer wait` + end},
		{func() { accept("scope", false) }, `healthy\nthere is a gap.*` + exposed + `so retries.*` + end},
		{func() { accept(SettingKeyFrom, true) }, `healthy\nthere is a gap.*` + exposed + `so retries.*` + end},
		{func() { accept("fingerprint", false) }, `healthy\nthere is a gap.*` + end},
		{func() { accept("scope", false); l.Now += 60_000 }, `healthy$`},
		{func() {
			restore()
			for i := range 100 {
				l.Routes = append(l.Routes, RouteState{Route: Route{Match: fmt.Sprint("POST /", i)}, ID: fmt.Sprint("z", i), Gap: l.Gap})
			}
		}, `healthy\n.*\nwarning: .{0,200}96 more routes.*` + end},
	} {
		route := func(scope string) Route {
			return Route{Service: "a", Name: "POST /pay", Match: "POST /pay", Settings: []RouteSetting{{"scope", scope}}}
		}
		l = RouteList{Now: now, Checked: true, Routes: []RouteState{
			{Route: route("1"), ID: "1", Status: RouteActive, SeenAt: now - 1, LiveUntil: 2 * now},
			{Route: route("2"), ID: "2", Status: RouteWaiting, LiveUntil: 2 * now},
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
