package routes

import (
	"net/url"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

func TestLookupsOfParts(t *testing.T) {
	const refused = "if your service looks for the plain ID, "
	for _, tc := range []struct {
		options, probe string
		key            onced.Key
		want           string // the URL, or a part of the error
	}{
		{"key_from: [body:/a/id]", "/events/{body:/a/id}", `7:"evt_1"`, "/events/evt_1"},
		{"key_from: [body:/id]", "/events?id={body:/id}&o={path:id}", `8:"a&\"/é"`, errNoPlainKey.Error()},
		{"key_from: [body:/id]", "/events?id={body:/id}&o={path:id}", `7:"a&\"/"`, "/events?id=a%26%22%2F&o=7"},
		{"key_from: [body:/id]", "/events/{body:/id}", `2:42`, "/events/42"},
		{"key_from: [body:/id]", "/events/{body:/id}", `4:".."`, errAmbiguousProbe.Error()},
		{"key_from: [body:/id]", "/events/{body:/id}", stored.DerivedKey(`"a b"`), errNoPlainKey.Error()},
		{"key_from: [body:/id]", "/events/{key}", `7:"evt_1"`, "/events/7:%22evt_1%22"},
		{"key_from: [[header:x-hook, body:/id]]", "/e/{body:/id}/{header:X-HOOK}", `3:"h"3:"e"`, "/e/e/%22h%22"},
		{"key_from: [header:X-Hook]", "/e/{header:X-Hook}", `1:a`, "/e/1:a"},
		{"key_from: [form:k]", "/e/{key}", "v", "/e/v"},
		{"key_from: [form:k]", "/e/{form:k}", stored.PlainID("1:a"), "/e/1:a"},
		{"key_from: [form:k]", "/e/{key}", stored.PlainID("a b"), errNoPlainKey.Error()},
		{"key_from: [header:Idempotency-Key, form:k]", "/e/{key}", "v", "/e/v"},
		{"key_from: [form:k]", "/e/{header:Idempotency-Key}", "sha256:a", "/e/sha256:a"},
		{"key_from: [path:id]", "/orders/{id}/payment", "decoy", "/orders/decoy/payment"},
		{"key_from: [[query:k, path:id]], scope: route", "/o/{path:id}/{rest}?k={query:k}", "1:a1:b", "/o/b/pay?k=a"},
		{"contract: webhook, key_from: [body:/id]", "/e/{header:idempotency-key}", `1:7`, "/e/1:7"},

		{"contract: webhook, key_from: [body:/id]", "/e/{key}", "", refused + "write {body:/id}; if it stores the header Idempotency-Key, write {header:Idempotency-Key}"},
		{"key: optional, key_from: [body:/id]", "/e/{key}", "", refused + "write {body:/id}"},
		{"key_from: [[form:a, form:b]]", "/e/{key}", "", refused + "write {form:a} and {form:b}"},
		{"key_from: [form:a, body:/a]", "/e/{key}", "", refused + "keep one source"},
		{"key_from: [[body:/id, body:/status]]", "/e/{body:/id}", "", "it must contain {body:/status}, which is part of the key"},
		{"key_from: [body:/id]", "/e/{body:/other}", "", "{body:/other} is not in key_from"},
		{"key_from: [body:/id]", "/e/{id}", "", "it must contain {body:/id}"},
		{"key_from: [body:/id, form:id]", "/e/{form:id}", "", "{form:id} requires key_from with one source"},
		{"key_from: [form:k]", "/e/{form:k}/{path:other}", "", "path:other is not a variable"},
		{"key_from: [form:k]", "/e/{@7}", "", "cannot begin with @"},
		{"key_from: [form:k]", "/e/{path:@7}/{form:k}", "", "path:@7 is not a variable"},
	} {
		var u *url.URL
		s, err := compileOrders(tc.options + ", on_unknown: lookup, lookup: 'GET " + tc.probe + "'")
		if err == nil {
			u, err = s.Policies[0].ProbeURL(tc.key, []string{"orders", "7", "pay"})
		}
		if err == nil && u.String() != tc.want || err != nil && (tc.want[0] == '/' || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s, %s with %s: got %v, error %v, want %s", tc.options, tc.probe, tc.key, u, err, tc.want)
		}
	}
}

func TestHintForDerivedKeyInLookup(t *testing.T) {
	for probe, want := range map[string]int{"{key}": 1, "{body:/id}": 0, "{header:Idempotency-Key}": 0} {
		hints := orders(t, "key_from: [body:/id], on_unknown: lookup, lookup: 'GET /e/"+probe+"'").Hints()
		if len(hints) != want || want > 0 && !strings.Contains(hints[0], "write {body:/id}") {
			t.Errorf("%s: %q", probe, hints)
		}
	}
}

func TestRoutesThatShareALookup(t *testing.T) {
	for _, tc := range []struct{ contract, scope, source, first, second, want string }{
		{"webhook", "route", "body:/id", "/e/{body:/id}", "/e/{body:/id}", "refused"},
		{"webhook", "route", "header:Id", "/e/{key}", "/e/{key}", "refused"},
		{"default", "route", "body:/id", "/e/{body:/id}", "/e/{body:/id}", "refused"},
		{"default", "route", "header:Id", "/e/{key}", "/e/{key}", "hint"}, // earlier releases accepted it
		{"webhook", "route", "body:/id", "/a/{body:/id}", "/b/{body:/id}", ""},
		{"webhook", "account", "body:/id", "/e/{body:/id}", "/e/{body:/id}", ""},
	} {
		a := Route{Match: "POST /a", Contract: tc.contract, Scope: tc.scope, KeyFrom: []KeySource{{tc.source}}, OnUnknown: "probe", Probe: "GET " + tc.first}
		b := a
		b.Match, b.Probe = "POST /b", "GET "+tc.second
		got, text := "", ""
		if s, err := settingsOf(a, b); err != nil {
			got, text = "refused", err.Error()
		} else if hints := s.Hints(); hints != nil {
			got, text = "hint", hints[0]
		}
		if got != tc.want || got != "" && !strings.Contains(text, `the route "POST /a" has the same lookup`) {
			t.Errorf("%+v: got %s %s", tc, got, text)
		}
	}
}

func TestForgottenBrackets(t *testing.T) {
	hints := orders(t, "contract: webhook, on_unknown: retry, key_from: [header:Hook, header:Delivery]").Hints()
	if len(hints) != 1 || !strings.Contains(hints[0], "[[A, B]]") {
		t.Errorf("got the hints %q", hints)
	}
	if _, err := compileOrders("key_from: [body: /id]"); err == nil || !strings.Contains(err.Error(), "expected body:/id, without a space") {
		t.Errorf("a space after the colon: %v", err)
	}
}

// FuzzLookupOfParts verifies that a lookup that the gateway accepts depends on each part of the key.
func FuzzLookupOfParts(f *testing.F) {
	for _, seed := range []string{"/e/{body:/a}/{id}", "/e?k={header:Idempotency-Key}", "/{path:id}?{body:/a}", "/{{body:/a}}/:id", "/{path:@1}/{@0}"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, probe string) {
		p, err := compileRoute(Route{Match: "POST /{id}", KeyFrom: []KeySource{{"body:/a", "path:id"}}, OnUnknown: "probe", Probe: "GET " + probe}, nil)
		if err != nil {
			return
		}
		seen := map[string]bool{}
		for _, key := range []onced.Key{stored.DerivedKey("1", "2"), stored.DerivedKey("3", "2"), stored.DerivedKey("1", "3")} {
			u, err := p.ProbeURL(key, []string{"2"})
			if err != nil {
				return
			}
			if seen[u.String()] {
				t.Fatalf("%q is %s for two keys", probe, u)
			}
			seen[u.String()] = true
		}
	})
}
