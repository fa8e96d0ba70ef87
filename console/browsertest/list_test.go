package browsertest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
)

// leaveUnknown leaves keys of the tenant acme unknown. Their names are the prefix and a number, from 000.
func (c *cluster) leaveUnknown(prefix, route string, count int) {
	c.t.Helper()
	var callers sync.WaitGroup
	for i := range count {
		callers.Go(func() {
			id := onced.ID{Tenant: "acme", Key: onced.Key(fmt.Sprintf("%s%03d", prefix, i))}
			reserved, err := c.Reserve(c.t.Context(), onced.ReserveRequest{ID: id, Route: route})
			if err == nil {
				_, err = c.Complete(c.t.Context(), onced.CompleteRequest{ID: id, Token: reserved.Record.Token, Unknown: true})
			}
			if err != nil {
				c.t.Error(err)
			}
		})
	}
	callers.Wait()
}

// wantUnknown verifies how many keys of the tenant acme with the prefix are unknown.
func (c *cluster) wantUnknown(prefix string, want int) {
	c.t.Helper()
	page, err := c.List(c.t.Context(), onced.ListRequest{Tenant: "acme", Prefix: prefix, State: onced.StateUnknown, Limit: 1000})
	c.must(err)
	if len(page.Records) != want {
		c.t.Errorf("%d keys that begin with %q are unknown, want %d", len(page.Records), prefix, want)
	}
}

// openUnknown signs in as an operator, and opens the list of unknown outcomes.
func (b *browser) openUnknown(url, token string) {
	b.t.Helper()
	b.signIn(url+"/ui/#unknown", token)
	b.waitText("h1", "unknown outcome")
}

// TestFilterLimitsSelection releases the keys of one route, while the second page also has keys of another.
func TestFilterLimitsSelection(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.leaveUnknown("charge-", "POST /charge", 4)
	c.leaveUnknown("refund-", "POST /refund", 200)
	c.leaveUnknown("tip-", "POST /charge", 4)
	b.openUnknown(c.URLs()[0], c.operator)
	b.run(chromedp.SendKeys(chromedp.CSS("[aria-label=Filter]"), "POST /charge"))
	b.click("button", "Show more")
	b.waitText("h1", "208 unknown outcomes")
	b.toggle("all")
	b.click("button", "Settle 8 keys…")
	b.waitFor("document.querySelectorAll('dialog li').length === 8")
	b.release("Release 8 keys")
	b.waitText("h1", "200 unknown outcomes")
	c.wantUnknown("charge-", 0)
	c.wantUnknown("tip-", 0)
	c.wantUnknown("refund-", 200)
}

// TestListStaysCurrent replaces a key with another one, so that the total is the same.
func TestListStaysCurrent(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.leaveUnknown("old-", payRoute, 1)
	b.openUnknown(c.URLs()[0], c.operator)
	b.waitTexts("#unknown-count", "1")
	b.waitTexts("tbody th a", "old-000")
	c.leaveUnknown("new-", payRoute, 1)
	c.resolve("acme", "old-000", nil, "no charge at the bank")
	b.waitTexts("tbody th a", "new-000")
}
