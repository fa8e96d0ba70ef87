package routes

import (
	"errors"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

func TestInvalidProbes(t *testing.T) {
	for text, want := range map[string]string{
		"/charges?key={key}":          "expected one such as",
		"GET charges?key={key}":       "expected one such as",
		"GET http://h/charges/{key}":  "expected one such as",
		"POST /charges?key={key}":     "the method must be GET",
		"get /charges?key={key}":      "the method must be GET",
		"GET /charges":                "must contain {key}",
		"GET /charges?key={Key}":      "unknown variable {Key}: expected {key}",
		"GET /charges/{id}?key={key}": "unknown variable {id}",
		"GET /charges/{}?key={key}":   "unknown variable {}",
		"GET /charges?key={key}{":     "braces are allowed only",
		"GET /charges?key}={key}":     "braces are allowed only",
		"GET /charges?key={{key}}":    "braces are allowed only",
		"GET /charges?key={key}#x":    "must be percent-encoded",
		"GET /charges key={key}":      "must be percent-encoded",
		`GET /charges\{key}`:          "must be percent-encoded",
		"GET //charges/{key}":         "more than one way",
		"GET /charges/../{key}":       "more than one way",
		"GET /charges/{key}.":         "more than one way",
		"GET /%zz/{key}":              "invalid URL escape",
		"GET /charges;a/{key}":        "more than one way",
	} {
		for _, onUnknown := range []string{"probe", "hold"} { // a lookup is checked even if it is not used
			r := Route{Match: "POST /accounts/{account}/charge", OnUnknown: onUnknown, Probe: text}
			err := Config{Upstream: "http://h", Tenant: "single", Routes: []Route{r}}.Validate()
			if err == nil || !strings.Contains(err.Error(), "routes[0] (POST /accounts/{account}/charge): lookup: ") || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got error %v, want one with %q", text, err, want)
			}
		}
	}
}

// TestProbeURL verifies that a value is encoded for its place in the URL, so that it cannot change another
// part of it.
func TestProbeURL(t *testing.T) {
	for _, tc := range []struct{ probe, key, want string }{
		{"GET /charges?key={key}", "k-1", "/charges?key=k-1"},
		{"GET /charges?key={key}&a={account}", "a&b=c#d/e?f+g h%20\"", "/charges?key=a%26b%3Dc%23d%2Fe%3Ff%2Bg%20h%2520%22&a=ac%2Fme"},
		{"GET /charges?{key}={key}", "../x", "/charges?..%2Fx=..%2Fx"},
		{"GET /by/{key}", "k:1,2=3@x", "/by/k:1%2C2=3@x"},
		{"GET /by/{key}.json?v=1", "k", "/by/k.json?v=1"},
		{"GET /by/{key}", "a b", "/by/a%20b"},
		{"GET /by/{key}", "a/b", ""},
		{"GET /by/{key}", "..", ""},
		{"GET /by/{key}", ".", ""},
		{"GET /by/{key}/x", "a;b", ""},
		{"GET /by/{key}", `a\b`, ""},
		{"GET /by/{key}", "50%", ""},
		{"GET /by/{key}", "a?b", ""},
		{"GET /by/{key}", "a#b", ""},
		{"GET /by/{account}?k={key}", "k", ""}, // the account contains a slash
	} {
		p, err := compileRoute(Route{Match: "POST /accounts/{account}/charge", OnUnknown: "probe", Probe: tc.probe}, nil)
		if err != nil {
			t.Fatal(err)
		}
		u, err := p.ProbeURL(onced.Key(tc.key), []string{"accounts", "ac/me", "charge"})
		if tc.want == "" {
			if !errors.Is(err, errAmbiguousProbe) {
				t.Errorf("%s with key %q: got %v and error %v, want %v", tc.probe, tc.key, u, err, errAmbiguousProbe)
			}
		} else if err != nil || u.RequestURI() != tc.want {
			t.Errorf("%s with key %q: got %v and error %v, want %s", tc.probe, tc.key, u, err, tc.want)
		}
	}
}

// TestPolicyForLookup verifies that a gateway looks up only the operations of gateways that protect the same service.
func TestPolicyForLookup(t *testing.T) {
	own := Config{Upstream: "http://payments:3000", Tenant: "header:X-Account", Routes: []Route{
		{Match: "POST /charge", OnUnknown: "probe", Probe: "GET /charges/{key}"}, {Match: "POST /held"},
	}}
	compile := func(secret string, c Config, change func(c *Config)) *Settings {
		c.Routes = slices.Clone(c.Routes)
		change(&c)
		s, err := Compile(c, []byte(secret))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	unchanged := func(*Config) {}
	shared := own
	shared.ProbeHeaders = map[string]string{}
	otherUpstream := func(c *Config) { c.Upstream = "http://orders:3000" }
	for _, test := range []struct {
		name    string
		sender  Config
		secret  string
		change  func(c *Config)
		looksUp bool
	}{
		{"the same configuration", own, "secret", unchanged, true},
		{"a corrected lookup", own, "secret", func(c *Config) { c.Routes[0].Probe = "GET /find/{key}" }, true},
		{"no lookup", own, "secret", func(c *Config) { c.Routes[0].OnUnknown = "hold" }, false},
		{"another secret", own, "other", unchanged, false},
		{"other accounts", own, "secret", func(c *Config) { c.Tenant = "single" }, false},
		{"another match", own, "secret", func(c *Config) { c.Routes[0].Match = "POST /refund" }, false},
		{"another upstream", own, "secret", otherUpstream, false},
		{"another upstream with lookup_headers", shared, "secret", otherUpstream, true},
		{"lookup_headers on one side", shared, "secret", func(c *Config) { c.ProbeHeaders = nil }, false},
		{"new lookup_headers", own, "secret", func(c *Config) { c.ProbeHeaders = map[string]string{} }, true},
	} {
		sender := compile("secret", test.sender, unchanged)
		receiver := compile(test.secret, test.sender, test.change)
		if got := receiver.PolicyForLookup(onced.Record{Service: sender.Policies[0].Service}) != nil; got != test.looksUp {
			t.Errorf("%s: looks up the operation: %v", test.name, got)
		}
		if receiver.PolicyForLookup(onced.Record{Service: sender.Policies[1].Service}) != nil || receiver.PolicyForLookup(onced.Record{}) != nil {
			t.Errorf("%s: looks up an operation of a route without a lookup", test.name)
		}
	}
	for _, c := range []Config{own, shared} {
		s := compile("secret", c, unchanged)
		here := s.servicesOf(nil, s.Policies[0])
		s.machine += "-2"
		there := s.servicesOf(nil, s.Policies[0])
		if same := here[0] == there[0]; same != (c.ProbeHeaders != nil) {
			t.Errorf("with the lookup_headers %v, gateways on two machines protect the same service: %v", c.ProbeHeaders, same)
		}
	}
}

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
