package browsertest

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/onced/onced"
)

// TestKeyboard looks up and settles a payment without a mouse.
func TestKeyboard(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.payUnknown(c.Nodes[0], "acme", "order-2001")
	b.run(chromedp.Navigate(c.URLs()[0]))
	b.waitFor("document.activeElement.id === 'token'")
	b.run(chromedp.SetValue(tokenField, c.operator))
	b.press(kb.Enter)
	b.waitText("h1", "1 unknown outcome needs to be settled")
	b.lookUp("order-1")                                                          // The next search replaces it.
	b.run(func(ctx context.Context, t *chromedp.Target) (chromedp.Void, error) { // KeyEvent would type the slash although the page handles it.
		_, err := cdp.Call(ctx, t, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: kb.KeyDown, Key: "/", Text: "/"})
		return chromedp.Void{}, err
	})
	b.press("order-2001" + kb.Enter)
	b.waitText("h1", "The operation may or may not have happened")
	b.press(kb.Tab + kb.Enter)
	b.waitText("dialog", "Did this operation happen?")
	b.press(kb.ArrowDown + kb.Tab + "no charge at the bank")
	b.waitFor("!document.querySelector('dialog .danger').disabled") // The operation may still be running for a second.
	b.press(kb.Enter)
	b.waitText("h1", "Released by alice")
}

func (b *browser) press(keys string) {
	b.t.Helper()
	b.run(chromedp.KeyEvent(keys))
}

// TestPages checks the layout and the accessibility of each page, with long texts.
func TestPages(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	long := strings.Repeat("0123456789", 18)
	c.payUnknown(c.Nodes[0], "acme", "order-1-"+long)
	c.store("order-2-"+long, onced.Response{Status: 201, Headers: []onced.Header{{Name: "X-" + long, Value: long}}, Body: []byte(`{"id":"` + long + `"}`)})
	c.store("order-3", onced.Response{Status: 201, Body: []byte("\xff" + long)})
	b.run(chromedp.Navigate(c.URLs()[0]))
	b.waitText("h1", "Sign in")
	b.checkPage("sign-in")
	b.signIn(c.URLs()[0], c.operator)
	b.waitText("h1", "1 unknown outcome needs to be settled")
	b.checkPage("overview")
	b.lookUp("order-")
	b.waitText("h1", "Keys that begin with order-")
	b.checkPage("search")
	b.lookUp("order-2-" + long)
	b.waitText("h1", "The operation ran once")
	b.checkPage("key")
	b.lookUp("order-3")
	b.waitText("pre", "ff 30 31")
	b.checkPage("binary response")
	b.click("nav a", "Unknown")
	b.waitText("h1", "1 unknown outcome")
	b.waitText("nav [aria-current=page]", "Unknown outcomes")
	b.checkPage("unknown outcomes")
	b.click("[aria-label='Select all']", "")
	b.click("button", "Settle 1 key…")
	b.click("dialog label", "Yes, it happened")
	b.checkPage("question")
}

// checkPage reports controls without a name for screen readers, and parts of the page that scroll horizontally on a small
// screen.
func (b *browser) checkPage(name string) {
	b.t.Helper()
	tree, err := chromedp.Run(b.ctx, func(ctx context.Context, t *chromedp.Target) (accessibility.GetFullAXTreeResult, error) {
		return cdp.Call(ctx, t, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	})
	if err != nil {
		b.t.Fatal(err)
	}
	controls := 0
	for _, node := range tree.Nodes {
		if node.Ignored || node.Role == nil || !slices.Contains(controlRoles, string(node.Role.Value)) {
			continue
		}
		controls++
		if node.Name == nil || len(node.Name.Value) <= len(`""`) {
			b.t.Errorf("%s: a control with the role %s has no name", name, node.Role.Value)
		}
	}
	if controls == 0 {
		b.t.Errorf("%s: the page has no controls", name)
	}
	for _, width := range []int64{phone.width, 320} {
		b.run(chromedp.EmulateViewport(width, phone.height))
		if wide := evaluate[[]string](b, scrolling); len(wide) > 0 {
			b.t.Errorf("%s: with a width of %d pixels, these elements scroll: %q", name, width, wide)
		}
	}
	b.run(chromedp.EmulateViewport(desktop.width, desktop.height))
}

// scrolling is a JavaScript expression for the elements that scroll horizontally. A dump of binary data may do so.
const scrolling = `[...document.querySelectorAll('html, html :not(.dump)')].filter(e => e.scrollWidth > e.clientWidth &&
	(e === document.documentElement || /auto|scroll/.test(getComputedStyle(e).overflowX))).map(e => e.outerHTML.slice(0, 100))`

var controlRoles = []string{`"button"`, `"checkbox"`, `"link"`, `"radio"`, `"searchbox"`, `"spinbutton"`, `"textbox"`}

func TestSkipLink(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	b.signIn(c.URLs()[0]+"/ui/#unknown", c.operator)
	b.waitText("h1", "No unknown outcomes")
	b.run(chromedp.Focus(chromedp.CSS(".skip")))
	b.press(kb.Enter)
	if got := evaluate[string](b, "location.hash + ' ' + document.activeElement.id"); got != "#unknown main" {
		t.Errorf("the page and the focus are %q", got)
	}
}

func TestLongAccount(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	account := strings.Repeat("0123456789", 6)
	c.payUnknown(c.Nodes[0], account, "order-1")
	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("order-1")
	b.waitText(".eyebrow", account)
	b.checkPage("key")
	b.lookUp(account)
	b.waitText("h1", "1 operation of the account")
	b.checkPage("account")
}
