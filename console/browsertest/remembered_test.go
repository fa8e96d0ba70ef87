package browsertest

import (
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/remote"
)

func TestRememberedKey(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	operator, err := remote.New(remote.Config{Nodes: c.URLs(), Token: c.operator})
	c.must(err)
	at := time.Now().Add(-72 * time.Hour)
	id, day := onced.ID{Tenant: "acme", Key: "friday"}, at.UTC().Format(time.DateOnly)
	_, err = operator.Import(t.Context(), admin.ImportRequest{Items: []admin.Item{{
		ID: id, State: onced.StateCompleted, Response: newResponse(`{}`), CreatedAt: onced.InstantOf(at), ExpiresAt: onced.InstantOf(at.Add(24 * time.Hour)),
		Subject: &onced.Subject{Labels: map[string]string{"order": "A-1042"}, OncePer: onced.Guard{Label: "order", Name: "ship"}},
	}}})
	c.must(err)
	b.signIn(c.URLs()[0], c.operator)

	b.lookUp("friday")
	b.waitText("h1", "A request with this key was completed on "+day)
	b.screenshot("remembered-search")

	b.lookUp("A-1042")
	b.waitText("h1", "An operation for this value was completed on "+day)

	b.waitFor(`location.hash = '#key?tenant=acme&scope=&key=friday'`)
	b.waitText(".timeline", "Only the day is remembered.")
	b.waitText(".answer", "receives key_expired")
	b.screenshot("remembered-key")

	c.must(operator.Forget(t.Context(), onced.ForgetRequest{ID: id}))
	b.waitText("h1", "Deleted by alice")
}
