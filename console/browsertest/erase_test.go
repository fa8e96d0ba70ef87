package browsertest

import (
	"net/http"
	"testing"

	"github.com/onced/onced"
)

func TestErasedKey(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.finish(payment("acme", "paid", payRoute, "A-1042"), http.StatusCreated)
	_, err := c.Erase(t.Context(), onced.EraseRequest{Tenant: "acme", Key: "paid", Reason: "privacy request 2031"})
	c.must(err)
	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("A-1042")
	b.waitTexts("td[data-label=Labels]", "order (erased)")
	b.click("tbody th a", "paid")
	b.waitText(".answer", "receives response_not_kept")
	b.waitText(".answer", "new keys for order (erased)")
	b.waitText(".timeline", "privacy request 2031")
	b.waitText(".response", "The headers and the body were erased.")
	b.screenshot("erased")
}
