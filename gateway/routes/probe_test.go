package routes

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced"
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
