package browsertest

import (
	"net/http"
	"testing"
	"time"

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
	b.waitText(".block", "second-card blocks new keys for order shop/A-1042. The block ends at the next attempt after ")
	b.checkPage("payments")
	b.screenshot("payments")
	b.click("tbody a", "first-card")
	b.waitTexts(".standing", "The payment has failed or was undone, so it does not block its order.")

	if _, err := c.Reserve(t.Context(), c.answered(paying("acme", "new", "shop", "A-1042"), onced.OrderPaid)); onced.CodeOf(err) != onced.CodeGuardDone {
		t.Fatal(err)
	}
	b.click("nav a", "Overview")
	b.waitTexts("h1", "1 paid order is unconfirmed")
	b.checkPage("unconfirmed")
	b.screenshot("unconfirmed")
	b.click(".unconfirmed a", paying("acme", "second-card").Digest())
	b.waitText(".answer", "Check the order in your service")
	b.lookUp("shop/A-1042")
	b.waitTexts("td[data-label=Result]", "payment failed (200)", "order paid\nblocks new keys")
	b.click("tbody a", "second-card")
	b.waitTexts("h1", "The lookup said that the order is paid")
	b.waitText(".standing", "or when the lookup says failed. After that, the lookup alone decides.")
	b.waitFor("!/Stored response|Response 409|attempt 1 happened/.test(document.body.textContent)")
	b.screenshot("order-paid")
	b.click("main button", "Allow another")
	b.waitText("dialog", "The guard pays:payment then ignores this key")
}
