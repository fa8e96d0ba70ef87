package browsertest

import (
	"testing"

	"github.com/onced/onced"
)

// leaveUnconfirmed interrupts the payment of an order, which a lookup then finds paid. The key is "pay-" and the order.
func (c *cluster) leaveUnconfirmed(tenant, order string) {
	c.t.Helper()
	c.finish(c.answered(paying(tenant, "pay-"+order, order), onced.OrderUnpaid), 0)
	_, err := c.Reserve(c.t.Context(), c.answered(paying(tenant, "again", order), onced.OrderPaid))
	if onced.CodeOf(err) != onced.CodeGuardDone {
		c.t.Fatal(err)
	}
}

// TestUnconfirmedOrders works through the list until the overview has nothing left to report.
func TestUnconfirmedOrders(t *testing.T) {
	c, b, support := startCluster(t), startBrowser(t), startBrowser(t)
	r := c.startRelay()
	c.leaveUnconfirmed("ann", "A-1")
	c.leaveUnconfirmed("ben", "A-2")
	c.leaveUnconfirmed("ann", "<b>A-3")
	support.signIn(c.URLs()[1], c.token("create", "--name", "carol", "--role", "support"))
	support.click(".unconfirmed a", "Show the orders")
	support.waitTexts("tbody a, main [type=checkbox], main button", "A-1", "A-2", "<b>A-3")

	b.signIn(r.URL, c.operator)
	b.waitText(".unconfirmed h2", "3 unconfirmed orders")
	b.screenshot("unconfirmed-overview")
	b.click("h1 a", "3 paid orders are unconfirmed")
	b.waitText("td[data-label=Customer]", "ben\ncustomer=c-pay-A-2")
	b.toggle("A-1", "A-2")
	b.checkPage("unconfirmed")
	b.screenshot("unconfirmed")
	b.click("button", "Mark 2 orders as checked…")
	b.waitTexts("dialog li strong", "A-1", "A-2")
	b.fill("reason", "complete in the shop")
	b.screenshot("check")
	b.click("dialog button", "Mark 2 orders as checked")
	b.waitTexts("tbody a", "<b>A-3")
	support.waitTexts("tbody a", "<b>A-3")

	b.toggle("all")
	b.click("button", "Mark 1 order as checked…")
	b.fill("reason", "refunded")
	r.breakAtNextPost(true)
	b.click("dialog button", "Mark 1 order as checked")
	b.waitText(report, "The result is not known for 1 key:\n<b>A-3")
	r.broken.Store(false)
	b.waitFor(noDialog)
	b.waitTexts("h1", "No unconfirmed orders")
	b.click("nav a", "Unknown outcomes")
	b.waitText(".timeline", "Marked as checked by alice: refunded")
	b.click("nav a", "Overview")
	b.waitTexts("h1", "All is well")
}
