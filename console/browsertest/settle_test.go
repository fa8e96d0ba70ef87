package browsertest

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
)

// TestSettle settles payments whose outcome is unknown.
func TestSettle(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	n := c.Nodes[0]
	for _, order := range []string{"order-1043", "order-1044", "order-1045"} {
		c.payUnknown(n, "globex", order)
	}
	c.payUnknown(n, "acme", "order-2001")
	c.redis(n, "SET invoice-311 running") // The application never stores a result.
	c.must(harness.Poll(t.Context(), func() error {
		markers, err := c.ListMarkers(t.Context(), onced.ListRequest{Tenant: "acme", State: onced.StateUnknown})
		if err == nil && len(markers.Records) == 0 {
			err = errors.New("the lease has not ended")
		}
		return err
	}))
	b.signIn(c.URLs()[0], c.operator)
	b.click("nav a", "Unknown outcomes")
	b.waitText("h1", "5 unknown outcomes")

	b.toggle("order-1043", "order-1044")
	b.click("button", "Settle 2 keys…")
	b.waitText("dialog h2", "Did these 2 operations happen?")
	b.waitText("dialog", "The oldest key was first used")
	b.click("dialog label", "No, none of them happened")
	b.click("dialog button", "Cancel")
	b.waitFor("!document.querySelector('dialog')")
	for _, key := range []string{"order-1043", "order-1044"} {
		if rec := c.record("globex", key); rec.State != onced.StateUnknown {
			t.Errorf("after Cancel, the state of %s is %s", key, rec.State)
		}
	}

	b.toggle("order-1044")
	b.click("button", "Settle 1 key…")
	b.click("dialog label", "Yes, it happened")
	body := `{"id":"ch_7001","status":"succeeded"}`
	b.fill("status", "201")
	b.fill("body", body)
	b.fill("reason", "found as ch_7001 at the bank")
	b.screenshot("settle")
	b.click("dialog button", "Mark 1 key as completed")
	b.waitText("h1", "4 unknown outcomes")
	if rec := c.record("globex", "order-1043"); !rec.Response.Equal(newResponse(body)) {
		t.Errorf("the stored response is %+v", rec.Response)
	}

	b.toggle("order-1044")
	b.click("button", "Settle 1 key…")
	b.click("dialog label", "No, it did not happen")
	b.fill("reason", "no charge at the bank")
	b.click("dialog button", "Release 1 key")
	b.waitText("h1", "3 unknown outcomes")
	if rec := c.record("globex", "order-1044"); rec.State != onced.StateAbsent {
		t.Errorf("after the release, the state is %s", rec.State)
	}
	b.waitTexts(".timeline p", "Released by alice: no charge at the bank", "Marked as completed by alice: found as ch_7001 at the bank")
	if screenshots != "" {
		b.waitText("nav", "Unknown outcomes 3") // The nodes count them every 10 seconds.
	}
	b.screenshot("unknown")

	b.toggle("invoice-311")
	b.click("button", "Settle 1 key…")
	b.click("dialog label", "Yes, it happened")
	b.fill("value", "paid")
	b.fill("reason", "the invoice is marked as paid")
	b.click("dialog button", "Mark 1 key as completed")
	b.waitText("h1", "2 unknown outcomes")
	if value := c.redis(n, "GET invoice-311"); value != "paid" {
		t.Errorf("the Redis key has the value %q", value)
	}
}

// TestSettleTooLate settles a payment that another attempt has taken over since the page was loaded.
func TestSettleTooLate(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.payUnknown(c.Nodes[0], "acme", "order-2001")
	b.signIn(c.URLs()[0], c.operator)
	b.click("nav a", "Unknown outcomes")
	b.toggle("order-2001")
	rec := c.record("acme", "order-2001")
	next, err := c.Reserve(t.Context(), onced.ReserveRequest{ID: rec.ID, Fingerprint: rec.Fingerprint, Takeover: rec.Token})
	c.must(err)
	_, err = c.Complete(t.Context(), onced.CompleteRequest{ID: rec.ID, Token: next.Record.Token, Unknown: true})
	c.must(err)

	b.click("button", "Settle 1 key…")
	b.click("dialog label", "No, it did not happen")
	b.fill("reason", "no charge at the bank")
	b.click("dialog button", "Release 1 key")
	b.waitText(report, "Nothing was changed for 1 key:\norder-2001")
	b.waitText(report, "The record has changed")
	b.waitTexts("dialog button, dialog input", "Close") // No key is left to submit.
	if rec := c.record("acme", "order-2001"); rec.State != onced.StateUnknown {
		t.Errorf("the state of the new attempt is %s", rec.State)
	}
	b.click("dialog button", "Close")
	b.waitTexts("td[data-label=Attempts]", "2")
}

// toggle clicks on the check boxes of keys.
func (b *browser) toggle(keys ...string) {
	b.t.Helper()
	for _, key := range keys {
		b.runClick(chromedp.Click(chromedp.CSS(fmt.Sprintf("[aria-label='Select %s']", key))))
	}
}

// fill replaces the text of a field in the dialog.
func (b *browser) fill(name, text string) {
	b.t.Helper()
	b.run(chromedp.SetValue(chromedp.CSS("dialog [name="+name+"]"), text))
}

// record returns the record of a payment. Its state is StateAbsent if it does not exist.
func (c *cluster) record(tenant, order string) onced.Record {
	c.t.Helper()
	rec, err := c.Get(c.t.Context(), onced.GetRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(order)}})
	if onced.CodeOf(err) != onced.CodeKeyNotFound {
		c.must(err)
	}
	return rec
}

// redis sends a command to the Redis port of a node, and returns the last line of the reply.
func (c *cluster) redis(n *harness.Node, command string) string {
	c.t.Helper()
	conn, err := net.Dial("tcp", n.Redis)
	c.must(err)
	defer conn.Close()
	fmt.Fprintf(conn, "AUTH %s\r\n%s\r\nQUIT\r\n", c.operator, command)
	lines := []string{}
	for reply := bufio.NewScanner(conn); reply.Scan(); {
		lines = append(lines, reply.Text())
	}
	if len(lines) < 3 || strings.HasPrefix(lines[1], "-") && !strings.HasPrefix(lines[1], "-UNSUPPORTED") {
		c.t.Fatalf("%s: the replies are %q", command, lines)
	}
	return lines[len(lines)-2] // before the reply to QUIT
}
