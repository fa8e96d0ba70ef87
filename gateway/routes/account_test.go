package routes

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

func cookieAccount(t testing.TB, name, secret string) Account {
	t.Helper()
	a, err := parseAccount("cookie:"+name, nil, []byte(secret))
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestCookieIdentifiesAnAccount(t *testing.T) {
	a, seen := cookieAccount(t, "sid", "secret"), map[string]string{}
	for _, account := range [][]string{ // A newline separates the header lines of a request.
		{"sid=abc", "a=1; sid=abc; b=2", "a=2\nsid=abc\nb=3", ` sid = "abc" ;`, "sid=abc; sid=abc", `xsid=1; SID=2; sid; o="; sid=abc`},
		{"sid=ABC"}, {"sid=abc="}, {"sid=ab%63"}, {"sid=a b"}, {"sid=a,b"}, {"sid=a,c"},
		{`sid={"user":1}`}, {`sid={"user":2}`}, {`sid=a\b`}, {"sid=é"}, {"sid=è"},
	} {
		first, _ := a.Tenant(http.Header{"Cookie": {account[0]}})
		if other, ok := seen[first]; ok {
			t.Errorf("%q and %q have the same tenant", other, account[0])
		}
		seen[first] = account[0]
		for _, lines := range account {
			if got, err := a.Tenant(http.Header{"Cookie": strings.Split(lines, "\n")}); err != nil || got != first {
				t.Errorf("%q: got %q, %v, want %q", lines, got, err, first)
			}
		}
	}
}

// Records and the cluster's list of routes contain these texts, so they must never change.
func TestCookieTenantsAreStable(t *testing.T) {
	for _, c := range []struct{ name, secret, want string }{
		{"sid", "secret", "a_QCsjpBG38SjS8eVEOgMFww"},
		{"sid", "other", "a_m4l9-DMECujPKulYx8iqog"},
		{"Sid", "secret", "a_JhrIeXL8pOT5h9OKaTP9Hw"},
	} {
		a := cookieAccount(t, c.name, c.secret)
		if got, err := a.Tenant(http.Header{"Cookie": {c.name + "=abc"}}); got != c.want || a.describe() != "cookie:"+c.name {
			t.Errorf("%v: got %q, %v, and the description %q", c, got, err, a.describe())
		}
	}
}

func TestUnusableCookiesAreRefused(t *testing.T) {
	for lines, want := range map[string]string{
		"": "missing", "SID=private": "missing", "sid=": "empty", `sid=""`: "empty",
		"sid=private; sid=other": "different values", "sid=private\nsid=": "different values", "sid=; sid=private": "different values",
		`sid="private;1"`: "quote", "sid=chunks-2; sidC1=private": "parts of a larger cookie",
	} {
		_, err := cookieAccount(t, "sid", "").Tenant(http.Header{"Cookie": strings.Split(lines, "\n")})
		if text := fmt.Sprint(err); onced.CodeOf(err) != onced.CodeUnauthenticated || !strings.Contains(text, want) || strings.Contains(text, "private") {
			t.Errorf("%q: got %v, want %q", lines, err, want)
		}
	}
	for _, name := range []string{"", "a b", "sid=1", "a;b", strings.Repeat("n", maxCookieName+1)} {
		if _, err := parseAccount("cookie:"+name, nil, nil); !strings.Contains(fmt.Sprint(err), "invalid cookie name") {
			t.Errorf("cookie:%s: got %v", name, err)
		}
	}
}

func TestImportTakesTheValueOfACookie(t *testing.T) {
	a := cookieAccount(t, "sid", "secret")
	want, _ := a.Tenant(http.Header{"Cookie": {"a=1; sid=YWJj=="}})
	for account, want := range map[string]string{"YWJj==": want, "sid=YWJj==": "", "a=1; sid=YWJj==": "", "": ""} {
		if got, err := a.TenantOf(account); got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v, want %q", account, got, err, want)
		}
	}
}

func TestAnotherSecretMovesTheKeysOfCookies(t *testing.T) {
	describe := func(secret string) *routelist.Route {
		s, err := Compile(Config{Upstream: "http://shop", Tenant: "cookie:sid", Routes: []Route{{Match: "POST /orders"}}}, []byte(secret))
		if err != nil {
			t.Fatal(err)
		}
		return new(s.Describe(s.Policies[0], "shop"))
	}
	if !describe("new").MovesKeys(describe("old")) {
		t.Error("the keys do not move")
	}
}

// FuzzCookie checks that other cookies never change the account, and that net/http reads the same value if it reads one.
func FuzzCookie(f *testing.F) {
	f.Add("sid=abc", "a=1")
	f.Add(`x=1;sid="a b"; sid=a b`, `o="`)
	a := cookieAccount(f, "sid", "secret")
	f.Fuzz(func(t *testing.T, line, others string) {
		value, err := a.cookieValue([]string{line})
		if err != nil || strings.Contains(others, "sid") {
			return
		}
		if got, err := a.cookieValue([]string{others + ";" + line + ";" + others, others}); got != value {
			t.Errorf("got %q, %v with other cookies, and %q without", got, err, value)
		}
		if strings.ContainsAny(line, "\r\n") { // net/http trims them, but no header can contain them
			return
		}
		c, err := (&http.Request{Header: http.Header{"Cookie": {line}}}).Cookie("sid")
		if err == nil && c.Value != "" && strings.Trim(c.Value, " ") != strings.Trim(value, " ") {
			t.Errorf("got %q, but net/http reads %q", value, c.Value)
		}
	})
}
