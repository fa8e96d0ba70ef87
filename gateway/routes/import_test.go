package routes

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/go-jose/go-jose/v4"
)

func compileForImport(t *testing.T, c Config) *Settings {
	t.Helper()
	c.Upstream = "http://payments:3000"
	s, err := Compile(c, []byte("secret"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestTenantOf compares the tenant of an imported key with that of its retry.
func TestTenantOf(t *testing.T) {
	issuer := newSigner(t, jose.ES256, "")
	keys, token := writeSet(t, issuer.jwk()), issuer.sign(t, `{"iss":"login","sub":"auth0|7","exp":99999999999}`)
	for _, c := range []struct {
		config          Config
		account, header string // header is "" if the import must fail
	}{
		{Config{Tenant: "single"}, "", "anything"},
		{Config{Tenant: "header:X-Account"}, "acme", "acme"},
		{Config{Tenant: "header:X-Account"}, "ann+1", ""},
		{Config{Tenant: "authorization"}, "Bearer sk_1", "bearer sk_1"},
		{Config{Tenant: "authorization"}, "sk_1", ""},
		{Config{Tenant: "jwt:sub", JWTKeys: keys, JWTIssuer: "login"}, "auth0|7", token},
		{Config{Tenant: "jwt:sub", JWTKeys: keys}, "auth0|7", ""},
	} {
		a := compileForImport(t, c.config).Account
		want, _ := a.Tenant(http.Header{a.Header: {c.header}})
		if got, err := a.TenantOf(c.account); got != want || (err != nil) != (c.header == "") {
			t.Errorf("%s, %s: got %q, %v, want %q", c.config.Tenant, c.account, got, err, want)
		}
	}
}

// TestLocate compares the scope and the key of an imported key with those of its retry.
func TestLocate(t *testing.T) {
	s := compileForImport(t, Config{Tenant: "single", Routes: []Route{
		{Match: "POST /charge"},
		{Match: "POST /orders/{id}", Scope: "route"},
		{Match: "POST /hook", KeyFrom: []KeySource{{"body:/event/id"}}},
		{Match: "POST /pair", KeyFrom: []KeySource{{"body:/a", "body:/b"}}},
	}})
	for path, value := range map[string]string{"/charge": `"a b"`, "/orders/a%2cb?x=1": "k", "/hook": "evt<1>"} {
		m, _ := s.Match(httptest.NewRequest("POST", path, nil))
		wantScope, wantKey, _ := m.Key(http.Header{"Idempotency-Key": {value}}, []byte(`{"event":{"id":"`+value+`"}}`), "")
		if l, err := s.Locate("post", path, value); err != nil || l.Scope != wantScope || l.Key != wantKey {
			t.Errorf("%s: got %q, %q, %v, want %q, %q", path, l.Scope, l.Key, err, wantScope, wantKey)
		}
	}
	for path, want := range map[string]string{"": "needs the method", "/other": "no route", "/hook": "JSON string", "/pair": "several places"} {
		if _, err := s.Locate("POST", path, "42"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", path, err, want)
		}
	}
}
