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
