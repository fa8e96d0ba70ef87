package routes

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func settingsOf(routes ...Route) (*Settings, error) {
	return Compile(Config{Upstream: "http://h", Tenant: "single", Routes: routes}, nil)
}

// routeOf returns the match of the route for a POST request, or "".
func routeOf(t *testing.T, s *Settings, path string) string {
	t.Helper()
	m, err := s.Match(httptest.NewRequest("POST", path, nil))
	if err != nil {
		t.Fatal(err)
	}
	if m.Policy == nil {
		return ""
	}
	return m.Policy.Match
}

func TestPlaceholders(t *testing.T) {
	for _, tc := range []struct{ segments, matches, misses string }{
		{"{id} {id:int} {id:[0-9]+} {order-id} :id <id> <int:id> <float:id> <str:id> <string:id> <slug:id> <uuid:id> [id]", "/a/7 /a/x/", "/a /a/7/8"},
		{"* *rest {rest...} {rest:path} <path:rest> [...rest]", "/a /a/7 /a/7/8", "/b/7"},
		{"jobs:cancel", "/a/jobs:cancel", "/a/jobs:run /a/jobs"},
		{"-:cancel", "/a/-:cancel", "/a/7:cancel"},
		{"$batch", "/a/$batch", "/a/7"},
		{"Orders(1)", "/a/Orders(1)", "/a/7"},
		{"items[0]", "/a/items[0]", "/a/7"},
		{"%3Aid", "/a/:id", "/a/7"},
	} {
		for segment := range strings.FieldsSeq(tc.segments) {
			s, err := settingsOf(Route{Match: "POST /a/" + segment})
			if err != nil {
				t.Errorf("%s: %v", segment, err)
				continue
			}
			for paths, want := range map[string]bool{tc.matches: true, tc.misses: false} {
				for path := range strings.FieldsSeq(paths) {
					if got := routeOf(t, s, path) != ""; got != want {
						t.Errorf("%s matches %s: %t", segment, path, got)
					}
				}
			}
		}
	}
}

// TestLookalikesAreRefused also verifies that the spelling in the error matches the literal text.
func TestLookalikesAreRefused(t *testing.T) {
	for segment := range strings.FieldsSeq(`:id? :id(\d+) :from-:to :id.json :id:cancel :id* : {id}.json {id?} {id:\d+} {*id} (.*) (.+) (\d+) $id ${id}
		order-:id pay(.:format) <id:int> <date:day> <id [id].json [[...id]] [0-9]+ v[12a] pay$ ^pay pay(ment|out) ** {{id}}`) {
		_, err := settingsOf(Route{Match: "POST /a/" + segment})
		if err == nil || !strings.Contains(err.Error(), "} matches a whole segment") {
			t.Errorf("%s: got the error %v", segment, err)
			continue
		}
		_, literal, _ := strings.Cut(err.Error(), "if the text is literal, write ")
		if p, err := parsePattern("/a/" + literal); err != nil || p.segments[1].literal != segment {
			t.Errorf("%s: the advice %s results in %v, %v", segment, literal, p, err)
		}
	}
}

func TestMatchErrors(t *testing.T) {
	for match, want := range map[string]string{
		"PSOT /a": "did you mean POST?", "post /a": "did you mean POST?", "PTACH /a": "did you mean PATCH?", "DELTE /a": "did you mean DELETE?",
		"PUTS /a": "did you mean PUT?", "GTE /a": "did you mean GET?", "mkcol /a": "did you mean MKCOL?", "Charge /a": "did you mean CHARGE?",
		"ALL /a": "one entry for each method", "POST,PUT /a": "one entry for each method", "POST+PUT /a": "one entry for each method",
		"PURGE /a": "", "COPY /a": "", "LOCK /a": "", "VERSION-CONTROL /a": "", "CHARGE /a": "", "PROPFIND /a": "",
		"/a/*rest/b": "*rest must be the last one", "/a/{p:path}/b": "{p} matches a whole segment", "/a/[...p]/b": "must be the last one",
		"/a/:id/<id>": "{id} occurs twice", "/a/:id?": "needs two routes; {id}", "/a/{$}": "remove it", "/a?b=c": "without a query",
	} {
		if _, err := settingsOf(Route{Match: match}); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want %q", match, err, want)
		}
	}
}

// TestLaterRouteKeepsItsRequests covers pairs of routes that release fafb2f4 accepted. Their later route wrote the records.
func TestLaterRouteKeepsItsRequests(t *testing.T) {
	for _, tc := range []struct{ first, second, path, other string }{
		{"/orders/:id", "/orders/{id}", "/orders/7", ""},
		{"/orders/<id>", "/orders/new", "/orders/new", "/orders/7"},
		{"/files/{p...}", "/files/{a}/{b}", "/files/1/2", "/files/1"},
	} {
		s, err := settingsOf(Route{Match: tc.first}, Route{Match: tc.second})
		if err != nil || routeOf(t, s, tc.path) != tc.second || tc.other != "" && routeOf(t, s, tc.other) != tc.first {
			t.Fatalf("%v: error %v", tc, err)
		}
		if hinted := strings.Contains(strings.Join(s.Hints(), ""), "has no effect"); hinted != (tc.other == "") {
			t.Errorf("%v: got the hints %q", tc, s.Hints())
		}
	}
	for _, second := range []Route{{Match: "/orders/<id>"}, {Match: "/orders/{id}", Key: "off"}, {Match: "/orders/{id}", Mode: "observe"}} {
		if _, err := settingsOf(Route{Match: "/orders/:id"}, second); err == nil {
			t.Errorf("%+v is accepted after /orders/:id", second)
		}
	}
}

// TestUpgradeHidesNoKeys covers routes that matched nothing in release fafb2f4, so that a broader one wrote the records.
func TestUpgradeHidesNoKeys(t *testing.T) {
	for _, tc := range []struct {
		first   Route
		refused bool
	}{
		{Route{Match: "/orders/:id/pay", Scope: "route"}, true},
		{Route{Match: "/orders/:id/pay", Key: "off"}, true},
		{Route{Match: "/orders/:id/pay", Timeout: "1s"}, false},
		{Route{Match: "/orders/{id}/pay", Scope: "route"}, false},
		{Route{Match: "/carts/:id/pay", Scope: "route"}, false},
	} {
		if _, err := settingsOf(tc.first, Route{Match: "/orders/*"}); (err != nil) != tc.refused {
			t.Errorf("%+v: got %v", tc.first, err)
		}
	}
}

func TestPlaceholdersInLookups(t *testing.T) {
	for _, tc := range []struct{ match, probe, want string }{
		{"/a/:id/x", "/o/:id/c/:key", "/o/7/c/k"},
		{"/a/<int:id>/x", "/o/<id>?key=<key>", "/o/7?key=k"},
		{"/a/[id]/x", "/o?id=[id]&key={key}", "/o?id=7&key=k"},
		{"/a/{id}/x", "/o/{id}:find?fields=[id]&q=key:{key}", "/o/7:find?fields=[id]&q=key:k"},
		{"/a/{id:[0-9]+}/x", "/o/{id:[0-9]+}/{id}/{key}", "/o/7/7/k"},
		{"/a/{p:path}", "/o?p={p:path}&key={key}", "/o?p=7%2Fx&key=k"},
		{"/a/{p...}", "/o/{key}", "must contain {p...}"},
		{"/a/:id/x", "/o/{key}", "must contain {id}"},
		{"/a/:id/x", "/o/:order/{id}/{key}", "unknown variable {order}"},
		{"/a/:id/x", "/o/:id.json?key={key}", "write a variable as {name}"},
		{"/a/:id/x", "/o/{key}?ref=order-:id", "write the variable as {id}"},
	} {
		s, err := settingsOf(Route{Match: "POST " + tc.match, Scope: "route", OnUnknown: "probe", Probe: "GET " + tc.probe})
		if err != nil {
			if tc.want[0] == '/' || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%v: %v", tc, err)
			}
		} else if u, err := s.Policies[0].ProbeURL("k", []string{"a", "7", "x"}); err != nil || u.String() != tc.want {
			t.Errorf("%v: got %v, %v", tc, u, err)
		}
	}
}
