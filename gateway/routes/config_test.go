package routes

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
	"github.com/onced/onced/lab/certtest"
)

// decode reads a configuration file like the command.
func decode(text string) (Config, error) {
	var file struct {
		Gateway Config `yaml:"gateway"`
	}
	d := yaml.NewDecoder(strings.NewReader(text))
	d.KnownFields(true)
	err := d.Decode(&file)
	return file.Gateway, err
}

// validate decodes and validates the options of a gateway block.
func validate(options string) error {
	c, err := decode("gateway: {" + options + "}")
	if err != nil {
		return err
	}
	return c.Validate()
}

func TestInvalidOptions(t *testing.T) {
	route := func(options string) string {
		return "upstream: http://127.0.0.1:3000, account: single, routes: [{match: POST /charge, " + options + "}]"
	}
	for options, want := range map[string]string{
		"account: single": "upstream",
		"upstream: 'http://h:1/base', account: single":                              "expected only scheme, host, and port",
		"upstream: ftp://h, account: single":                                        "upstream",
		"upstream: 'h2://h:1', account: single":                                     "expected http://host:port, https://host:port, or h2c://host:port",
		"upstream: 'h2c://', account: single":                                       "expected http://host:port",
		"upstream: 'http://u:99999', account: single":                               "the port must be between 1 and 65535",
		"addr: 127.0.0.1:1, upstream: 'http://localhost:1', account: single":        "the gateway's own address",
		"upstream: http://h":                                                        "account: required",
		"upstream: http://h, account: everyone":                                     "account",
		"upstream: http://h, account: 'header:'":                                    "account",
		"upstream: http://h, account: 'header:A B'":                                 "account",
		"upstream: http://h, account: header:authorization":                         "account: authorization",
		"upstream: http://h, account: header:Connection":                            "cannot identify an account",
		"upstream: http://h, account: single, cors_origins: [shop.example]":         `cors_origins: invalid origin "shop.example"`,
		"upstream: http://h, account: single, route: []":                            "field route not found",
		"upstream: http://h, account: header:X-A, lookup_headers: {x-a: b}":         "lookup_headers: the gateway sets X-A itself",
		"upstream: http://h, account: single, lookup_headers: {Idempotency-Key: k}": "expected credentials",
		"upstream: http://h, account: single, lookup_headers: {'a b': c}":           `invalid header "a b"`,
		route("keys: required"):                                                     "field keys not found",
		route("key: maybe"):                                                         "routes[0] (POST /charge): key",
		route("key_pattern: '('"):                                                   "key_pattern",
		route("scope: tenant"):                                                      "scope",
		route("contract: other"):                                                    `contract: unknown contract "other": expected one of default, ietf, stripe, realtime, acp`,
		route("on_unknown: lookup"):                                                 "lookup: required with on_unknown: lookup",
		route("on_unknown: free"):                                                   "on_unknown",
		route("lease: 30"):                                                          `lease: invalid duration "30"`,
		route("lease: 10ms"):                                                        "lease: 10ms is out of range",
		route("lease: 0s"):                                                          "lease",
		route("timeout: 0s"):                                                        "timeout",
		route("timeout: -1s"):                                                       "timeout",
		route("retention: 500ms"):                                                   "retention",
		route("tombstone: -1s"):                                                     "tombstone",
		route("wait: 61s"):                                                          "wait",
		route("store: [2xx, 600]"):                                                  `store: invalid status "600"`,
		route("store: [1xx]"):                                                       `store: invalid status "1xx"`,
		route("store: [2xx, 429]"):                                                  "release: 429 is also in store",
		route("release: [4xx]"):                                                     "release: 4xx is also in store",
		route("store: [4xx], release: [200]"):                                       "release: 200 means success",
		route("store: [4xx], release: [3xx]"):                                       "release: 300 means success",
		route("fingerprint: {body: some}"):                                          "fingerprint: body",
		route("fingerprint: {headers: ['a b']}"):                                    "fingerprint: headers",
		route("fingerprint: {ignore_fields: [a]}"):                                  "fingerprint: ignore_fields",
		route("fingerprint: {body: raw, ignore_fields: [/a]}"):                      "fingerprint: ignore_fields",
		route("fingerprint: {only_fields: [/a~]}"):                                  "fingerprint: only_fields",
		route("fingerprint: {body: none, only_fields: [/a]}"):                       "fingerprint: only_fields requires body: auto",
		route("fingerprint: {ignore_fields: [/a], only_fields: [/b]}"):              "fingerprint: only_fields cannot be combined",
		route("key_from: body:/id"):                                                 `cannot unmarshal`,
		route("key_from: {a: b}"):                                                   `cannot unmarshal`,
		route("key_from: []"):                                                       "key_from: the list is empty",
		route("key_from: [[]]"):                                                     "key_from: the list is empty",
		route("key_from: [Idempotency-Key]"):                                        `key_from: invalid source "Idempotency-Key": expected header:NAME, body:/FIELD, path:NAME, query:NAME, or form:NAME`,
		route("key_from: ['header:']"):                                              "key_from: invalid source",
		route("key_from: [header:A, cookie:id]"):                                    `key_from: invalid source "cookie:id"`,
		route("key_from: [body]"):                                                   `key_from: "body": the whole body cannot be the key`,
		route("key_from: ['body:']"):                                                "the whole body cannot be the key",
		route("key_from: ['body:\"\"']"):                                            "is not a JSON pointer",
		route("key_from: [[header:A, body:/]]"):                                     "the whole body cannot be the key",
		route("key_from: [body:id]"):                                                `key_from: "id" is not a JSON pointer`,
		route("key_from: [body:/a~2]"):                                              `key_from: "/a~2": invalid escape`,
		route("key_from: [path:id]"):                                                "key_from: path:id is not a variable of the route's match",
		route("key_from: [query:a query:b]"):                                        "expected a comma between two parts",
		route("key_from: [form:/id]"):                                               "expected only a name after the colon, such as form:id",
		route("key_from: ['query:']"):                                               `key_from: invalid source "query:"`,
		route("fingerprint: {ignore_fields: [path:id]}"):                            "ignore_fields: path:id is not a variable",
		route("fingerprint: {ignore_fields: [header:Date]}"):                        "header:Date is compared only if",
		route("fingerprint: {only_fields: [from:id]}"):                              `only_fields: invalid source "from:id"`,
		route("fingerprint: {body: raw, ignore_fields: [form:csrf]}"):               "ignore_fields requires body: auto",
		route("key_pattern: a, key_from: [[header:A, header:B], body:/id]"):         "key_from: key_pattern applies only to the key in a single header",
		route("key: 'off', key_from: [header:A]"):                                   "key_from: the option has no effect with key: off",
		route("keep_headers: [Connection]"):                                         "keep_headers",
		route("keep_headers: [X-Mine]"):                                             "keep_headers",
		route("max_request: 1M"):                                                    "max_request",
		route("max_request: 0"):                                                     "max_request",
		route("max_request: 1GiB"):                                                  "max_body_memory: 268435456 bytes are less than max_request of routes[0]",
		route("max_response: 9999999999GiB"):                                        "max_response",
		route("max_concurrent: 0"):                                                  "max_concurrent",
		route("retention_by_status: {9xx: 10s}"):                                    "retention_by_status",
		route("retention_by_status: {4xx: 10ms}"):                                   "retention_by_status: 4xx",
		route("retention_by_status: {5xx: 10s}"):                                    "retention_by_status: the route never stores 5xx",
		route("reuse_connections: perhaps"):                                         "bool",
		route("key: 'off', lease: 30s"):                                             "lease: the option has no effect with key: off",
	} {
		if err := validate(options); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want one with %q", options, err, want)
		}
	}
}

func TestCertificateOptions(t *testing.T) {
	dir := t.TempDir()
	cert, key, empty := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"), filepath.Join(dir, "empty.pem")
	certtest.New(t).Issue(t, cert, key, "test", time.Now().Add(time.Hour))
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for options, want := range map[string]string{
		"upstream: 'http://h:1', upstream_ca: " + cert:                   "upstream_ca: the option requires an https upstream",
		"upstream: 'h2c://h:1', upstream_ca: " + cert:                    "upstream_ca",
		"upstream: 'https://h:1', upstream_ca: /nonexistent":             "upstream_ca: reading certificate authorities: open /nonexistent",
		"upstream: 'https://h:1', upstream_ca: " + empty:                 "contains no PEM certificate",
		"upstream: 'http://h:1', tls_cert: " + cert:                      "tls_cert requires tls_key",
		"upstream: 'http://h:1', tls_key: " + key:                        "tls_key requires tls_cert",
		"upstream: 'http://h:1', tls_cert: " + key + ", tls_key: " + key: "tls_cert: ",
		"upstream: 'https://[::1]', upstream_ca: " + cert:                "",
		"upstream: 'h2c://h', cors_origins: ['*']":                       "",
		"upstream: 'http://h', tls_cert: " + cert + ", tls_key: " + key:  "",
	} {
		err := validate(options + ", account: single")
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got error %v, want %q", options, err, want)
		}
	}
}

func TestNumberOfRoutes(t *testing.T) {
	c := Config{Upstream: "http://h", Tenant: "single"}
	for i := range 1000 {
		c.Routes = append(c.Routes, Route{Match: "POST /" + strconv.Itoa(i)})
	}
	if err := c.Validate(); err != nil {
		t.Fatal(err)
	}
	c.Routes = append(c.Routes, Route{Match: "POST /last"})
	if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "routes: there are 1001; expected at most 1000") {
		t.Errorf("got error %v", err)
	}
}

func TestInvalidOrigins(t *testing.T) {
	for _, list := range [][]string{
		{""}, {"shop.example"}, {"https://shop.example/"}, {"https://Shop.example"}, {"https://*.example"}, {"https://shop.example:443"},
		{"http://shop.example:80"}, {"null"}, {"*", "https://a.example"}, {"https://a.example?x"}, {"https://u@a.example"},
	} {
		if err := checkOrigins(list); err == nil {
			t.Errorf("%q: got no error", list)
		}
	}
}

func TestInvalidMatches(t *testing.T) {
	for _, match := range []string{
		"", "charge", "GET /a", "HEAD /a", "OPTIONS /a", "TRACE /a", "CONNECT /a", "post /a", " /a", "POST  /a", "POST /a//", "POST //", "POST //a", "POST /a/../b",
		"POST /a?b", "POST /a;b", "POST /{a", "POST /{}", "POST /x{a}", "POST /{a}:cancel", "POST /{a}/{a}", "POST /*/a", "POST /a*", "POST /%zz", "POST http://h/a",
		"POST /.onced/a", "POST /%2eONCED", "/.onced/*",
	} {
		c := Config{Upstream: "http://h", Tenant: "single", Routes: []Route{{Match: match}}}
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), "match") {
			t.Errorf("%q: got error %v", match, err)
		}
	}
}

func TestUnreachableRoutes(t *testing.T) {
	for _, tc := range []struct {
		first, second string
		unreachable   bool
	}{
		{"POST /a", "POST /a", true}, {"POST /a", "POST /A", true}, {"/a", "POST /a", true}, {"POST /a", "/a", false}, {"POST /*", "POST /a/{b}", true},
		{"POST /{x}", "POST /a", true}, {"POST /a", "POST /{x}", false}, {"POST /a/*", "POST /a", true}, {"POST /a/b", "POST /a/*", false},
		{"POST /a/{x}", "POST /a/*", false}, {"POST /a/*", "POST /a/{x}/*", true}, {"PUT /a", "POST /a", false}, {"POST /%61", "POST /a", true},
	} {
		c := Config{Upstream: "http://h", Tenant: "single", Routes: []Route{{Match: tc.first}, {Match: tc.second}}}
		if err := c.Validate(); (err != nil) != tc.unreachable || err != nil && !strings.Contains(err.Error(), "routes[1]") {
			t.Errorf("%q before %q: got error %v", tc.first, tc.second, err)
		}
	}
}

// TestContractViolations verifies that a route can change only what its contract allows.
func TestContractViolations(t *testing.T) {
	for _, tc := range []struct{ contract, options, want string }{
		{"ietf", "store: [2xx], release: [4xx], retention: 1h, on_unknown: retry, key: optional", ""},
		{"ietf", "retention_by_status: {4xx: 10s}", ""},
		{"stripe", "key: optional, on_unknown: retry, retention: 1h", ""},
		{"stripe", "release: [401, 409, 429, 503]", ""},
		{"stripe", "store: [2xx, 4xx]", ""},
		{"stripe", "store: [2xx, 401]", ""},
		{"stripe", "release: [503]", "store: contract stripe never stores responses with status 409"},
		{"stripe", "release: [409]", "store: contract stripe never stores responses with status 429"},
		{"stripe", "store: [2xx, 409], release: [429]", "store: contract stripe never stores responses with status 409"},
		{"stripe", "store: [2xx, 409]", "release: 409 is also in store"},
		{"realtime", "key: required, retention: 2160h, on_unknown: retry, store: [2xx, 3xx], release: [4xx]", ""},
		{"realtime", "release: []", ""},
		{"realtime", "tombstone: 1h, wait: 5s, scope: route", ""},
		{"realtime", "key: optional", "key: contract realtime requires a key"},
		{"realtime", "key: 'off'", "key: contract realtime requires a key"},
		{"realtime", "on_unknown: hold", "on_unknown: contract realtime requires on_unknown: retry, not hold"},
		{"realtime", "retention: 24h", "retention: contract realtime stores responses for at least 720h0m0s, not 24h0m0s"},
		{"realtime", "retention_by_status: {2xx: 24h}", "retention_by_status: contract realtime stores responses for at least 720h0m0s"},
		{"realtime", "retention_by_status: {201: 24h}", "retention_by_status: contract realtime stores responses for at least 720h0m0s"},
		{"realtime", "retention_by_status: {2xx: 1000h}", ""},
		{"realtime", "store: [2xx, 3xx, 404]", "store: contract realtime never stores responses with status 404"},
		{"realtime", "store: [2xx, 3xx, 5xx]", "store: contract realtime never stores responses with status 500"},
		{"realtime", "store: [2xx]", "store: contract realtime always stores responses with status 300"},
		{"acp", "scope: route, retention: 48h, tombstone: 1h, on_unknown: retry, release: [429, 503]", ""},
		{"webhook", "wait: 1s", "on_unknown: contract webhook requires this option"},
		{"webhook", "key: 'off'", "contract: the option has no effect with key: off"},
		{"webhook", "on_unknown: hold, store: [2xx, 3xx]", "store: contract webhook never stores responses with status 300"},
		{"webhook", "on_unknown: hold, store: [200]", "store: contract webhook always stores responses with status 201"},
		{"webhook", "on_unknown: hold, release: [204]", "release: 204 means success"},
		{"webhook", "on_unknown: retry, release: [302, 4xx], key: optional", ""},
		{"acp", "key: optional", "key: contract acp requires a key"},
		{"acp", "scope: account", "scope: contract acp requires scope: route, not account"},
		{"acp", "retention: 1h", "retention: contract acp stores responses for at least 24h0m0s, not 1h0m0s"},
		{"acp", "store: [2xx, 500]", "store: contract acp never stores responses with status 500"},
	} {
		err := validate("upstream: http://127.0.0.1:3000, account: single, routes: [{match: POST /charge, contract: " + tc.contract + ", " + tc.options + "}]")
		if tc.want == "" && err != nil || tc.want != "" && (err == nil || !strings.Contains(err.Error(), "routes[0] (POST /charge): "+tc.want)) {
			t.Errorf("%s {%s}: got error %v, want %q", tc.contract, tc.options, err, tc.want)
		}
	}
}

// TestOptionsOverrideContract verifies that the options of a route take precedence over the defaults of its
// contract.
func TestOptionsOverrideContract(t *testing.T) {
	p, err := compileRoute(Route{
		Match: "/a", Contract: "stripe", Retention: "1h", Store: []string{"2xx", "500"}, Release: []string{"4xx"}, OnUnknown: "retry",
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if p.Retention != time.Hour || p.OnLapse != onced.Retry {
		t.Errorf("the policy is %+v", p)
	}
	for status, want := range map[int]protect.Outcome{500: protect.Executed, 502: protect.Unknown, 402: protect.NotExecuted} {
		if got, _ := p.Outcome(status, nil); got != want {
			t.Errorf("%d: got outcome %v, want %v", status, got, want)
		}
	}
}

func TestKeyPattern(t *testing.T) {
	for _, tc := range []struct {
		contract, pattern, key string
		want                   onced.Key // "" means an error
	}{
		{"default", "[a-z]+-[0-9]+", "abc-1", "abc-1"},
		{"default", "[a-z]+-[0-9]+", `"abc-1"`, "abc-1"},
		{"default", "[a-z]+-[0-9]+", "abc-1x", ""},
		{"default", `".+"`, `"abc"`, ""}, // the pattern requires quotes in the key itself
		{"default", `".+"`, `"\"abc\""`, `"abc"`},
		{"ietf", "", "abc", "abc"},
		{"ietf", "", `"abc"`, "abc"},
		{"ietf", "[a-z]+", "abc", "abc"},
		{"ietf", "[a-z]+", `"abc"`, "abc"},
		{"ietf", `".+"`, "abc", ""},
		{"ietf", `".+"`, `"k\"1"`, `k"1`},
		{"ietf", `^".+"$`, "  \"abc\"\t", "abc"},
		{"ietf", `^".+"$`, "abc", ""},
		{"ietf", `"[0-9a-f]{8}"`, `"0123abcd"`, "0123abcd"},
		{"ietf", `"[0-9a-f]{8}"`, `"0123abcx"`, ""},
		{"ietf", `".+"`, `"abc`, ""},
		{"ietf", `".+"`, `"abc";p=1`, ""},
	} {
		p, err := compileRoute(Route{Match: "POST /charge", Contract: tc.contract, KeyPattern: tc.pattern}, nil)
		if err != nil {
			t.Fatal(err)
		}
		key, err := p.headerKey(onced.KeyHeader, http.Header{onced.KeyHeader: {tc.key}})
		if key != tc.want || tc.want == "" && onced.CodeOf(err) != onced.CodeKeyInvalid {
			t.Errorf("%s, pattern %s, key %s: got %q and error %v, want %q", tc.contract, tc.pattern, tc.key, key, err, tc.want)
		}
	}
}

// TestWebhookContractHidesNoKeys verifies that the cluster sees no change if a route gets the contract.
func TestWebhookContractHidesNoKeys(t *testing.T) {
	route := Route{Match: "POST /webhooks", KeyFrom: []KeySource{{"body:/id"}}, Fingerprint: Fingerprint{OnlyFields: []string{"/id"}}}
	before, errBefore := compileRoute(route, nil)
	route.Contract, route.OnUnknown = "webhook", "retry"
	after, errAfter := compileRoute(route, nil)
	if errBefore != nil || errAfter != nil {
		t.Fatal(errBefore, errAfter)
	}
	if !slices.Equal(before.identity, after.identity) {
		t.Errorf("the settings change from %v to %v", before.identity, after.identity)
	}
}
