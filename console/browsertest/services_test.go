package browsertest

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/routelist"
	"github.com/onced/onced/internal/tokens"
)

// TestServices gives the default service and the private service billing equal keys. The parts share a cluster, which takes seconds to start.
func TestServices(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.finish(payment("ann", "twin", payRoute, "A-1"), 0)
	b.signIn(c.URLs()[0], c.operator)
	b.open("#unknown")
	b.waitText(".groups li code", "onced keys list --all-tenants --group ")
	b.waitTexts(".services")
	support := startBrowser(t)
	support.signIn(c.URLs()[0], c.token("create", "--name", "carol", "--role", "support"))

	token := c.token("create", "--name", "billing", "--role", "gateway", "--service", "billing", "--private")
	c.finish(payment("billing/ann", "twin", payRoute, "A-1"), 0)
	b.waitTexts(".services a", "All services", "default", "billing")

	support.open(logLink("twin")) // Its session is older than the service.
	support.waitText("h1", "2 services have a key with this digest")
	followLogLinks(c, b)
	useServiceTokens(c, token)
	pasteGroupCommands(c, b)
	settleOneService(c, b)
	readGuards(c, b)
	readRoutes(c, b, token)
	readRemembered(c, b)
	readUnconfirmedOrder(c, b)
	nameDefaultService(c, b)
}

// open shows the page with a fragment, such as #unknown.
func (b *browser) open(fragment string) {
	b.t.Helper()
	evaluate[string](b, fmt.Sprintf("location.hash = %q", fragment))
}

// logLink returns the link that the gateway of any service logs for a key of its tenant ann.
func logLink(key onced.Key) string {
	return "#key?tenant=ann&digest=" + onced.ID{Tenant: "ann", Key: key}.Digest()
}

// paste runs a command that the console suggests as an operator, and returns its output.
func (c *cluster) paste(command string) string {
	c.t.Helper()
	args := append(strings.Fields(command)[1:], "--nodes", c.URLs()[0], "--token", c.operator)
	out, err := exec.CommandContext(c.t.Context(), binary, args...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", command, err, out)
	}
	return string(out)
}

func followLogLinks(c *cluster, b *browser) {
	b.open(logLink("twin"))
	b.waitTexts(".matches small", "Service default · ann · "+payRoute, "Service billing · billing/ann · "+payRoute)
	b.screenshot("services-choice")
	b.click(".matches li:last-child a", "twin")
	b.waitTexts(".eyebrow, .guess", "twin · billing/ann in the service billing")

	c.finish(payment("billing/ann", "single", payRoute, "A-2"), http.StatusCreated)
	b.open(logLink("single"))
	b.waitText(".guess", "This key was found in the service billing.")
	b.screenshot("services-key")

	b.open(strings.Replace(logLink("twin"), "ann", "billing/ann", 1))
	b.waitTexts(".eyebrow, .guess", "twin · billing/ann in the service billing")
	b.open(strings.Replace(logLink("twin"), "tenant=ann&", "", 1))
	b.waitText("h1", "2 services have a key with this digest")

	b.lookUp("billing/ann")
	b.waitTexts("tbody th small", "billing/ann", "billing/ann")
	b.lookUp("ann")
	b.waitTexts("tbody th small", "ann", "billing/ann", "billing/ann")
	b.waitTexts(".operations .hint") // Each service has only one tenant for the account.
}

func useServiceTokens(c *cluster, gateway string) {
	b := startBrowser(c.t)
	withSupport := c.token("create", "--name", "both", "--role", "client,support", "--service", "billing", "--tenant", "ann")
	for _, token := range []string{gateway, withSupport} {
		b.signIn(c.URLs()[0], token)
		b.waitText(".hint", "This token belongs to one of several services.")
		b.waitTexts("main h2, main dt")
		b.click("nav a", "Unknown outcomes")
		b.waitTexts("tbody th small, .services", "ann")
		b.open(logLink("single"))
		b.waitTexts(".eyebrow, .guess", "single · ann")
		b.lookUp("missing")
		b.waitText("h1", "There is no record of this key")
		b.click("#account button", "Sign out")
		b.waitText("h1", "Sign in")
	}
	b.signIn(c.URLs()[0], c.token("create", "--name", "bob", "--role", "support", "--service", "billing", "--tenant", "ann"))
	b.open(logLink("twin"))
	b.waitText(".guess", "This key was found in the service billing.")
}

func pasteGroupCommands(c *cluster, b *browser) {
	for _, service := range []string{"default", "billing"} {
		b.open("#unknown?service=" + service)
		b.waitTexts(".groups li strong", "1 key · "+service+" · "+payRoute)
		command := evaluate[string](b, "document.querySelector('.groups li code').innerText")
		if !strings.HasPrefix(command, "onced keys list --service="+service+" ") {
			c.t.Errorf("%s does not name the service %s", command, service)
		}
		if out := c.paste(command); !strings.Contains(out, "twin") || strings.Contains(out, "billing/ann") != (service == "billing") {
			c.t.Errorf("%s prints:\n%s", command, out)
		}
	}
}

func settleOneService(c *cluster, b *browser) {
	b.click(".services a", "All services")
	b.waitTexts("h1", "2 unknown outcomes")
	b.toggle("all")
	b.waitTexts("main button:disabled", "Select keys of only one service")
	b.checkPage("services")
	b.screenshot("services-unknown")

	b.click(".services a", "billing")
	b.waitTexts("h1", "1 unknown outcome in the service billing")
	b.toggle("all")
	b.click("main button", "Settle 1 key")
	b.waitTexts("dialog h2", "Did this operation in the service billing happen?")
	b.click("dialog label", "No, it did not happen")
	evaluate[string](b, "document.querySelector('dialog [name=reason]').value = 'not at the bank'")
	b.click("dialog button", "Release 1 key")
	b.waitTexts(".timeline small", " · billing/ann")
	b.click(".services a", "default")
	b.waitTexts("tbody th small, .timeline li", "ann")

	b.open("#key?tenant=bea&key=twin") // Only billing has a decision about the key.
	b.waitText("h1", "There is no record of this key")
}

func readGuards(c *cluster, b *browser) {
	for _, tenant := range []string{"ann", "billing/ann", "billing/bea"} {
		r := payment(tenant, "pay", payRoute, "A-3")
		r.Subject.OncePer.AcrossAccounts, r.ObserveGuards = true, true
		c.finish(r, http.StatusCreated)
	}
	b.lookUp("A-3")
	b.waitTexts(".repeats h2", "2 keys for "+payRoute+" in the service billing: 2 succeeded")
	b.waitText(".block", "pay in the service default: It blocks new keys for order A-3.")
	b.open("#key?tenant=billing/ann&scope=&key=pay")
	b.click("main button", "Allow another")
	b.waitText("dialog h2", "order A-3 in the service billing?")
	b.waitText("dialog", "because of 1 other key")
	b.click("dialog button", "Cancel")
}

// readRoutes gives billing a route with the same match as that of the nodes' gateways.
func readRoutes(c *cluster, b *browser, token string) {
	billing, err := remote.New(remote.Config{Nodes: c.URLs(), Token: token})
	c.must(err)
	route := routelist.Route{Service: "invoices", Name: "POST /charges", Match: "POST /charges", RetentionMs: 60_000, LeaseMs: 30_000, TimeoutMs: 30_000}
	_, err = billing.ClaimRoutes(c.t.Context(), []routelist.RouteClaim{{Route: route, Purpose: routelist.ClaimUse}})
	c.must(err)
	c.must(c.pay(c.Nodes[0], "ann", "charge"))
	c.finish(onced.ReserveRequest{ID: onced.ID{Tenant: "billing/ann", Key: "charge"}, Fingerprint: "f", Route: route.Match, Service: "digest"}, http.StatusOK)
	b.open("#key?tenant=billing/ann&key=charge")
	b.waitText(".facts", "Service\nbilling\nGateway\ninvoices")
	b.open("#key?tenant=ann&key=charge")
	b.waitText(".facts", "Service\ndefault\nGateway\npayments")
}

func readRemembered(c *cluster, b *browser) {
	for i, service := range []string{"default", "billing"} {
		operator, err := remote.New(remote.Config{Nodes: c.URLs(), Token: c.operator, Service: service})
		c.must(err)
		at := time.Now().AddDate(0, 0, -3-i)
		_, err = operator.Import(c.t.Context(), admin.ImportRequest{Items: []admin.Item{{
			ID: onced.ID{Tenant: onced.FullTenant(service, "ann"), Key: "friday"}, State: onced.StateCompleted, Response: newResponse(`{}`),
			CreatedAt: onced.InstantOf(at), ExpiresAt: onced.InstantOf(at.Add(24 * time.Hour)),
			Subject: &onced.Subject{Labels: map[string]string{"order": "A-4"}, OncePer: onced.Guard{Label: "order", Name: "ship"}},
		}}})
		c.must(err)
	}
	b.lookUp("A-4")
	b.waitTexts(".eyebrow", "A-4 in the service default", "A-4 in the service billing")
	c.paste(evaluate[string](b, "document.querySelector('.answer:last-child p:last-child code').innerText") + " A-4 --reason refunded")
	b.lookUp("A-4")
	b.waitTexts(".eyebrow", "A-4 in the service default")
}

// readUnconfirmedOrder follows a link of the console, in which a plain tenant belongs to the default service.
func readUnconfirmedOrder(c *cluster, b *browser) {
	c.finish(payment("billing/ann", "card", payRoute, "A-5"), http.StatusCreated)
	c.finish(c.answered(paying("ann", "card", "A-5"), onced.OrderUnpaid), 0)
	if _, err := c.Reserve(c.t.Context(), c.answered(paying("ann", "new", "A-5"), onced.OrderPaid)); onced.CodeOf(err) != onced.CodeGuardDone {
		c.t.Fatal(err)
	}
	b.click("nav a", "Overview")
	b.click(".unconfirmed a", "Show the orders")
	b.click("tbody a", "A-5")
	b.waitTexts(".eyebrow, .guess", "card · ann in the service default")
}

// nameDefaultService adds the only gateway of the default service to the tokens file.
func nameDefaultService(c *cluster, b *browser) {
	_, line, err := tokens.New("shop", tokens.RoleGateway, "shop")
	c.must(err)
	lines, err := os.ReadFile(c.tokensFile)
	c.must(err)
	c.must(os.WriteFile(c.tokensFile, append(lines, line+"\n"...), 0o600))
	c.must(c.Nodes[0].Signal(syscall.SIGHUP))
	b.waitTexts(".eyebrow", "card · ann in the service shop")
	b.click("nav a", "Unknown outcomes")
	b.click(".services a", "shop")
	b.waitText("h1", "in the service shop")
	b.waitText(".groups li code", "onced keys list --service=shop --all-tenants")
	c.paste(evaluate[string](b, "document.querySelector('.groups li code').innerText"))
}
