//go:build e2e && linux

package shops

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/postgres"
)

const (
	oscarPlaced      = "Your order has been placed"
	oscarUnconfirmed = "you may have been charged"
	oscarBook        = "/catalogue/book_1/"
	oscarPrice       = 1250 // of the book
)

// oscar is django-oscar on PostgreSQL.
type oscar struct {
	*shop
	provider *provider
	pauses   *provider // holds requests at Oscar's signals; its ledger has no meaning
}

// newOscar prepares a shop. It runs examples/oscar if it gets the URLs of a cluster.
func newOscar(t *testing.T, cluster ...string) oscar {
	python := installPip(t, "oscar")
	o := oscar{provider: startProvider(t), pauses: startProvider(t)}
	o.shop = newShop(t, o.provider, []string{
		"PYTHONPATH=" + inRepository(t, "examples/oscar") + ":" + inRepository(t, "clients/python"),
		"ONCED_NODES=" + strings.Join(cluster, ","), "POSTGRES=" + postgres.Start(t, nil),
		"PAUSE_URL=" + o.pauses.url, "MEDIA_ROOT=" + t.TempDir(),
	}, python, "-B", "testdata/oscar/server.py")
	return o
}

// oscarGuest is a customer who has opened the last page of the checkout.
type oscarGuest struct {
	oscar
	customer
	t       *testing.T
	order   string
	preview form
}

// run runs a subtest with a new guest, who has one book in the basket.
func (o oscar) run(t *testing.T, name string, test func(*testing.T, *oscarGuest)) {
	t.Run(name, func(t *testing.T) {
		o.start(t)
		g := &oscarGuest{oscar: o, customer: newCustomer(t, o.url), t: t}
		g.checkOut(oscarBook)
		test(t, g)
	})
}

func (g *oscarGuest) add(product string) {
	g.submit(g.get(product).form(g.t, "/basket/add/"), "quantity", "1").want(g.t, "added to your cart")
}

func (g *oscarGuest) checkOut(product string) {
	g.add(product)
	g.submit(g.get("/checkout/").form(g.t, "/checkout/"), "username", "guest@example.com", "options", "anonymous")
	g.order, g.preview = g.get("/test/number").body, g.newTab()
}

func (g *oscarGuest) newTab() form {
	return g.get("/checkout/preview/").form(g.t, "/checkout/preview/")
}

func (g *oscarGuest) pay() page { return g.submit(g.preview, "card", "good") }

// payUntil submits a form, and returns when the request has reached one of Oscar's signals.
func (g *oscarGuest) payUntil(f form, signal string) (h *hold, result func() page) {
	h = g.pauses.hold(g.t, beforeBooking)
	result = background(func() page { return g.submit(f, "card", "good", "pause", signal) })
	h.wait(g.t)
	return h, result
}

// retry pays until the shop confirms the order.
func (g *oscarGuest) retry() {
	eventually(g.t, func() error {
		switch p := g.pay(); {
		case p.shows(oscarPlaced):
			return nil
		case p.shows(oscarUnconfirmed):
			return fmt.Errorf("the order is not placed: %s", p)
		default:
			return harness.Permanent(fmt.Errorf("the retry got %s", p))
		}
	})
}

// crash kills the shop while a request is held, and starts it again.
func (g *oscarGuest) crash(h *hold, result func() page) {
	g.Kill()
	h.drop()
	result()
	g.start(g.t)
}

// chargeUntil pays, and returns when the provider holds the charge.
func (g *oscarGuest) chargeUntil(at point) (h *hold, result func() page) {
	h, result = g.provider.hold(g.t, at), background(g.pay)
	h.wait(g.t)
	return h, result
}

// await waits until a page shows the text.
func (g *oscarGuest) await(path, text string) {
	eventually(g.t, func() error {
		if p := g.get(path); !p.shows(text) {
			return fmt.Errorf("want %q, got %s", text, p)
		}
		return nil
	})
}

// amend changes the provider's latest charge.
func (g *oscarGuest) amend(change func(*charge)) {
	g.provider.mu.Lock()
	defer g.provider.mu.Unlock()
	change(&g.provider.ledger[len(g.provider.ledger)-1])
}

func (g *oscarGuest) wantState(want string) {
	g.t.Helper()
	if got := g.get("/test/state/" + g.order); got.body != want {
		g.t.Fatalf("want the state %q, got %s", want, got)
	}
}

// wantPaid verifies that the order has one successful charge after the earlier ones, and that Oscar has recorded it once.
func (g *oscarGuest) wantPaid(books int, earlier ...string) {
	g.t.Helper()
	g.provider.want(g.t, g.order, append(earlier, "succeeded")...)
	c := g.provider.charges(g.order)[len(earlier)]
	g.wantState(fmt.Sprintf("Submitted, %d for %d, source %s %d %s, event %[3]s, email", books, books*oscarPrice, c.ID, c.Amount, c.Currency))
}

// wantAlert pays, and verifies that the shop places no order, and logs an error with the reason.
func (g *oscarGuest) wantAlert(reason string, charges ...string) {
	g.t.Helper()
	before := len(readFile(g.t, g.Log))
	g.pay().want(g.t, oscarUnconfirmed)
	if _, alert, _ := strings.Cut(readFile(g.t, g.Log)[before:], "ERROR oscar.checkout: order "+g.order); !strings.Contains(alert, reason) {
		g.t.Fatalf("want an alert with %q, got %q", reason, alert)
	}
	g.provider.want(g.t, g.order, charges...)
	g.wantState("Open")
}

func TestOscarWithoutOnced(t *testing.T) {
	o := newOscar(t)
	o.run(t, "two tabs", func(t *testing.T, g *oscarGuest) {
		h, first := g.payUntil(g.newTab(), "post_payment")
		second := background(g.pay)
		g.await("/test/blocked", "1 blocked")
		h.release()
		first()
		second()
		o.provider.want(t, g.order, "succeeded", "succeeded")
	})
	o.run(t, "504", func(t *testing.T, g *oscarGuest) {
		o.provider.hold(t, afterBooking).timeOut()
		g.pay().want(t, "no payment has been taken")
		g.pay().want(t, oscarPlaced)
		o.provider.want(t, g.order, "succeeded", "succeeded")
	})
	o.run(t, "kill", func(t *testing.T, g *oscarGuest) {
		g.crash(g.chargeUntil(afterBooking))
		g.pay().want(t, oscarPlaced)
		o.provider.want(t, g.order, "succeeded", "succeeded")
	})
}

func TestOscar(t *testing.T) {
	cluster := startOnced(t, 1, nil)
	o := newOscar(t, cluster.URLs()...)
	t.Run("checkouts", o.testCheckouts)
	t.Run("overlaps", o.testOverlaps)
	t.Run("crashes", o.testCrashes)
	t.Run("provider", o.testProvider)
	o.run(t, "onced is down", func(t *testing.T, g *oscarGuest) {
		cluster.Nodes[0].Kill()
		g.wantAlert("unavailable")
		must(t, cluster.Nodes[0].Start())
		g.retry()
		g.wantPaid(1)
	})
	if strings.Contains(readFile(t, o.Log), "inside a transaction") {
		t.Error("the hook calls once inside a transaction")
	}
}

func (o oscar) testCheckouts(t *testing.T) {
	o.run(t, "decline, good card, and next orders", func(t *testing.T, g *oscarGuest) {
		g.submit(g.preview, "card", "declined").want(t, "Your card was declined")
		g.wantState("Open")
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1, "declined")

		g.checkOut(oscarBook)
		g.pay().want(t, oscarPlaced).want(t, g.order)
		g.wantPaid(1)

		g.checkOut("/catalogue/sample_2/")
		g.pay().want(t, oscarPlaced)
		o.provider.want(t, g.order)
		g.wantState("Submitted, 1 for 0, email")
	})
	o.run(t, "lost response", func(t *testing.T, g *oscarGuest) {
		tab, leave := g.tab()
		h := o.provider.hold(t, afterBooking)
		lost := background(func() page { return tab.submit(g.preview, "card", "good") })
		h.wait(t)
		leave()
		lost()
		h.release()
		g.await("/test/state/"+g.order, "email")
		g.pay().want(t, "Your cart is empty")
		g.wantPaid(1)
	})
}

func (o oscar) testOverlaps(t *testing.T) {
	for _, name := range []string{"double click", "two tabs"} {
		o.run(t, name, func(t *testing.T, g *oscarGuest) {
			f := g.preview
			if name == "two tabs" {
				f = g.newTab()
			}
			paused, second := g.payUntil(f, "pre_payment")
			h, first := g.chargeUntil(beforeBooking)
			paused.release()
			g.wantState("Open")
			h.release()
			first().want(t, oscarPlaced)
			second().want(t, oscarPlaced)
			g.wantPaid(1)
		})
	}
	o.run(t, "second tab before the commit", func(t *testing.T, g *oscarGuest) {
		h, first := g.payUntil(g.newTab(), "order_placed")
		second := background(g.pay)
		g.await("/test/blocked", "1 blocked")
		h.release()
		first().want(t, oscarPlaced)
		second().want(t, oscarPlaced)
		g.wantPaid(1)
	})
	o.run(t, "second tab with a changed basket", func(t *testing.T, g *oscarGuest) {
		charged, first := g.payUntil(g.preview, "post_payment")
		g.add(oscarBook)
		paused, second := g.payUntil(g.newTab(), "pre_payment")
		charged.release()
		first().want(t, oscarPlaced)
		paused.release()
		second().want(t, oscarUnconfirmed)
		g.wantPaid(1)
	})
	o.run(t, "second tab removes the voucher", func(t *testing.T, g *oscarGuest) {
		basket := g.submit(g.get("/basket/").form(t, "/vouchers/add/"), "code", "SAVE20")
		h, result := g.payUntil(g.preview, "post_payment")
		g.submit(basket.form(t, "/remove/")).want(t, "removed from")
		h.release()
		result().want(t, oscarPlaced)
		g.get("/test/state/"+g.order).want(t, "1 for 1000").want(t, "voucher")
	})
}

func (o oscar) testCrashes(t *testing.T) {
	for _, at := range []point{beforeBooking, afterBooking} {
		o.run(t, string(at), func(t *testing.T, g *oscarGuest) {
			g.crash(g.chargeUntil(at))
			g.retry()
			g.wantPaid(1)
		})
		o.run(t, string(at)+" with two retries", func(t *testing.T, g *oscarGuest) {
			g.crash(g.chargeUntil(at))
			eventually(t, func() error {
				h1, first := g.payUntil(g.preview, "pre_payment")
				h2, second := g.payUntil(g.preview, "pre_payment")
				h1.release()
				h2.release()
				pages := []page{first(), second()}
				if pages[0].shows(oscarUnconfirmed) && pages[1].shows(oscarUnconfirmed) {
					return fmt.Errorf("the order is not placed: %s", pages)
				}
				for _, p := range pages {
					if !p.shows(oscarUnconfirmed) { // One retry can stop waiting just before the time limit ends.
						p.want(t, oscarPlaced)
					}
				}
				return nil
			})
			g.wantPaid(1)
		})
	}
	o.run(t, "before the charge with a changed basket", func(t *testing.T, g *oscarGuest) {
		g.crash(g.chargeUntil(beforeBooking))
		g.add(oscarBook)
		g.retry()
		g.wantPaid(2)
	})
	o.run(t, "after the charge with a changed basket", func(t *testing.T, g *oscarGuest) {
		g.crash(g.chargeUntil(afterBooking))
		g.add(oscarBook)
		g.pay().want(t, oscarUnconfirmed) // Two waits outlast the lease.
		g.wantAlert("expected one payment of 2500 EUR", "succeeded")
		g.submit(g.get("/basket/").form(t, "/basket/"), "form-0-quantity", "1")
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1)
	})
	o.run(t, "before the commit", func(t *testing.T, g *oscarGuest) {
		g.crash(g.payUntil(g.preview, "order_placed"))
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1)
	})
}

func (o oscar) testProvider(t *testing.T) {
	o.run(t, "504 after the charge", func(t *testing.T, g *oscarGuest) {
		o.provider.hold(t, afterBooking).timeOut()
		g.wantAlert("504", "succeeded")
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1)
	})
	o.run(t, "no response", func(t *testing.T, g *oscarGuest) {
		o.provider.hold(t, afterBooking)
		g.wantAlert("timed out", "succeeded")
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1)
	})
	o.run(t, "pending", func(t *testing.T, g *oscarGuest) {
		o.provider.plant(charge{Order: g.order, Amount: oscarPrice, Currency: "EUR", Status: "pending"})
		g.wantAlert("guard_in_progress", "pending")
		g.amend(func(c *charge) { c.Status = "succeeded" })
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1)
	})
	for _, test := range []struct {
		name     string
		amount   int
		currency string
		statuses []string
	}{
		{"other amount", oscarPrice - 1, "EUR", []string{"succeeded"}},
		{"other currency", oscarPrice, "USD", []string{"succeeded"}},
		{"refunded", oscarPrice, "EUR", []string{"refunded"}},
		{"two payments", oscarPrice, "EUR", []string{"succeeded", "succeeded"}},
	} {
		o.run(t, test.name, func(t *testing.T, g *oscarGuest) {
			for _, status := range test.statuses {
				o.provider.plant(charge{Order: g.order, Amount: test.amount, Currency: test.currency, Status: status})
			}
			g.wantAlert("expected one payment of 1250 EUR", test.statuses...)
		})
	}
	o.run(t, "stored success without a payment", func(t *testing.T, g *oscarGuest) {
		g.submit(g.preview, "card", "declined")
		g.crash(g.payUntil(g.preview, "post_payment"))
		g.amend(func(c *charge) { c.Order = "lost" })
		g.wantAlert("the provider has []", "declined")
	})
}
