package config

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/internal/fingerprint"
)

// renamedFile uses each option that had another name. Its values are not in their clean form.
const renamedFile = `gateway:
  service: shop
  upstream: http://127.0.0.1:3000
  account: Authorization
  lookup_headers: {X-Secret: s}
  routes:
    - &charge
      match: POST /charge
      on_unknown: Lookup
      lookup: get /charges/{key}
      lookup_after: 45s
      lookup_by_account: true
    - {<<: *charge, match: POST /refund, lookup_after: 1m}
    - {match: POST /mail}
`

// announced returns what a node with this file stores in the cluster or shows to onced doctor.
func announced(t *testing.T, content string) []string {
	t.Helper()
	s, err := loadFile(t, write(t, content))
	if err != nil {
		t.Fatal(err)
	}
	settings, err := (&RouteFile{gateway: *s.Gateway}).Compile([]byte(testSecret))
	if err != nil {
		t.Fatal(err)
	}
	tenant, err := settings.Account.Tenant(http.Header{"Authorization": {"Bearer a"}})
	if err != nil {
		t.Fatal(err)
	}
	shared := s.Shared(s.Gateway, nil)
	lines := []string{shared["gateway.tenant"], shared["gateway.routes"], tenant}
	for _, p := range settings.Policies {
		r, body := settings.Describe(p, settings.Service), []byte("{}")
		lines = append(lines, fmt.Sprintln(r.Digest(), r.Lookup, r.SharedLookup, r.ProbeAfterMs, p.LookupDigest(), p.Service,
			p.Digester.Sum(fingerprint.Request{Method: http.MethodPost, Path: "/", Body: body, Raw: body})))
	}
	return lines
}

// TestRespellingIsNoChange verifies that a gateway with the present names can run beside those of a release that had
// only the old ones.
func TestRespellingIsNoChange(t *testing.T) {
	want := []string{ // computed by commit 8b49351
		"authorization",
		"digest c9e93e68",
		"a_dQqPOiXQBC5LhJbFf3UEbg",
		"ea064ed45ab8 true false 45000 BohenZ1I K47qflTcxeWV0wfH f1:XPha2vZjJs4C1lMTEJmd9U_rz3pMgf8rsdfyn0rUK7s\n",
		"6fe41aeecf75 true false 60000 a9qshJSu thxeJf2vk5UY7b0q f1:XPha2vZjJs4C1lMTEJmd9U_rz3pMgf8rsdfyn0rUK7s\n",
		"91b63363395e false true 30000 2Zhj77ak _QdKMpPRIpPrGVaH f1:XPha2vZjJs4C1lMTEJmd9U_rz3pMgf8rsdfyn0rUK7s\n",
	}
	for name, content := range map[string]string{
		"written policy": renamedFile,
		"implied policy": strings.Replace(renamedFile, "      on_unknown: Lookup\n", "", 1),
	} {
		if diff := cmp.Diff(want, announced(t, content)); diff != "" {
			t.Errorf("%s (-release +now):\n%s", name, diff)
		}
	}
}

// TestOldNamesAreRefused verifies that no reader of a file ignores an old name, however it is written.
func TestOldNamesAreRefused(t *testing.T) {
	const start = "gateway:\n  upstream: http://h\n"
	const route = start + "  account: single\n  routes:\n    - match: POST /a\n      "
	const toAccount = ":3: tenant is no longer accepted; rename it to account"
	const toPolicy = ":6: on_unknown: probe is no longer accepted; change it to on_unknown: lookup"
	cases := []struct{ content, want string }{
		{start + "  tenant: single", toAccount},
		{start + "  <<: {tenant: single}", toAccount},
		{start + "  probe_headers: {}", ":3: probe_headers is no longer accepted; rename it to lookup_headers"},
		{route + "probe: GET /{key}", ":6: probe is no longer accepted; rename it to lookup; "},
		{route + "probe: GET /{key}", "renaming turns it on"},
		{route + "<<: {probe_after: 1s}", ":6: probe_after is no longer accepted; rename it to lookup_after"},
		{route + "probe_by_account: false", ":6: probe_by_account is no longer accepted; rename it to lookup_by_account"},
		{route + "on_unknown: probe\n      lookup: GET /{key}", toPolicy},
		{route + "on_unknown: Probe\n      lookup: GET /{key}", toPolicy},
	}
	for _, c := range cases {
		path := write(t, c.content+"\n")
		errs := map[string]error{}
		_, errs["Load"] = loadFile(t, path)
		_, errs["LoadGateway"] = LoadGateway(Gateway{Config: path}, func(string) bool { return false })
		_, _, errs["CheckBlock"] = CheckBlock(path)
		_, errs["ReadRouteFile"] = ReadRouteFile(path)
		for reader, err := range errs {
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s\n%s returned %v, want %q", c.content, reader, err, c.want)
			}
		}
	}
}

func TestErrorsOfRenamedOptions(t *testing.T) {
	const start = "gateway:\n  upstream: http://h\n"
	const route = start + "  account: single\n  routes:\n    - match: POST /a\n      "
	for content, want := range map[string]string{
		start + "  tenant: null\n  account: single":               ":3: tenant is no longer accepted",
		route + "lookup: GET /{key}\n      on_unknown: Retry":     ":6: lookup has no effect with on_unknown: retry; remove one of them",
		route + "on_unknown: hold\n      lookup: GET /{key}":      ":7: lookup has no effect with on_unknown: hold",
		route + "lookup: GET /{key}\n      contract: realtime":    "contract realtime requires on_unknown: retry, not lookup",
		route + "lookup: GET /{key}\n      key: off":              ":6: gateway: routes[0] (POST /a): lookup: the option has no effect with key: off",
		route + "lookup_after: 25h":                               ":6: gateway: routes[0] (POST /a): lookup_after: 25h0m0s is out of range: expected 0s to 24h0m0s",
		route + "lookup_by_account: maybe":                        `:6: expected true or false, got "maybe"`,
		route + "lookup_after: 1s\n      lookups: GET /{key}":     `:7: unknown setting "lookups"`,
		route + "pays: {order: 'query:o', probe: 'GET /{order}'}": `:6: unknown setting "probe"`,
		start + "  account: single\n  routes:\n    - POST /a":     ":5: expected a block of settings",
	} {
		if _, err := loadFile(t, write(t, content+"\n")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v, want %q", content, err, want)
		}
	}
}
