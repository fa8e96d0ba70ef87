//go:build e2e && linux

package shops

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"testing"
)

// The texts that a customer of pretix reads. The last three are onced's.
const (
	pretixThanks      = "We successfully received your payment"
	pretixReceipt     = "Paid"
	pretixDeclined    = "Your card was declined"
	pretixNoResponse  = "The payment provider did not respond"
	pretixServerError = "Internal Server Error"
	pretixBusy        = "We are still working on an earlier request"
	pretixRefused     = "This has already been done"
	pretixUnconfirmed = "We could not confirm"
)

func TestPretix(t *testing.T) {
	s := startPretix(t)
	t.Run("without onced", s.testUnprotected)
	t.Run("with onced", func(t *testing.T) {
		s := s.behindGateways(t, "2s")
		s.testClicks(t)
		s.testDeclines(t)
		s.testFailures(t)
		t.Run("browser", s.testBrowser)
	})
	t.Run("late charge", func(t *testing.T) { s.behindGateways(t, "10m").testLateCharge(t) })
}

// sequence runs a subtest with the order of a new customer, who has entered the card.
func (s pretix) sequence(t *testing.T, name, card string, test func(*testing.T, pretixOrder)) {
	t.Run(name, func(t *testing.T) {
		s.start(t)
		test(t, s.checkout(t, newCustomer(t, s.front), card))
	})
}

// overlap sends the second request while the provider holds the charge of the first one.
func (o pretixOrder) overlap(first, second func() page) (page, page) {
	o.t.Helper()
	h := o.provider.hold(o.t, beforeBooking)
	first = background(first)
	h.wait(o.t)
	during := second()
	h.release()
	return first(), during
}

// race checks that the second request is refused both during the first one and after it, and returns the first response.
func (o pretixOrder) race(first, second func() page) page {
	o.t.Helper()
	winner, loser := o.overlap(first, second)
	loser.want(o.t, pretixBusy)
	second().want(o.t, pretixRefused)
	return winner
}

// abandon sends the first payment, and leaves the page while the provider holds the charge.
func (o pretixOrder) abandon(at point) *hold {
	o.t.Helper()
	h := o.provider.hold(o.t, at)
	tab, leave := o.customer.tab()
	response := background(func() page { return tab.get(o.complete) })
	h.wait(o.t)
	leave()
	response()
	return h
}

// doubleClick abandons the first payment, as a browser does, and returns the response to a second click through a gateway.
func (o pretixOrder) doubleClick(gateway int) page {
	o.t.Helper()
	h := o.abandon(beforeBooking)
	o.customer.base = o.cluster.Gateways()[gateway]
	o.customer.ctx = httptrace.WithClientTrace(o.customer.ctx, &httptrace.ClientTrace{
		WroteRequest: func(httptrace.WroteRequestInfo) { h.release() },
	})
	return o.pay()
}

// reloadWhile repeats a request as long as its page shows the text, and returns the first other page.
func (o pretixOrder) reloadWhile(text string, request func() page) (p page) {
	o.t.Helper()
	eventually(o.t, func() error {
		if p = request(); p.shows(text) {
			return fmt.Errorf("the customer still gets %s", p)
		}
		return nil
	})
	return p
}

func (o pretixOrder) head() page {
	return o.customer.send(http.MethodHead, o.complete, http.Header{}, nil)
}

func (s pretix) testUnprotected(t *testing.T) {
	chargesTwice := func(name string, test func(pretixOrder)) {
		s.sequence(t, name, "good", func(_ *testing.T, o pretixOrder) {
			test(o)
			o.want(pretixPaid, "succeeded", "succeeded")
		})
	}
	chargesTwice("double click", func(o pretixOrder) { o.overlap(o.pay, o.pay) })
	chargesTwice("HEAD", func(o pretixOrder) { o.overlap(o.head, o.pay) })
	chargesTwice("two tabs", func(o pretixOrder) { o.overlap(o.tabs()) })
	chargesTwice("504 after the charge", func(o pretixOrder) {
		o.provider.hold(o.t, afterBooking).timeOut()
		o.pay().want(o.t, pretixServerError)
		o.enterCard("good")()
	})
	chargesTwice("kill after the charge", func(o pretixOrder) {
		s.crash(o.t, afterBooking, o)
		o.pay().want(o.t, pretixThanks)
	})
}

func (s pretix) testClicks(t *testing.T) {
	chargesOnce := func(name string, test func(*testing.T, pretixOrder)) {
		s.sequence(t, name, "good", func(t *testing.T, o pretixOrder) {
			test(t, o)
			o.want(pretixPaid, "succeeded")
		})
	}
	chargesOnce("double click", func(t *testing.T, o pretixOrder) { o.doubleClick(0).want(t, pretixThanks) })
	chargesOnce("double click through two gateways", func(t *testing.T, o pretixOrder) { o.doubleClick(1).want(t, pretixThanks) })
	chargesOnce("two tabs", func(t *testing.T, o pretixOrder) { o.race(o.tabs()).want(t, pretixReceipt) })
	chargesOnce("two devices", func(t *testing.T, o pretixOrder) {
		other := o
		other.customer = newCustomer(t, o.cluster.Gateways()[1])
		o.race(other.enterCard("good"), o.pay).want(t, pretixReceipt)
	})
	chargesOnce("HEAD", func(t *testing.T, o pretixOrder) { o.race(o.head, o.pay) })
	chargesOnce("reload", func(t *testing.T, o pretixOrder) {
		o.pay().want(t, pretixThanks)
		o.reloadWhile(pretixThanks, o.pay).want(t, pretixRefused) // The response is shared only for a second.
	})
	chargesOnce("lost response", func(t *testing.T, o pretixOrder) {
		o.abandon(afterBooking).release()
		o.reloadWhile("Payment pending", func() page { return o.customer.get(o.page) }).want(t, pretixReceipt)
		o.reloadWhile(pretixThanks, o.pay).want(t, pretixRefused)
	})
	chargesOnce("next order", func(t *testing.T, o pretixOrder) {
		o.pay().want(t, pretixThanks)
		next := s.checkout(t, o.customer, "good")
		next.pay().want(t, pretixThanks)
		next.want(pretixPaid, "succeeded")
	})
	// This is a limit of the lookup: it says paid after any charge, because it does not know how much is due.
	s.sequence(t, "surcharge for a paid order", "good", func(t *testing.T, o pretixOrder) {
		o.pay().want(t, pretixThanks)
		o.upgrade()
		o.enterCard("good")().want(t, pretixRefused)
		o.want(pretixPending, "succeeded")
	})
}

func (s pretix) testDeclines(t *testing.T) {
	s.sequence(t, "decline and good card", "declined", func(t *testing.T, o pretixOrder) {
		o.pay().want(t, pretixDeclined)
		o.enterCard("declined")().want(t, pretixDeclined)
		o.enterCard("good")().want(t, pretixReceipt)
		o.want(pretixPaid, "declined", "declined", "succeeded")
	})
	s.sequence(t, "double click on a decline", "declined", func(t *testing.T, o pretixOrder) {
		if p := o.doubleClick(0).want(t, pretixDeclined); p.shows("cannot be continued") {
			t.Errorf("the second click has reached pretix: %s", p)
		}
		o.want(pretixPending, "declined")
	})
	// pretix refuses with a redirect, and the provider has never heard of the order.
	s.sequence(t, "outdated tab", "good", func(t *testing.T, o pretixOrder) {
		click := o.enterCard("good")
		o.pay().want(t, "cannot be continued")
		click().want(t, pretixReceipt)
		o.want(pretixPaid, "succeeded")
	})
}

// testLateCharge shows why the gateway needs a 5xx. After a decline, an attempt times out, and the customer retries
// before the provider books it.
func (s pretix) testLateCharge(t *testing.T) {
	s.sequence(t, "a 5xx charges once", "declined", func(t *testing.T, o pretixOrder) {
		o.pay().want(t, pretixDeclined)
		book := o.provider.bookLate(t)
		o.enterCard("good")().want(t, pretixServerError)
		o.enterCard("good")().want(t, pretixUnconfirmed)
		book()
		o.enterCard("good")().want(t, pretixRefused)
		o.want(pretixPending, "declined", "succeeded")
	})
	s.sequence(t, "a redirect charges twice", "declined", func(t *testing.T, o pretixOrder) {
		o.pay().want(t, pretixDeclined)
		book := o.provider.bookLate(t)
		o.enterCard("redirects")().want(t, pretixNoResponse)
		o.enterCard("good")().want(t, pretixReceipt)
		book()
		o.want(pretixPaid, "declined", "succeeded", "succeeded")
	})
}

// testFailures interrupts the first payment. If that has charged, the order stays pending: a gateway cannot complete it.
func (s pretix) testFailures(t *testing.T) {
	s.sequence(t, "504 after the charge", "good", func(t *testing.T, o pretixOrder) {
		o.provider.hold(t, afterBooking).timeOut()
		o.pay().want(t, pretixServerError)
		o.enterCard("good")().want(t, pretixRefused)
		o.want(pretixPending, "succeeded")
	})
	t.Run("kill before the charge", func(t *testing.T) { s.testCrash(t, beforeBooking, pretixReceipt, pretixPaid, 3000) })
	t.Run("kill after the charge", func(t *testing.T) {
		s.testCrash(t, afterBooking, pretixRefused, pretixPending, 2000)
		eventually(t, func() error {
			status, err := s.cluster.Nodes[0].Status(t.Context())
			if n := status.UnconfirmedOrders.Count; err == nil && n != 4 {
				return fmt.Errorf("the status reports %d unconfirmed orders, want 4: one timeout and three crashes", n)
			}
			return err
		})
	})
}

// testCrash interrupts three orders with one crash, because pretix starts slowly. Each retry must end with the text and
// the status. The order whose basket changes must be charged the amount.
func (s pretix) testCrash(t *testing.T, at point, text, status string, amount int) {
	s.start(t)
	var orders []pretixOrder
	for range 3 {
		orders = append(orders, s.checkout(t, newCustomer(t, s.front), "good"))
	}
	for _, p := range s.crash(t, at, orders...) {
		p.want(t, pretixUnconfirmed)
	}
	s.waitUnknownLogged(t)
	retry := func(name string, o pretixOrder, test func(*testing.T, pretixOrder)) {
		t.Run(name, func(t *testing.T) {
			o.t = t
			test(t, o)
			o.want(status, "succeeded")
			o.wantSecretNotLogged()
		})
	}
	retry("reload", orders[0], func(t *testing.T, o pretixOrder) { o.reloadWhile(pretixUnconfirmed, o.pay).want(t, text) })
	retry("changed basket", orders[1], func(t *testing.T, o pretixOrder) {
		o.upgrade()
		o.reloadWhile(pretixUnconfirmed, o.enterCard("good")).want(t, text)
		if got := o.provider.charges(o.id); len(got) != 1 || got[0].Amount != amount {
			t.Errorf("got the charges %v, want one of %d", got, amount)
		}
	})
	retry("two retries at once", orders[2], func(t *testing.T, o pretixOrder) {
		first, second := o.tabs()
		var pages []page
		eventually(t, func() error {
			other := background(second)
			pages = append(pages, first(), other())
			pages = slices.DeleteFunc(pages, func(p page) bool { return p.shows(pretixUnconfirmed) || p.shows(pretixBusy) })
			if len(pages) < 2 {
				return errors.New("a tab still has no final response")
			}
			return nil
		})
		for _, text := range []string{text, pretixRefused} {
			if !slices.ContainsFunc(pages, func(p page) bool { return p.shows(text) }) {
				t.Errorf("want %q in one tab, got %v", text, pages)
			}
		}
	})
}

// waitUnknownLogged waits until the leader's periodic scan has logged an unknown outcome at least once.
func (s pretix) waitUnknownLogged(t *testing.T) {
	t.Helper()
	eventually(t, func() error {
		for _, n := range s.cluster.Nodes {
			if strings.Contains(readFile(t, n.Log), "the outcome of an operation is unknown") {
				return nil
			}
		}
		return errors.New("no node has logged an unknown outcome")
	})
}

func (o pretixOrder) wantSecretNotLogged() {
	o.t.Helper()
	for _, n := range o.cluster.Nodes {
		for line := range strings.Lines(readFile(o.t, n.Log)) {
			if strings.Contains(line, o.secret) {
				o.t.Errorf("%s has logged the order's secret: %s", n.Name, line)
			}
		}
	}
}
