package browsertest

import (
	"fmt"
	"os"
	"syscall"
	"testing"
)

// TestClient signs in with the token of an application. It sees only the keys of its tenant, and cannot settle them.
func TestClient(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.payUnknown(c.Nodes[0], "acme", "order-2001")
	c.payUnknown(c.Nodes[0], "acme", "order-2002")
	c.payUnknown(c.Nodes[0], "globex", "order-1043")
	c.resolve("acme", "order-2001", newResponse(`{"id":"ch_7001"}`), "found as ch_7001 at the bank")
	b.signIn(c.URLs()[0], c.user)
	b.waitTexts("main h2", "Requests per second", "Keys with an unknown outcome", "Time to store an outcome", "Nodes") // no warnings, because they name tenants

	b.click("nav a", "Unknown outcomes")
	b.waitTexts("tbody th a", "order-2002")
	b.waitText("main", "This requires a token with the role operator.")
	b.waitTexts("tbody th a, main [type=checkbox], main button", "order-2002") // The row has nothing that settles it.
	b.click("tbody a", "order-2002")
	b.waitText("h1", "The operation may or may not have happened")
	b.waitTexts("main button", "Copy link")
	b.lookUp("order-2001")
	b.waitText("h1", "Marked as completed by an operator") // without the name and the reason
	b.waitTexts(".timeline strong", "Attempt 1 started", "The outcome of attempt 1 became unknown", "Marked as completed by an operator",
		"Response 201 was stored", "The record expires")
	b.lookUp("order-1043")
	b.waitText("h1", "There is no record of this key")
	b.waitText(".hint", "Only the tenant acme was searched.")

	for _, call := range []string{
		`v1/keys/order-2002/resolve', {method: 'POST', headers: {...session, 'Content-Type': 'application/json'}, body: '{"outcome":"released","reason":"r"}'}`,
		`v1/keys/order-2002?reason=r&force=true', {method: 'DELETE', headers: session}`,
		`v1/keys/order-1043', {headers: {...session, 'Onced-Tenant': 'globex'}}`,
		`v1/keys?all_tenants=true', {headers: session}`,
		`v1/decisions', {headers: session}`,
	} {
		if status := evaluate[int](b, fmt.Sprintf(`(session => fetch('%s).then(response => response.status))({'Onced-Session': localStorage.getItem('onced-session')})`, call)); status != 403 {
			t.Errorf("%s: status %d", call, status)
		}
	}

	c.must(os.WriteFile(c.tokensFile, nil, 0o600)) // revokes all tokens
	c.must(c.Nodes[0].Signal(syscall.SIGHUP))
	b.waitText("h1", "Sign in")
}
