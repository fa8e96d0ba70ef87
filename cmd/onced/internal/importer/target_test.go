package importer

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/routes"
)

// TestUnmatchableEntries verifies that an entry either gets the ID that its retry has, or fails with the cause.
func TestUnmatchableEntries(t *testing.T) {
	gateway := func(tenant string, list ...routes.Route) Target {
		s, err := routes.Compile(routes.Config{Upstream: "http://payments:3000", Tenant: tenant, Routes: list}, []byte("secret"))
		if err != nil {
			t.Fatal(err)
		}
		return Target{Gateway: s, Defaults: Request{Account: "acme"}}
	}
	charge, long := routes.Route{Match: "POST /charge"}, strings.Repeat("k", onced.MaxHeaderKeyBytes+1)
	noScope := Target{Defaults: Request{Account: "acme"}}
	middleware, plain := Target{Defaults: noScope.Defaults, HasScope: true}, gateway("header:X-Account", charge)
	several := gateway("single", routes.Route{Match: "POST /stripe", Contract: "stripe"},
		routes.Route{Match: "POST /digits", KeyPattern: `\d+`}, routes.Route{Match: "POST /quoted", Contract: "ietf", KeyPattern: `"\d+"`})
	fields := gateway("single", routes.Route{Match: "POST /hook", KeyFrom: []routes.KeySource{{"body:/id"}}},
		routes.Route{Match: "POST /query", KeyFrom: []routes.KeySource{{"query:id"}}, KeyPattern: "[a-z]+"})
	post := func(path, key string) Request { return Request{Method: "post", Path: path, Key: key} }
	for _, c := range []struct {
		target  Target
		request Request
		want    string
	}{
		{middleware, post(" /charge?x=1\r", `"k"  `), "{acme  k} POST /charge <nil>"},
		{middleware, Request{Key: " k"}, "the key begins with a space"},
		{noScope, Request{Key: "k"}, "--scope '' if it has none"},
		{noScope, Request{Key: "k", Scope: "billing"}, "{acme billing k}  <nil>"},
		{middleware, Request{Key: "\ufeffk"}, "byte 0xEF"},
		{middleware, Request{Key: "k\r"}, "byte 0x0D"},
		{middleware, Request{Key: long}, "the middleware would refuse"},
		{middleware, Request{Key: "k", Account: " acme"}, "the account begins or ends with a space"},
		{middleware, Request{Key: "k", Account: "\ufeffacme"}, "the account has the invisible character U+FEFF"},
		{middleware, Request{Key: "k", Account: "m\xfcller"}, "the account is not valid UTF-8"},
		{middleware, Request{Key: "k", Scope: "shop "}, "the scope begins or ends with a space"},
		{middleware, Request{Key: "k", Method: "PSOT"}, "did you mean POST"},
		{middleware, post("/charge#top", "k"), "a fragment"},
		{middleware, post("/charge\u200b", "k"), "U+200B"},
		{middleware, Request{Key: "a b", Scope: "key:function"}, "{acme key:function sha256:"},
		{middleware, Request{Key: "undefined", Scope: "shop key:function"}, "a placeholder"},
		{plain, Request{Method: "post", Path: "/charge", Key: "a b", Account: " shop"}, "{shop  a b} POST /charge <nil>"},
		{plain, post("/charge", long), "the maximum is 191"},
		{plain, Request{Key: long}, "the maximum is 191"},
		{plain, Request{Method: "PUT", Key: "k"}, "no route of the gateway protects"},
		{plain, Request{Path: "/refund", Key: "k"}, "no route of the gateway protects"},
		{gateway("authorization", charge), Request{Key: "k", Account: "Bearer sk\r"}, "U+000D"},
		{gateway("cookie:id", charge), Request{Key: "k", Account: "\ufeffs1"}, "U+FEFF"},
		{several, post("/stripe", long), "<nil>"},
		{several, Request{Key: long}, "<nil>"},
		{several, post("/digits", "k"), "does not have the format"},
		{several, post("/digits", `"7"`), "{default  7} POST /digits <nil>"},
		{several, post("/quoted", "7"), "{default  7} POST /quoted <nil>"},
		{fields, post("/hook", "caf\xe9"), "not valid UTF-8"},
		{fields, post("/hook", "evt\r"), "U+000D"},
		{fields, post("/query", "undefined"), "a placeholder"},
		{fields, post("/query", "A"), "does not have the format"},
	} {
		var e Entry
		err := c.target.place(&e, c.request, nil)
		if got := fmt.Sprint(e.Item.ID, " ", e.Item.Request, " ", err); !strings.Contains(got, c.want) {
			t.Errorf("%q: got %q, want %q", c.request, got, c.want)
		}
	}
}
