package browsertest

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/onced/onced"
)

const (
	report      = "dialog [role=alert]"
	noDialog    = "!document.querySelector('dialog')"
	usualReason = "no charge at the bank"
)

// release answers the open dialog with no, and clicks on its button.
func (b *browser) release(button string) {
	b.t.Helper()
	b.click("dialog label", "No, ")
	b.fill("reason", usualReason)
	b.click("dialog button", button)
}

// relay forwards the calls of a browser to a node.
type relay struct {
	*httptest.Server
	broken atomic.Bool // it closes the connection of each new call

	// onPost handles the next POST request of the API, unless it is nil. forward passes the request to the node.
	onPost atomic.Pointer[func(forward func())]
}

func (c *cluster) startRelay() *relay {
	target, err := url.Parse(c.URLs()[0])
	c.must(err)
	node, r := httputil.NewSingleHostReverseProxy(target), &relay{}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		if r.broken.Load() {
			panic(http.ErrAbortHandler)
		}
		if request.Method == http.MethodPost {
			if handle := r.onPost.Swap(nil); handle != nil {
				(*handle)(func() { node.ServeHTTP(w, request) })
				return
			}
		}
		node.ServeHTTP(w, request)
	}))
	c.t.Cleanup(func() {
		r.CloseClientConnections()
		r.Close()
	})
	return r
}

// breakAtNextPost breaks the connections, either after or before the next POST request has reached the node.
func (r *relay) breakAtNextPost(arrives bool) {
	r.onPost.Store(new(func(forward func()) {
		r.broken.Store(true)
		if arrives {
			forward()
		}
		panic(http.ErrAbortHandler) // The response is still in the server's buffer.
	}))
}

// TestLostResponse breaks the connection during two releases of a key, which have the same reason.
func TestLostResponse(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	r := c.startRelay()
	c.leaveUnknown("order-", payRoute, 1)
	b.openUnknown(r.URL, c.operator)
	release := func(arrives bool) {
		b.toggle("order-000")
		b.click("button", "Settle 1 key…")
		r.breakAtNextPost(arrives)
		b.release("Release 1 key")
		b.waitText(report, "The result is not known for 1 key:\norder-000")
	}

	release(true)
	b.screenshot("lost-response")
	c.wantUnknown("order-", 0)
	r.broken.Store(false)
	b.waitFor(noDialog)
	b.waitText("h1", "No unknown outcomes")

	c.leaveUnknown("order-", payRoute, 1)
	release(false)
	r.broken.Store(false)
	b.waitText(report, "The decision is not stored for 1 key:\norder-000")
	c.wantUnknown("order-", 1)
	b.click("dialog button", "Release 1 key")
	b.waitFor(noDialog)
	c.wantUnknown("order-", 0)
}

// TestMarkerDecisions settles Redis keys, whose calls neither name who has decided nor can be repeated.
func TestMarkerDecisions(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	r := c.startRelay()
	c.redis(c.Nodes[0], "SET invoice-1 running")
	b.openUnknown(r.URL, c.operator)
	bob := startBrowser(t)
	bob.openUnknown(c.URLs()[1], c.token("create", "--name", "bob", "--role", "operator"))
	for _, operator := range []*browser{b, bob} {
		operator.waitText("h1", "1 unknown outcome")
		operator.toggle("invoice-1")
		operator.click("button", "Settle 1 key…")
	}
	r.breakAtNextPost(true)
	b.release("Release 1 key")
	b.waitText(report, "The result is not known")
	r.broken.Store(false)
	b.waitFor(noDialog)
	bob.release("Release 1 key")
	bob.waitText(report, "Released by alice: "+usualReason)
}

// TestBulkRefusal releases seven keys, of which one has been completed since the dialog opened.
func TestBulkRefusal(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.leaveUnknown("order-", payRoute, 7)
	b.openUnknown(c.URLs()[0], c.operator)
	b.toggle("all")
	b.screenshot("selection")
	b.click("button", "Settle 7 keys…")
	c.resolve("acme", "order-006", newResponse("{}"), "found at the bank")
	c.leaveUnknown("later-", payRoute, 1)
	b.release("Release 7 keys")
	b.waitText(report, "The decision is stored for 6 keys.")
	b.waitTexts(report+" code", "order-006")
	b.checkPage("refusal")
	b.screenshot("refusal")
	c.wantUnknown("order-", 0)
	c.wantUnknown("later-", 1)
}

// TestBackClosesDialog goes back before and while a decision is sent. A refusal must not go unnoticed.
func TestBackClosesDialog(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	r := c.startRelay()
	c.leaveUnknown("order-", payRoute, 2)
	b.signIn(r.URL, c.operator)
	b.lookUp("order-000")
	b.waitText(".answer code", "order-000")
	openDialog := func() {
		b.lookUp("order-001")
		b.waitText(".answer code", "order-001")
		b.click("button", "Settle…")
	}
	goBack := func() {
		evaluate[chromedp.Void](b, "history.back()")
		b.waitText(".answer code", "order-000")
		b.waitFor(noDialog)
	}
	openDialog()
	goBack()

	openDialog()
	proceed := make(chan struct{})
	r.onPost.Store(new(func(forward func()) {
		select {
		case <-proceed:
			forward()
		case <-t.Context().Done():
		}
	}))
	b.release("Release 1 key")
	goBack()
	c.resolve("acme", "order-001", newResponse("{}"), "found at the bank")
	close(proceed)
	b.waitText(report, "Nothing was changed for 1 key:\norder-001")
}

func TestReasonOfSpaces(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.leaveUnknown("order-", payRoute, 1)
	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("order-000")
	b.click("button", "Settle…")
	b.click("dialog label", "No, it did not happen")
	b.fill("reason", "   ")
	b.click("dialog button", "Release 1 key")
	b.waitFor("document.activeElement.matches('[name=reason]:invalid')")
	if state := c.record("acme", "order-000").State; state != onced.StateUnknown {
		t.Errorf("the state is %s", state)
	}
}

// TestSecondOperator lets two operators make the same decisions, each in a dialog that was opened before the first one.
func TestSecondOperator(t *testing.T) {
	c, alice, bob := startCluster(t), startBrowser(t), startBrowser(t)
	c.leaveUnknown("order-", payRoute, 1)
	c.finish(payment("acme", "paid", payRoute, "A-1"), http.StatusCreated)
	alice.signIn(c.URLs()[0], c.operator)
	bob.signIn(c.URLs()[1], c.token("create", "--name", "bob", "--role", "operator"))
	decideTwice := func(key, button string, submit func(*browser), want string) {
		for _, b := range []*browser{alice, bob} {
			b.lookUp(key)
			b.click("button", button)
		}
		submit(alice)
		alice.waitFor(noDialog)
		submit(bob)
		bob.waitText(report, "Nothing was changed for 1 key:\n"+key)
		bob.waitText(report, want)
		bob.screenshot("second-" + key)
		bob.click("dialog button", "Close")
	}
	decideTwice("order-000", "Settle…", func(b *browser) { b.release("Release 1 key") }, `"alice" released this key`)
	decideTwice("paid", "Allow another…", func(b *browser) {
		b.fill("reason", "refunded")
		b.click("dialog button", "Allow another")
	}, `"alice" allowed`)
}

// TestNamedOperationByHand resumes a named operation too early, and then completes it with a result.
func TestNamedOperationByHand(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.user = c.operator // The role client cannot call a named operation.
	op := holder{c: c, id: onced.ID{Key: "order-1"}}.call("reserve", object{
		"fingerprint": "", "steps": true, "timeout": "30s", "operation": onced.Call{Name: "shop/checkout", Account: "a", Input: "7"},
	})
	op.step("charge", nil).giveUp("the connection broke")
	op.giveUp("the connection broke")
	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("order-1")
	b.click("button", "Resume…")
	b.fill("reason", "the fix is deployed")
	b.click("dialog button", "Resume")
	b.waitText(report, "settle the step first")
	b.click("dialog button", "Close")
	b.click("button", "Settle the step charge…")
	b.release("Release 1 step")

	b.click("button", "Mark as completed…")
	b.click("dialog label", "Yes")
	b.waitTexts("dialog .field span", "Result as JSON", "How do you know?") // Its callers ignore a status.
	b.fill("reason", "refunded")
	b.fill("result", "Refunded by hand")
	b.click("dialog button", "Mark 1 key as completed")
	b.waitFor("document.activeElement.matches('[name=result]:invalid')")
	const result = `"Refunded by hand"`
	b.fill("result", result)
	b.screenshot("settle-named")
	b.click("dialog button", "Mark 1 key as completed")
	b.waitFor(noDialog)
	if got := c.record("acme", "order-1").Response; got == nil || got.Status != http.StatusOK || string(got.Body) != result {
		t.Errorf("the stored result is %+v", got)
	}
}
