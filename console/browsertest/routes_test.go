package browsertest

import (
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/routelist"
)

// TestServiceAndLookup has two services with the same route, of which only one has a lookup.
func TestServiceAndLookup(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.must(c.pay(c.Nodes[0], "acme", "paid"))
	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("paid")
	b.waitText(".facts", "payments")

	tickets := routelist.Route{Service: "tickets", Name: "POST /charges", Match: "POST /charges", RetentionMs: 60_000, LeaseMs: 30_000, TimeoutMs: 30_000}
	_, err := c.ClaimRoutes(t.Context(), []routelist.RouteClaim{{Route: tickets, Purpose: routelist.ClaimUse}})
	c.must(err)
	b.waitFor("!document.querySelector('main').innerText.includes('Service')") // A completed record does not identify its route.

	ticket := onced.ID{Tenant: "acme", Key: "ticket"}
	c.finish(onced.ReserveRequest{ID: ticket, Fingerprint: "f", Route: tickets.Match, Service: "digest", RouteDigest: tickets.Digest()}, 0)
	c.payUnknown(c.Nodes[0], "acme", "order")
	c.finish(onced.ReserveRequest{ID: onced.ID{Tenant: "acme", Key: "middleware"}, Fingerprint: "f", Route: tickets.Match}, 0)
	b.click("nav a", "Unknown outcomes")
	b.waitTexts("td[data-label=Request] small", "has no lookup", "has a lookup", "has no lookup")
	b.screenshot("lookups")
	b.click("tbody a", "ticket")
	b.waitText(".answer", "Its route has no lookup")
	b.waitText(".answer", "receives outcome_unknown. ")
	b.waitText(".facts", "tickets")
	b.screenshot("no-lookup")
	b.lookUp("order")
	b.waitText(".answer", "unless it has a lookup")
	b.waitText(".facts", "payments")
}
