package browsertest

import (
	"os"
	"regexp"
	"testing"

	"github.com/chromedp/chromedp"
)

// TestLookUpKey looks up payments of a tenant in the search box and with the link from a log line.
func TestLookUpKey(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	n := c.Nodes[0]
	c.payUnknown(n, "globex", "order-1042")
	c.resolve("globex", "order-1042", newResponse(`{"id":"ch_7001","status":"succeeded","amount":4999,"currency":"EUR"}`), "found as ch_7001 at the bank")
	c.must(c.pay(n, "globex", "order-1042"))
	c.payUnknown(n, "globex", "order-1043")
	b.signIn(c.URLs()[0], c.operator) // alice belongs to another tenant

	b.lookUp("order-1043")
	b.waitText(".answer", "A retry now receives outcome_unknown")

	log, err := os.ReadFile(n.Log)
	c.must(err)
	link := regexp.MustCompile(`http://\S+digest=[^"\s]+`).FindString(string(log)) // about order-1042
	if link == "" {
		t.Fatalf("the log of %s has no link:\n%s", n.Name, log)
	}
	b.run(chromedp.Navigate(link))
	b.waitText(".answer", "order-1042")
	b.waitText("h1", "Marked as completed by alice")
	b.waitText(".answer", "A retry now receives the same response.")
	b.waitText("pre", `"id": "ch_7001"`)
	b.waitTexts(".timeline strong", "Attempt 1 started", "The outcome of attempt 1 became unknown", "Response 201 was stored", "Marked as completed by alice",
		"A retry found the key completed", "The record expires")
	b.screenshot("key")

	tab := b.newTab()
	tab.run(chromedp.Navigate(evaluate[string](b, "location.href")))
	tab.waitTexts("main", evaluate[string](b, "document.querySelector('main').innerText"))

	c.resolve("globex", "order-1043", nil, "no charge at the bank")
	b.lookUp("order-1043")
	b.waitText(".answer", "A retry now runs the operation.")
	b.waitText("h1", "Released by alice")
	b.waitText(".timeline", "no charge at the bank")
}
