package routes

import (
	"cmp"
	"strings"
	"testing"
)

func TestAuthorizeErrors(t *testing.T) {
	const guarded = `labels: {order: "path:order"}, once_per: {label: order, name: pay}`
	for _, c := range []struct{ options, routes, want string }{
		{`account: single, authorize: /whoami`, ``, `such as "GET /whoami"`},
		{`account: single, authorize: "GET https://id.example/whoami"`, ``, `a path at the upstream`},
		{`account: single, authorize: POST /whoami`, ``, `must be GET or GRPC`},
		{`account: single, authorize: "GET /users/{id}"`, ``, `cannot have variables`},
		{`account: single, authorize: "GET /who?ä"`, ``, `percent-encoded`},
		{`account: single, authorize: "GET /100%"`, ``, `percent-encoded`},
		{`account: single, authorize: GRPC /shop.Accounts/WhoAmI`, ``, `h2c://`},
		{`account: single, authorize: GET /whoami, authorize_cache: 1h`, ``, `authorize_cache`},
		{`account: single, authorize_cache: 1s`, ``, `authorize_cache: the option requires authorize`},
		{`account: single`, `{match: /a, key: "off", authorize: GET /whoami}`, `no effect with key: off`},
		{`account: authorize, authorize: GET /whoami`, ``, `expected authorize:header:NAME`},
		{`account: "authorize:body:id", authorize: GET /whoami`, ``, `such as authorize:body:/id`},
		{`account: "authorize:header:Cookie", authorize: GET /whoami`, ``, `cannot name an account`},
		{`account: "authorize:body:/id"`, ``, `account: the option requires authorize`},
		{`account: "authorize:body:/id", authorize: GET /whoami`, `{match: /a, authorize: "off"}`, `authorize: required`},
		{`account: "authorize:body:/id"`, `{match: /a, authorize: GET /me}, {match: /b, authorize: GET /org}`, `all protected routes must ask it`},
		{`account: single`, `{match: "/a/{order}", authorize: GET /me, ` + guarded + `}, {match: "/b/{order}", ` + guarded + `}`, `in both routes or in neither`},
	} {
		config, err := decode("gateway: {upstream: 'http://h', " + c.options + ", routes: [" + cmp.Or(c.routes, "{match: /a}") + "]}")
		if err != nil {
			t.Fatal(err)
		}
		if err := config.Validate(); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s %s: got %v, want %q", c.options, c.routes, err, c.want)
		}
	}
}

func TestAuthorizeInIdentity(t *testing.T) {
	digest := func(tenant, gateway, route string) string {
		s, err := Compile(Config{Upstream: "http://h", Tenant: tenant, Authorize: gateway, Routes: []Route{{Match: "POST /a", Authorize: route}}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		r := s.Describe(s.Policies[0], "")
		return r.Digest()
	}
	if digest("authorization", "", "") != digest("authorization", "GET /whoami", "") {
		t.Error("adding authorize counts as a change that hides keys")
	}
	named := digest("authorize:header:X-Account", "GET /whoami", "")
	if named != digest("authorize:header:x-account", "", "GET /whoami") {
		t.Error("another spelling counts as a change that hides keys")
	}
	for _, other := range [][2]string{
		{"authorization", "GET /whoami"}, {"header:X-Account", "GET /whoami"}, {"authorize:header:X-User", "GET /whoami"},
		{"authorize:body:/id", "GET /whoami"}, {"authorize:header:X-Account", "GET /organization"},
	} {
		if digest(other[0], other[1], "") == named {
			t.Errorf("%s does not count as a change that hides keys", other)
		}
	}
}
