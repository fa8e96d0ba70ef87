package browsertest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/remote"
)

const (
	payRoute    = "POST /orders/{order}/pay"
	refundRoute = "POST /orders/{order}/refund"
)

// payment returns the reserve of an operation that can succeed once for an order.
func payment(tenant, key, route, order string) onced.ReserveRequest {
	return onced.ReserveRequest{ID: onced.ID{Tenant: tenant, Key: onced.Key(key)}, Fingerprint: "f", Route: route, Lease: time.Hour,
		Subject: &onced.Subject{Labels: map[string]string{"order": order}, OncePer: onced.Guard{Label: "order"}}}
}

// finish runs an operation that ends with the status. With 0, its outcome is unknown.
func (c *cluster) finish(r onced.ReserveRequest, status int) {
	c.t.Helper()
	reserved, err := c.Reserve(c.t.Context(), r)
	c.must(err)
	complete := onced.CompleteRequest{ID: r.ID, Token: reserved.Record.Token, Unknown: status == 0}
	if status != 0 {
		complete.Response = &onced.Response{Status: status, Body: []byte("{}")}
	}
	_, err = c.Complete(c.t.Context(), complete)
	c.must(err)
}

// chargeTwice pays for an order with a declined card, and then twice while the guard only observes. The names of the keys are
// not in the order of time.
func (c *cluster) chargeTwice(tenant, order string) {
	c.t.Helper()
	c.finish(payment(tenant, "pay-z", payRoute, order), http.StatusPaymentRequired)
	c.finish(payment(tenant, "pay-m", payRoute, order), http.StatusCreated)
	again := payment(tenant, "pay-a", payRoute, order)
	again.ObserveGuards = true
	c.finish(again, http.StatusCreated)
}

// load imports n completed payments. place returns the tenant and the order of each.
func (c *cluster) load(n int, place func(i int) (tenant, order string)) {
	c.t.Helper()
	k, err := remote.New(remote.Config{Nodes: c.URLs(), Token: c.operator, Timeout: 5 * time.Minute, TryTimeout: timeout})
	c.must(err)
	var next atomic.Int64
	var workers sync.WaitGroup
	for range 3 {
		workers.Go(func() {
			for !c.t.Failed() {
				var items []admin.Item
				end := int(next.Add(admin.MaxImportItems))
				for i := end - admin.MaxImportItems; i < min(end, n); i++ {
					tenant, order := place(i)
					items = append(items, admin.Item{
						ID: onced.ID{Tenant: tenant, Key: onced.Key(fmt.Sprintf("key-%07d", i))}, State: onced.StateCompleted, Route: payRoute, Attempt: 1,
						Response: newResponse("{}"), Subject: &onced.Subject{
							Labels: map[string]string{"order": order, "shop": "main"}, OncePer: onced.Guard{Label: "order", Name: payRoute}},
					})
				}
				if len(items) == 0 {
					return
				}
				outcomes, err := k.Import(c.t.Context(), admin.ImportRequest{Items: items})
				for _, outcome := range outcomes {
					if outcome != admin.ImportAdded && outcome != admin.ImportPresent { // A call can be repeated.
						err = fmt.Errorf("an item has the outcome %v", outcome)
					}
				}
				if err != nil {
					c.t.Error(err)
				}
			}
		})
	}
	if workers.Wait(); c.t.Failed() {
		c.t.FailNow()
	}
}

// TestFindOrder gets from the number of an order to all of its operations in one search.
func TestFindOrder(t *testing.T) { testFindOrder(t, 3000) }

// testFindOrder searches a table that has this number of other keys.
func testFindOrder(t *testing.T, keys int) {
	c, b := startCluster(t), startBrowser(t)
	start := time.Now()
	c.load(keys, func(i int) (string, string) { return fmt.Sprintf("customer-%d", i/10), fmt.Sprintf("A-%d", 10420+i) })
	t.Logf("importing %d keys of %d tenants took %s", keys, keys/10, time.Since(start).Round(time.Millisecond))
	ann := onced.TenantOf("ann+shop@example.com")
	create := payment(ann, "new-order", "POST /orders", "A-1042")
	create.Subject.OncePer = onced.Guard{}
	c.finish(create, http.StatusCreated)
	c.chargeTwice(ann, "A-1042")
	c.finish(payment(ann, "refund", refundRoute, "A-1042"), 0)
	c.finish(payment(ann, "another-order", payRoute, "B-7"), http.StatusInternalServerError)
	b.signIn(c.URLs()[0], c.operator)

	for _, search := range [][2]string{{"A-1042", "5 operations for A-1042"}, {"order=A-1042", "5 operations for order A-1042"}} {
		b.run(chromedp.Clear(searchBox), chromedp.SendKeys(searchBox, search[0]))
		start = time.Now()
		b.press(kb.Enter)
		b.waitTexts("h1", search[1])
		t.Logf("finding the operations of %s among %d keys took %s", search[0], keys, time.Since(start).Round(time.Millisecond))
		b.waitTexts("tbody th a", "new-order", "pay-z", "pay-m", "pay-a", "refund")
		b.waitTexts("td[data-label=Result]", "succeeded (201)", "declined (402)", "succeeded (201)\nblocks new keys",
			"succeeded (201)\nblocks new keys\nwould have been refused", "unknown\nblocks new keys")
		b.waitTexts(".repeats h2", "3 keys for "+payRoute+": 1 declined, 2 succeeded")
		b.waitTexts(".repeats p", onced.RepeatAfterDecline.Text(), onced.RepeatSameRequest.Text())
	}
	if rows := evaluate[int](b, "new Set([...document.querySelectorAll('.repeats li')].map(e => e.offsetTop)).size"); rows != 1 {
		t.Errorf("the keys of the payment are in %d rows, want them side by side", rows)
	}
	b.checkPage("operations")
	b.screenshot("order")

	b.lookUp("ann+shop@example.com")
	b.waitTexts("h1", "6 operations of the account ann+shop@example.com")
	b.waitText("tbody tr:last-child", "may have succeeded (500)")
	b.screenshot("account")
	b.lookUp(fmt.Sprintf("A-%d", 10420+keys-1))
	b.waitTexts("tbody th a", fmt.Sprintf("key-%07d", keys-1))
	b.lookUp("shop=main") // Every imported key has it.
	b.waitTexts("h1", "At least 200 operations for shop main")
}

// TestLabelPages reads a list with several pages to its end.
func TestLabelPages(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.finish(payment("zeta", "earliest", payRoute, "main"), http.StatusCreated) // It is on the last page.
	c.load(410, func(i int) (string, string) { return "acme", fmt.Sprint(i) })
	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("main")
	for _, heading := range []string{"At least 200", "At least 400"} {
		b.waitText("h1", heading)
		b.click("main button", "Show more")
	}
	b.waitTexts("h1", "411 operations for main")
	b.waitTexts("tbody tr:first-child th a", "earliest")
	b.waitTexts("main button")
}

// startProxy returns the URL of a proxy for the first node. It calls change with each request.
func (c *cluster) startProxy(change func(*http.Request)) string {
	target, err := url.Parse(c.URLs()[0])
	c.must(err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		change(r)
		proxy.ServeHTTP(w, r)
	}))
	c.t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	return server.URL
}

// TestLabelBeforeID shows the operations of a label while the search by ID has not responded.
func TestLabelBeforeID(t *testing.T) {
	c, scanned := startCluster(t), make(chan struct{})
	proxy := c.startProxy(func(r *http.Request) {
		if r.URL.Path == "/ui/v1/search" {
			select {
			case <-scanned:
			case <-r.Context().Done():
			}
		}
	})
	b := startBrowser(t)
	c.finish(payment("acme", "pay", payRoute, "A-1042"), http.StatusCreated)
	c.finish(payment("globex", "A-1042", payRoute, "A-1042"), http.StatusCreated)
	c.store("A-1042", *newResponse("{}"))
	b.signIn(proxy, c.operator)
	b.lookUp("A-1042")
	b.waitTexts("tbody th a", "pay", "A-1042")
	b.waitText(".searching", "Still searching")
	b.waitTexts(".repeats") // They are the orders of different tenants.
	close(scanned)
	b.waitTexts(".matches small", "acme")
}

// TestAllowAnother opens the guard of an order that two keys block.
func TestAllowAnother(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	c.chargeTwice("acme", "A-1042")
	c.finish(payment("acme", "refund", refundRoute, "A-1042"), http.StatusCreated)
	c.finish(payment("globex", "other-tenant", payRoute, "A-1042"), http.StatusCreated)
	wantCode := func(want onced.Code) {
		t.Helper()
		if _, err := c.Reserve(t.Context(), payment("acme", "pay-new", payRoute, "A-1042")); onced.CodeOf(err) != want {
			t.Fatalf("a new key gets %v, want %q", err, want)
		}
	}
	const reason = chromedp.CSS("dialog [name=reason]")

	user := startBrowser(t)
	user.signIn(c.URLs()[0], c.user)
	user.lookUp("A-1042")
	user.waitTexts("tbody th a", "pay-z", "pay-m", "pay-a", "refund")
	user.click("tbody a", "pay-m")
	user.waitText(".standing", "It blocks new keys for order A-1042. The block ends after 20")
	user.waitTexts(".answer button", "Copy link")

	b.signIn(c.URLs()[0], c.operator)
	b.lookUp("pay-z")
	b.waitTexts(".standing", "It counts as declined, so it blocks no other key, and is not remembered after its retention.")
	b.waitTexts(".answer button", "Copy link")
	b.click(".subject a", "order=A-1042")
	b.click("tbody a", "pay-a")
	b.waitText(".standing", "A guard would have refused it with guard_already_done.")
	b.waitText(".subject", "order, under the name "+payRoute)
	b.screenshot("guarded-key")
	b.click("button", "Allow another…")
	b.waitTexts("dialog .others li", "pay-m")
	b.checkPage("allow")
	b.screenshot("allow")
	b.run(chromedp.SendKeys(reason, " \r"))
	b.waitFor("document.querySelector('dialog input:invalid')")
	b.run(chromedp.SendKeys(reason, "refunded as re_1\r"))
	b.waitText(".standing", "An operator allowed another")
	b.waitText(".timeline", "Another operation allowed by alice")
	b.waitText("h1", "The operation ran once")
	b.waitTexts(".answer button", "Copy link")
	wantCode(onced.CodeGuardDone)

	b.lookUp("pay-m")
	b.click("button", "Allow another…")
	b.run(chromedp.SendKeys(reason, "the customer pays again\r"))
	b.waitText(".standing", "An operator allowed another")
	wantCode("")
	b.click("nav a", "Unknown outcomes")
	b.waitText(".timeline", "Another operation allowed by alice: the customer pays again")
}

// TestSettleGuarded settles a payment whose labels look like markup, a query, or an address.
func TestSettleGuarded(t *testing.T) {
	c, b := startCluster(t), startBrowser(t)
	order := `<img src=x onerror=alert(1)> "é"&tenant=x#%20+` + "\u202e" + strings.Repeat("W", 180)
	r := payment("acme", "pay", "POST /<b>pay</b>", order)
	r.Subject.Labels["constructor"], r.Subject.Labels["code"] = `"quoted"`, "abc=="
	c.finish(r, 0)
	b.signIn(c.URLs()[0], c.operator)
	for _, value := range []string{`"quoted"`, "abc=="} {
		b.lookUp(value)
		b.waitTexts("h1", "1 operation for "+value)
	}
	b.click("tbody a", "order=<img")
	b.waitTexts("h1", "1 operation for order "+order)
	b.checkPage("operations")
	b.click("tbody th a", "pay")
	b.waitTexts(".standing", "It blocks new keys for order "+order+". The block ends when this key is settled.")
	b.checkPage("key")
	b.waitTexts(".answer button", "Settle…", "Copy link")
	b.click("button", "Settle…")
	b.click("dialog label", "No, it did not happen")
	b.waitText(".effect", "This key then no longer blocks new keys for order "+order)
	b.click("dialog label", "Yes, it happened")
	b.waitText(".effect", "This key then keeps blocking new keys for order "+order)
	b.checkPage("question")
	b.screenshot("settle-guarded")
}
