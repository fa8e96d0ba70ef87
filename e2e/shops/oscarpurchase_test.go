//go:build e2e && linux

package shops

import (
	"net/http"
	"strings"
	"testing"
)

// TestOscarPurchases runs the manual's hook and examples/oscar in a shop that creates an order number for each click.
func TestOscarPurchases(t *testing.T) {
	_, hook, _ := strings.Cut(readFile(t, inRepository(t, "docs/payments.md")), "\n## Payment hooks\n")
	_, hook, _ = strings.Cut(hook, "```python\n")
	hook, _, _ = strings.Cut(hook, "```")
	o := newOscar(t, startOnced(t, 1, nil).URLs()...)
	o.Env = append(o.Env, "URLCONF=purchases", "HOOK="+hook, "TIME_LIMIT=600")
	t.Run("manual", o.testManualHook)
	t.Run("example", o.testPurchases)
}

// chargesOnce runs a subtest that must add exactly one successful charge to the ledger, under any name.
func (o oscar) chargesOnce(t *testing.T, name string, test func(*testing.T, *oscarGuest)) {
	o.run(t, name, func(t *testing.T, g *oscarGuest) {
		before := len(o.provider.all())
		defer func() {
			var charges []charge
			for _, c := range o.provider.all()[before:] {
				if c.Status == "succeeded" {
					charges = append(charges, c)
				}
			}
			if len(charges) != 1 {
				t.Errorf("got the charges %v, want one", charges)
			}
		}()
		test(t, g)
	})
}

func (o oscar) testManualHook(t *testing.T) {
	o.chargesOnce(t, "decline and late charge", func(t *testing.T, g *oscarGuest) {
		g.preview.action = "/test/hook"
		decline := g.submit(g.preview, "card", "declined").want(t, "Your card was declined")
		book := o.provider.bookLate(t)
		failure := g.pay().want(t, "504")
		if decline.status != http.StatusOK || failure.status != http.StatusOK {
			t.Errorf("got the statuses %d and %d, want 200 for both", decline.status, failure.status)
		}
		retry := g.pay()
		book()
		retry.want(t, "guard_outcome_unknown")
		g.pay().want(t, "guard_already_done")
	})
	o.chargesOnce(t, "double click", func(t *testing.T, g *oscarGuest) {
		g.preview.action = "/test/hook"
		h, first := g.chargeUntil(beforeBooking)
		second := g.pay()
		h.release()
		first().want(t, oscarPlaced)
		second.want(t, "guard_in_progress")
	})
}

func (o oscar) testPurchases(t *testing.T) {
	o.chargesOnce(t, "decline and late charge", func(t *testing.T, g *oscarGuest) {
		g.submit(g.preview, "card", "declined").want(t, "Your card was declined")
		book := o.provider.bookLate(t)
		g.pay().want(t, oscarUnconfirmed)
		retry := g.pay()
		book()
		retry.want(t, oscarUnconfirmed)
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1, "declined")
	})
	o.chargesOnce(t, "double click", func(t *testing.T, g *oscarGuest) {
		h, first := g.payUntil(g.preview, "post_payment")
		g.pay().want(t, oscarPlaced)
		h.release()
		first().want(t, oscarPlaced)
		g.wantPaid(1)
	})
	o.chargesOnce(t, "charge from before the installation", func(t *testing.T, g *oscarGuest) {
		o.provider.plant(charge{Order: g.order, Amount: oscarPrice, Currency: "EUR", Status: "succeeded"})
		g.pay().want(t, oscarPlaced)
		g.wantPaid(1)
	})
	for _, payer := range []string{"guest", "account"} {
		o.chargesOnce(t, "login after a timeout of the "+payer, func(t *testing.T, g *oscarGuest) {
			const password = "only for tests"
			email := payer + "@example.org"
			account := &oscarGuest{oscar: o, customer: newCustomer(t, o.url), t: t}
			registration := account.get("/accounts/register/").form(t, "/accounts/register/")
			account.submit(registration, "email", email, "password1", password, "password2", password)
			account.add(oscarBook)
			account.get("/checkout/")
			account.order, account.preview = account.get("/test/number").body, account.newTab()

			first := g
			if payer == "account" {
				first = account
			}
			o.provider.hold(t, afterBooking).timeOut()
			first.pay().want(t, oscarUnconfirmed)

			login := g.get("/accounts/login/").form(t, "/accounts/login/")
			g.submit(login, "login-username", email, "login-password", password, "login_submit", "1").want(t, email)
			g.submit(g.newTab(), "card", "good").want(t, oscarPlaced)
			first.wantPaid(1)
		})
	}
}
