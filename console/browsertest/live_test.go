package browsertest

import (
	"context"
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/reports"
)

// TestFailover watches a cluster while its leader is killed.
func TestFailover(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	leader := c.leader()
	n := c.Except(leader)[0]
	c.startLoad(n)
	b.signIn("http://"+n.API, c.operator)
	b.waitText("h1", "All is well")
	b.waitText(".figures", leader.Name)
	b.waitFor("Date.parse(document.querySelector('.figures dt time')?.dateTime) < Date.now()") // the period of the replays
	b.waitFor(executing)
	if screenshots != "" {
		b.waitText(".axis", "25 seconds ago") // The charts of a real cluster are not empty.
	}

	leader.Kill()
	b.waitText(".health", leader.Name+" is down: start it again")
	next := c.leader()
	b.waitText(".figures", next.Name)
	b.waitText(".notices", next.Name+" is the leader now")
	before := evaluate[string](b, requests)
	b.waitFor(fmt.Sprintf("%s && %s !== %q", executing, requests, before))
	b.screenshot("failover")

	c.must(leader.Start())
	b.waitFor("!document.querySelector('.health').innerText.includes('is down')") // The election can leave an unknown outcome.
	b.screenshot("overview")
}

// TestHeadline verifies that all is well only while nothing waits for a lookup, a retry, or a person.
func TestHeadline(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	b.signIn(c.URLs()[0], c.operator)
	b.waitTexts("h1", "All is well")
	c.stopCheckout("order-1", "charge", "the connection broke", nil)
	b.waitTexts("h1", "1 unknown outcome needs to be settled")
	c.payUnknown(c.Nodes[0], "acme", "order-2")
	b.waitTexts("h1", "2 unknown outcomes need to be settled")
	b.screenshot("unknown-overview")
}

// JavaScript expressions about the chart of the requests.
const (
	requests  = "document.querySelector('.area.gray').getAttribute('d')"
	executing = "document.querySelector('.legend .gray output').value > 0"
)

// TestNodeFails kills the node that serves the page.
func TestNodeFails(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	n, other := c.Nodes[0], c.Nodes[1]
	b.signIn("http://"+n.API, c.operator)
	b.waitText("h1", "All is well")
	n.Kill()
	b.waitText("h1", "This node does not respond")
	b.screenshot("unreachable")
	tab := b.newTab()
	tab.signIn(evaluate[string](b, fmt.Sprintf("[...document.querySelectorAll('#message a')].find(a => a.text === %q).href", other.Name)), c.operator)
	tab.waitText(".health", n.Name+" is down: start it again")
	c.must(n.Start())
	b.waitText("h1", "All is well")
	b.waitFor("!document.querySelector('#message a')")
}

// startLoad sends payments through the gateway of a node until the end of the test. A third of them are retries.
func (c *cluster) startLoad(n *harness.Node) {
	ctx, cancel := context.WithCancel(c.t.Context())
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		harness.RunLoad(ctx, harness.LoadOptions{Callers: 16, Rate: 40, Duration: 10 * timeout}, func(_ context.Context, _, i int) error {
			if i%3 == 2 {
				i = max(i-50, 0)
			}
			return c.pay(n, "acme", fmt.Sprintf("order-%d", 3000+i)) // can fail during the election
		})
	}()
	c.t.Cleanup(func() {
		cancel()
		<-stopped
	})
}

// TestChartOfUnknownOutcomes verifies that requests whose outcome is lost do not look like successes.
func TestChartOfUnknownOutcomes(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	b.signIn(c.URLs()[0], c.operator)
	b.waitTexts(".legend .red", "Unknown 0")
	c.leaveUnknown("order-", payRoute, 30)
	b.waitTexts(".legend .red", "Unknown 30")
	b.waitText(".legend .gray", "Started")
	b.screenshot("chart")
}

// TestHintsOnPhone verifies that the hints leave room for the figures on a phone's first screen.
func TestHintsOnPhone(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	var warnings []reports.Warning
	for i := range 4 {
		warnings = append(warnings, reports.Warning{Kind: "pattern", Subject: fmt.Sprintf("POST /shops/%d/orders/:id/pay", i)})
	}
	c.must(c.Report(t.Context(), reports.Report{Warnings: warnings}))
	b.run(chromedp.EmulateViewport(phone.width, phone.height))
	b.signIn(c.URLs()[0], c.operator)
	b.waitText(".health summary", "4 hints")
	if !evaluate[bool](b, "document.querySelector('.figures').getBoundingClientRect().bottom < innerHeight") {
		t.Error("the figures are not on the first screen")
	}
	b.screenshot("hints")
	b.click(".health summary", "4 hints")
	b.waitText(".health li", "POST /shops/3/orders/:id/pay")
}
