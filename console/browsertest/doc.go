// Package browsertest uses the web console in Chromium, with a cluster of three nodes that require tokens.
//
// A test starts a cluster with a payment service, opens a window of the browser, and signs in:
//
//	c := startCluster(t)
//	b := startBrowser(t)
//	b.signIn(c.URLs()[0], c.operator)
//	b.click("nav a", "Unknown outcomes")
//	b.waitText("h1", "unknown outcomes")
//	b.screenshot("unknown")
//
// The tests of HTML forms use a shop behind the gateway of a single node instead, see startShop.
//
// A test fails if a page logs an error, throws an exception, violates its Content Security Policy, or refers to a file
// that does not exist. Set these variables to control the tests:
//
//	ONCED_BINARY       the onced command; by default, the tests build it
//	ONCED_SCREENSHOTS  a directory for screenshots; by default, the tests save none
//	ONCED_SITE         a directory from scripts/site --base /manual/; TestSite reads the manual there
//
// The build tag slow adds TestSite. The tag long adds the tests with up to a million keys.
//
// It is a separate module, so that onced does not depend on chromedp.
package browsertest
