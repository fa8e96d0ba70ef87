package browsertest

import (
	"net/http"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
)

// paying returns the reserve of an operation that pays an order.
func paying(tenant, key string, order ...string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Fingerprint: "f", Route: "POST /pay", Timeout: time.Minute,
		Subject: &onced.Subject{Labels: map[string]string{"customer": "c-" + key}}, Pays: &onced.Payment{Order: order, Proof: true}}
}

// answered gets the question about the order of r, and returns r with the answer.
func (c *cluster) answered(r onced.ReserveRequest, status onced.OrderStatus) onced.ReserveRequest {
	c.t.Helper()
	asked, err := c.Reserve(c.t.Context(), r)
	if err != nil || asked.Question == nil {
		c.t.Fatalf("got %+v, %v; want a question", asked, err)
	}
	r.Pays.Answer = onced.OrderAnswer{Token: asked.Question.Token, Status: status}
	return r
}

// TestLifeOfOrder follows an order from a failed payment to an unknown one that the lookup settles.
func TestLifeOfOrder(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.finish(c.answered(paying("guest", "first-card", "shop", "A-1042"), onced.OrderUnpaid), http.StatusOK)
	c.finish(c.answered(paying("acme", "second-card", "shop", "A-1042"), onced.OrderFailed), 0)
	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("A-1042")
	b.waitTexts("td[data-label=Result]", "payment failed (200)", "unknown\nblocks new keys")
	b.waitText(".block", "second-card: It blocks new keys for order shop/A-1042. The block ends when a lookup of the order after ")
	b.checkPage("payments")
	b.screenshot("payments")
	b.click("tbody a", "first-card")
	b.waitTexts(".standing", "The payment has failed or was undone, so pays ignores this key.")

	if _, err := c.Reserve(t.Context(), c.answered(paying("acme", "new", "shop", "A-1042"), onced.OrderPaid)); onced.CodeOf(err) != onced.CodeGuardDone {
		t.Fatal(err)
	}
	b.click("nav a", "Overview")
	b.waitTexts("h1", "1 paid order is unconfirmed")
	b.click(".unconfirmed a", "Show the orders")
	b.click("tbody a", "shop/A-1042")
	b.waitText(".answer", "Check the order in your service")
	b.lookUp("shop/A-1042")
	b.waitTexts("td[data-label=Result]", "payment failed (200)", "order paid\nunconfirmed\nblocks new keys")
	b.click("tbody a", "second-card")
	b.waitTexts("h1", "The lookup said that the order is paid")
	b.click("button", "Mark as checked…")
	b.fill("reason", "complete in the shop")
	b.click("dialog button", "Mark 1 order as checked")
	b.waitText(".timeline", "Marked as checked by alice")
	b.waitText(".standing", "or when the lookup says failed. After that, the lookup alone decides.")
	b.waitFor("!/Stored response|Response 409|attempt 1 happened/.test(document.body.textContent)")
	b.screenshot("order-paid")
	b.click("main button", "Allow another")
	b.waitText("dialog", "The guard pays:payment then ignores this key")
}

// TestUnconfirmedOrderIsPrivate hides the order from a role that may not read keys, and from everyone once it is erased.
func TestUnconfirmedOrderIsPrivate(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.finish(c.answered(paying("acme", "card", "A-1042"), onced.OrderUnpaid), 0)
	if _, err := c.Reserve(t.Context(), c.answered(paying("acme", "new", "A-1042"), onced.OrderPaid)); onced.CodeOf(err) != onced.CodeGuardDone {
		t.Fatal(err)
	}
	admin := startBrowser(t)
	admin.run(chromedp.Navigate(c.URLs()[0]), chromedp.SetValue(tokenField, c.token("create", "--name", "adam", "--role", "admin")),
		chromedp.SendKeys(tokenField, "\r"))
	admin.waitText("h2", "1 unconfirmed order")
	b.signIn(c.URLs()[0]+"/ui/#unconfirmed", c.operator)
	b.waitTexts("tbody a", "A-1042")
	admin.waitTexts(".unconfirmed a, h1 a")
	if evaluate[bool](admin, "performance.getEntriesByType('resource').some(({name}) => name.includes('/v1/keys'))") {
		t.Error("the console has tried to read keys without the right to")
	}

	_, err := c.Erase(t.Context(), onced.EraseRequest{Tenant: "acme", Key: "card", Reason: "privacy request 2031"})
	c.must(err)
	b.waitFor("!document.body.textContent.includes('A-1042')")
}

// TestStoryOfOrder finds a released attempt, a decline, and the payment by the order and by the customer.
func TestStoryOfOrder(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	click := func(key string) onced.ReserveRequest {
		return c.answered(paying("ann", key, "A-1042"), onced.OrderUnpaid)
	}
	c.finish(click("click-1"), 0)
	c.resolve("ann", "click-1", nil, "no charge at the bank")
	c.finish(click("click-2"), http.StatusPaymentRequired)
	c.finish(click("click-3"), http.StatusCreated)
	if _, err := c.Reserve(t.Context(), click("click-4")); onced.CodeOf(err) != onced.CodeGuardDone {
		t.Fatal(err)
	}
	b.signIn(c.URLs()[0], c.operator)
	for _, search := range [][2]string{{"ann", "3 operations of the account ann"}, {"A-1042", "3 operations for A-1042"}} {
		b.lookUp(search[0])
		b.waitTexts("h1", search[1])
		b.waitTexts("td[data-label=Result]", "released\nThe operation may have run in attempt 1, but an operator decided that it had not.",
			"declined (402)", "succeeded (201)\nblocks new keys")
	}
	b.checkPage("story of an order")
	b.screenshot("story-order")
	b.click("tbody a", "click-1")
	b.waitTexts("h1", "Released by alice")
	b.waitText(".retry", "A retry now receives guard_already_done, because another key has paid the order.")
	b.checkPage("released key")
	b.screenshot("story-released-key")

	b.lookUp("click-")
	b.waitTexts(".matches .result", "declined", "succeeded")
	b.lookUp("click-4")
	b.waitText(".answer", "Refused requests leave no record.")
}
