package routes

import (
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/internal/routelist"
)

// describeLast returns the last route of a configuration, after change.
func describeLast(t *testing.T, secret string, change func(*Config, *Route)) routelist.Route {
	t.Helper()
	c := Config{Upstream: "http://127.0.0.1:1", Tenant: "header:X-Account", Routes: []Route{{Match: "POST /Orders/{id}/pay"}}}
	change(&c, &c.Routes[0])
	s, err := Compile(c, []byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	return s.Describe(s.Policies[len(s.Policies)-1], "pay")
}

// TestDigestsNeverChange fails if an upgraded gateway would look like a change of its settings.
func TestDigestsNeverChange(t *testing.T) {
	plain := describeLast(t, "", func(*Config, *Route) {})
	full := describeLast(t, "secret", func(c *Config, r *Route) {
		c.Tenant, r.Contract, r.KeyFrom = "authorization", "acp", []KeySource{{"header:x-key"}, {"body:/a b", "header:B"}}
		r.Fingerprint = Fingerprint{Headers: []string{"x-a"}, IgnoreFields: []string{"/z", "/y"}}
		c.Routes = slices.Insert(c.Routes, 0, Route{Match: "POST /orders/1/*", Fingerprint: Fingerprint{OnlyFields: []string{"/x"}}})
	})
	if got, want := plain.Digest()+" "+full.Digest(), "5f1cfe2baffa fe199dfb1fd8"; got != want {
		t.Errorf("got the digests %s, want %s, of\n%v\n%v", got, want, plain, full)
	}
}

func TestWhichOptionsIdentifyRequests(t *testing.T) {
	old := describeLast(t, "a", func(*Config, *Route) {})
	before := func(r Route) func(*Config, *Route) {
		return func(c *Config, _ *Route) { c.Routes = slices.Insert(c.Routes, 0, r) }
	}
	for name, c := range map[string]struct {
		change func(*Config, *Route)
		want   string
	}{
		"scope":                {func(_ *Config, r *Route) { r.Scope = "route" }, "scope"},
		"acp":                  {func(_ *Config, r *Route) { r.Contract = "acp" }, "scope contract"},
		"single":               {func(c *Config, _ *Route) { c.Tenant = "single" }, "tenant"},
		"another header":       {func(c *Config, _ *Route) { c.Tenant = "header:X-User" }, "tenant"},
		"key_from":             {func(_ *Config, r *Route) { r.KeyFrom = []KeySource{{"body:/id"}} }, "key_from"},
		"raw":                  {func(_ *Config, r *Route) { r.Fingerprint.Body = "raw" }, "fingerprint"},
		"headers":              {func(_ *Config, r *Route) { r.Fingerprint.Headers = []string{"A"} }, "fingerprint"},
		"ignore_fields":        {func(_ *Config, r *Route) { r.Fingerprint.IgnoreFields = []string{"/" + strings.Repeat("a", 2000)} }, "fingerprint"},
		"only_fields":          {func(_ *Config, r *Route) { r.Fingerprint.OnlyFields = []string{"/a"} }, "fingerprint"},
		"a different part":     {before(Route{Match: "POST /orders/1/*", Scope: "route"}), "overlapping routes"},
		"an equal part":        {before(Route{Match: "POST /orders/1/pay", Timeout: "1s"}), ""},
		"another path":         {before(Route{Match: "POST /orders/{id}", Scope: "route"}), ""},
		"another method":       {before(Route{Match: "PUT /*", Scope: "route"}), ""},
		"the header's case":    {func(c *Config, _ *Route) { c.Tenant = "header:x-account" }, ""},
		"the match's spelling": {func(_ *Config, r *Route) { r.Match = "POST /orders/{order}/PAY" }, ""},
		"stripe":               {func(_ *Config, r *Route) { r.Contract = "stripe" }, ""},
		"the defaults": {func(_ *Config, r *Route) {
			r.Scope, r.KeyFrom, r.Fingerprint.Body = "account", []KeySource{{"header:idempotency-key"}}, "auto"
		}, ""},
		"other options": {func(c *Config, r *Route) {
			c.Upstream, r.Timeout, r.Retention, r.Mode, r.OnUnknown, r.Probe = "http://h:2", "1s", "48h", "observe", "probe", "GET /?k={key}"
		}, ""},
	} {
		next := describeLast(t, "a", c.change)
		if got := strings.Join(next.Changes(&old), " "); got != c.want || (next.Digest() == old.Digest()) != (c.want == "") {
			t.Errorf("%s changes %q, want %q", name, got, c.want)
		}
		if err := routelist.ValidateClaims([]routelist.RouteClaim{{Route: next, Purpose: routelist.ClaimUse}}); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if next := describeLast(t, "b", func(*Config, *Route) {}); !slices.Equal(next.Changes(&old), []string{"secret"}) {
		t.Errorf("another secret changes %v", next.Changes(&old))
	}
	upper := describeLast(t, "a", func(_ *Config, r *Route) { r.Scope = "route" })
	lower := describeLast(t, "a", func(_ *Config, r *Route) { r.Scope, r.Match = "route", strings.Replace(r.Match, "Orders", "orders", 1) })
	if !slices.Equal(lower.Changes(&upper), []string{"scope"}) {
		t.Errorf("with scope: route, the spelling changes %v", lower.Changes(&upper))
	}
}

func TestServiceName(t *testing.T) {
	for name, valid := range map[string]bool{"payments.eu-1": true, routelist.NodesService: false, "a b": false, "-a": false, strings.Repeat("a", 65): false} {
		if err := (Config{Upstream: "http://h:1", Tenant: "single", Service: name}).Validate(); (err == nil) != valid {
			t.Errorf("%q: got %v", name, err)
		}
	}
}
