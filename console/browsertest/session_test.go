package browsertest

import (
	"testing"

	"github.com/chromedp/chromedp"
)

// TestSignIn opens the console without a cookie, and signs in with a wrong and with a valid token.
func TestSignIn(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	url := c.URLs()[0]
	b.run(chromedp.Navigate(url), chromedp.SendKeys(chromedp.CSS("#token"), "onced_wrong\r"))
	b.waitText("[role=alert]", "does not accept the token")
	b.screenshot("sign-in")
	b.signIn(url, c.operator)
	b.run(chromedp.Reload())
	b.waitFor("document.querySelector('nav').checkVisibility()")
}

func TestLinkWhileSigningIn(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	b.run(chromedp.Navigate(c.URLs()[0]))
	b.waitText("h1", "Sign in")
	b.run(chromedp.Evaluate[chromedp.Void](`new Promise(resolve => {
		addEventListener('hashchange', () => setTimeout(resolve));
		location.hash = '#unknown';
	})`, chromedp.EvalAwaitPromise))
	b.waitText("h1", "Sign in")
	b.run(chromedp.SendKeys(tokenField, c.operator+"\r"))
	b.waitText("nav [aria-current]", "Unknown outcomes")
}

// TestSignOut signs out in one of two tabs while the node is down.
func TestSignOut(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	n := c.Nodes[0]
	c.store("order-1", *newResponse(`{"card":"4242"}`))
	b.signIn(c.URLs()[0], c.operator)
	other := b.newTab()
	other.run(chromedp.Navigate(c.URLs()[0] + "/ui/#key?key=order-1"))
	other.waitText(".response", "4242")
	n.Kill()
	evaluate[chromedp.Void](b, "document.querySelector('#account button').click()") // The tab is in the background.
	b.waitText("h1", "Sign in")
	other.waitText("h1", "Sign in")
	const everything = "document.documentElement.textContent + document.querySelector('#search input').value"
	if evaluate[bool](other, "/4242|order-1/.test("+everything+")") {
		t.Error("the other tab still has the key or its response")
	}

	c.must(n.Start())
	c.must(c.WaitReady(t.Context(), n))
	other.run(chromedp.Reload())
	other.waitText("h1", "Sign in")
}
