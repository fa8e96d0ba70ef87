package browsertest

import (
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced/internal/stored"
)

// token runs onced token as an administrator, and returns its output.
func (c *cluster) token(args ...string) string {
	c.t.Helper()
	out, err := exec.CommandContext(c.t.Context(), binary, append(append([]string{"token"}, args...), "--nodes", c.URLs()[0], "--token", c.root)...).Output()
	c.must(err)
	return strings.TrimSpace(string(out))
}

// TestSupport signs in with tokens from the cluster. Support staff read, but see no way to change anything.
func TestSupport(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.payUnknown(c.Nodes[0], "acme", "order-2001")
	c.payUnknown(c.Nodes[0], "acme", "order-2002")
	c.payUnknown(c.Nodes[0], "globex", "order-1043")
	c.resolve("acme", "order-2001", newResponse(`{"id":"ch_7001"}`), "found as ch_7001 at the bank")

	b.signIn(c.URLs()[0], c.token("create", "--name", "carol", "--role", "support"))
	b.click("nav a", "Unknown outcomes")
	b.waitText("h1", "2 unknown outcomes")
	b.click("#account button", "Sign out")
	b.waitText("h1", "Sign in")

	b.signIn(c.URLs()[0], c.token("create", "--name", "bob", "--role", "support", "--tenant", "acme"))
	b.waitText(".hint", "You can look up the keys of the tenant acme")
	b.waitFor("document.querySelector('.health h1') !== null")
	b.waitTexts("main h2, main dt")
	b.screenshot("support-overview")
	b.click("nav a", "Unknown outcomes")
	b.waitText("h1", "1 unknown outcome")
	b.waitText("main", "found as ch_7001 at the bank")
	b.waitTexts("main input[type=checkbox], main button")
	b.screenshot("support-unknown")
	b.lookUp("order-1043")
	b.waitText(".hint", "Only the tenant acme was searched.")
	b.lookUp("order-2002")
	b.waitText("h1", "The operation may or may not have happened")
	b.waitTexts("main button", "Copy link")
	b.lookUp("order-2001")
	b.waitText("main", `"ch_7001"`)
	b.screenshot("support-key")

	c.token("revoke", "bob")
	b.waitText("h1", "Sign in")
	log, err := os.ReadFile(c.Nodes[0].Log)
	c.must(err)
	if !regexp.MustCompile(`msg=audit .*who=bob remote=127.* verb=read .* key=order-2001 .* via=console`).Match(log) {
		t.Errorf("the read is not in the audit log:\n%s", log)
	}

	b.run(chromedp.SetValue(tokenField, c.token("create", "--name", "prometheus", "--role", "metrics")), chromedp.SendKeys(tokenField, "\r"))
	b.waitText("h1", "This token cannot use the console")
}

// TestSupportForOneAccount creates a token for an account whose tenant has another name, as that of a JWT has.
func TestSupportForOneAccount(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.finish(payment(stored.TokenTenant("https://login.example.com", "sub", "ann"), "pay-ann", payRoute, "A-1"), http.StatusCreated)
	c.finish(payment(stored.TokenTenant("https://login.example.com", "sub", "anna"), "pay-anna", payRoute, "A-1"), http.StatusCreated)
	b.signIn(c.URLs()[0], c.token("create", "--name", "bob", "--role", "support", "--tenant", "ann"))
	b.lookUp("A-1")
	b.waitTexts("tbody th a", "pay-ann")
	b.click("tbody th a", "pay-ann")
	b.waitTexts("h1", "The operation ran once and returned 201")
}
