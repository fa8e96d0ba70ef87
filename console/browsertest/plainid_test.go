package browsertest

import (
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// TestLookUpPlainID looks up webhooks by the IDs that their keys are derived from.
func TestLookUpPlainID(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	store := func(scope string, texts ...string) onced.ID {
		id := onced.ID{Tenant: "default", Scope: scope, Key: stored.DerivedKey(texts...)}
		reserved, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: id, Route: "POST /hook"})
		c.must(err)
		_, err = c.Complete(t.Context(), onced.CompleteRequest{ID: id, Token: reserved.Record.Token, Response: newResponse(`{"received":true}`)})
		c.must(err)
		return id
	}
	first := store("body:/id", `"evt_1"`)
	store("body:/id", `"évt 2"`)
	store("POST /hook body:/id", `"évt 2"`)
	b.signIn(c.URLs()[0], c.operator)

	b.lookUp("evt_1")
	b.waitText(".answer code", `7:"evt_1"`)
	b.waitText("pre", `"received": true`)
	b.screenshot("plain-id")

	b.lookUp("évt 2")
	b.waitText("h1", "2 records have the key évt 2")
	b.waitTexts(".matches small", "default · POST /hook · scope POST /hook body:/id", "default · POST /hook · scope body:/id")
	b.screenshot("plain-id-matches")

	b.lookUp("évt 3")
	b.waitText("h1", "There is no record of this key")
	hashed := store("header:Shop body:/id", "my shop", `"évt 3"`)
	b.lookUp("évt 3")
	b.waitText("h1", "A record may exist")
	b.screenshot("plain-id-part")
	b.lookUp("my shop évt 3")
	b.waitText(".answer code", string(hashed.Key))

	c.must(c.Forget(t.Context(), onced.ForgetRequest{ID: first}))
	b.lookUp("evt_1")
	b.waitText("h1", "Deleted by alice")
}
