package config

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/fingerprint"
)

// withOldNames uses each name that has a new one. Its values are not in their clean form.
const withOldNames = `gateway:
  service: shop
  upstream: http://127.0.0.1:3000
  tenant: Authorization
  probe_headers: {X-Secret: s}
  routes:
    - &charge
      match: POST /charge
      on_unknown: Probe
      probe: get /charges/{key}
      probe_after: 45s
      probe_by_account: true
    - {<<: *charge, match: POST /refund, probe_after: 1m}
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

// TestRespellingIsNoChange verifies that gateways with either spelling can run beside those of an earlier release.
func TestRespellingIsNoChange(t *testing.T) {
	want := []string{ // computed by commit 8b49351
		"authorization",
		"digest c9e93e68",
		"a_dQqPOiXQBC5LhJbFf3UEbg",
		"ea064ed45ab8 true false 45000 BohenZ1I K47qflTcxeWV0wfH f1:XPha2vZjJs4C1lMTEJmd9U_rz3pMgf8rsdfyn0rUK7s\n",
		"6fe41aeecf75 true false 60000 a9qshJSu thxeJf2vk5UY7b0q f1:XPha2vZjJs4C1lMTEJmd9U_rz3pMgf8rsdfyn0rUK7s\n",
		"91b63363395e false true 30000 2Zhj77ak _QdKMpPRIpPrGVaH f1:XPha2vZjJs4C1lMTEJmd9U_rz3pMgf8rsdfyn0rUK7s\n",
	}
	withNewNames := strings.NewReplacer("tenant", "account", "probe", "lookup", "Probe", "Lookup").Replace(withOldNames)
	for name, content := range map[string]string{
		"old names":      withOldNames,
		"new names":      withNewNames,
		"implied policy": strings.Replace(withNewNames, "      on_unknown: Lookup\n", "", 1),
		"old policy":     strings.Replace(withNewNames, "Lookup", "probe", 1),
		"new policy":     strings.Replace(withOldNames, "Probe", "lookup", 1),
	} {
		if diff := cmp.Diff(want, announced(t, content)); diff != "" {
			t.Errorf("%s (-release +now):\n%s", name, diff)
		}
	}
}

// TestProbeImpliesNothing verifies that an upgrade does not start a lookup that a file has never used.
func TestProbeImpliesNothing(t *testing.T) {
	for _, policy := range []string{"", "      on_unknown: hold\n"} {
		_, settings, err := CheckBlock(write(t, strings.Replace(withOldNames, "      on_unknown: Probe\n", policy, 1)))
		if err != nil || settings.Policies[0].CanProbe() {
			t.Errorf("with %q, the file is refused or the lookup is used: %v", policy, err)
		}
	}
}

func TestErrorsOfRenamedOptions(t *testing.T) {
	const start = "gateway:\n  upstream: http://h\n"
	const route = start + "  account: single\n  routes:\n    - match: POST /a\n      "
	for content, want := range map[string]string{
		start + "  account: single\n  tenant: single":              ":4: tenant is the old name of account, which line 3 sets too; remove one of them",
		start + "  probe_headers:\n    A: b\n  lookup_headers: {}": ":3: probe_headers is the old name of lookup_headers, which line 5 sets too",
		start + "  tenant: null\n  account: single\n  rutes: []":   ":3: tenant is the old name of account",
		route + "probe: GET /{key}\n      lookup: GET /{key}":      ":6: probe is the old name of lookup, which line 7 sets too",
		route + "<<: {probe_after: 1s}\n      lookup_after: 2s":    ":6: probe_after is the old name of lookup_after, which line 7 sets too",
		route + "lookup: GET /{key}\n      on_unknown: Retry":      ":6: lookup has no effect with on_unknown: retry; remove one of them",
		route + "on_unknown: hold\n      lookup: GET /{key}":       ":7: lookup has no effect with on_unknown: hold",
		route + "lookup: GET /{key}\n      contract: realtime":     "contract realtime requires on_unknown: retry, not lookup",
		route + "lookup: GET /{key}\n      key: off":               ":6: gateway: routes[0] (POST /a): lookup: the option has no effect with key: off",
		route + "probe_after: 25h":                                 ":6: gateway: routes[0] (POST /a): lookup_after: 25h0m0s is out of range: expected 0s to 24h0m0s (probe_after is the old name of lookup_after)",
		route + "probe_by_account: maybe":                          `:6: expected true or false, got "maybe"`,
		route + "probe_after: 1s\n      lookups: GET /{key}":       `:7: unknown setting "lookups"`,
		route + "pays: {order: 'query:o', probe: 'GET /{order}'}":  `:6: unknown setting "probe"`,
		start + "  tenant: single\n  routes:\n    - POST /a":       ":5: expected a block of settings",
	} {
		if _, err := loadFile(t, write(t, content+"\n")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot %v, want %q", content, err, want)
		}
	}
}
