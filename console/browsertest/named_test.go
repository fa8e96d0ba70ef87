package browsertest

import (
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
)

func TestResume(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.user = c.operator // The role client cannot call a named operation.
	h := holder{c: c, id: onced.ID{Key: "order-1042"}}.call("reserve", object{
		"fingerprint": "", "steps": true, "timeout": "30s", "operation": onced.Call{Name: "shop/checkout", Account: "a", Input: "7"},
		"labels": object{"order": "A-1042"}, "once_per": object{"label": "order", "name": "pay"},
	})
	h.step("charge", nil).complete(200, "null")
	h.call("complete", object{"token": h.Token, "outcome": "unknown", "stop": true, "reason": "it skipped the step <charge>"})

	b.signIn(c.URLs()[0], c.operator)
	b.waitText("h1", "1 operation waits for a person")
	b.screenshot("stopped-overview")
	b.click("h1 a", "1 operation waits for a person")
	b.waitText("tbody", onced.StoppedByCode.Explanation())
	b.lookUp("order-1042")
	b.waitText("h1", "The operation waits for a person")
	b.waitText(".answer", "it skipped the step <charge>")
	b.screenshot("stopped")
	b.click("button", "Resume…")
	b.run(chromedp.SendKeys(chromedp.CSS("dialog [name=reason]"), "rolled back\r"))
	b.waitText("h1", "The operation is being resumed")
	b.waitText(".timeline", "Resumed by alice")
}
