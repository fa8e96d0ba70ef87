package browsertest

import (
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

func TestResume(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.user = c.operator // The role client cannot call a named operation.
	for range 5 {
		h := holder{c: c, id: onced.ID{Key: "order-1042"}}.call("reserve", object{
			"fingerprint": "", "steps": true, "timeout": "30s", "operation": onced.Call{Name: "shop/checkout", Account: "a", Input: "7"},
			"labels": object{"order": "A-1042"}, "once_per": object{"label": "order", "name": "pay"},
		})
		h.call("complete", object{"token": h.Token, "outcome": "unknown", "reason": stored.ProcessEnded})
	}

	b.signIn(c.URLs()[0], c.operator)
	b.waitText("h1", "1 operation waits for a person")
	b.screenshot("stopped-overview")
	b.click("h1 a", "1 operation waits for a person")
	b.waitText("tbody", onced.StoppedByCrashes.Explanation())
	b.lookUp("order-1042")
	b.waitText("h1", "The operation waits for a person")
	b.waitText(".answer", stored.ProcessEnded)
	b.screenshot("stopped")
	b.click("button", "Resume…")
	b.run(chromedp.SendKeys(chromedp.CSS("dialog [name=reason]"), "rolled back\r"))
	b.waitText("h1", "The operation is being resumed")
	b.waitText(".timeline", "Resumed by alice")
}
