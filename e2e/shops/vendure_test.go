//go:build e2e && linux

package shops

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

func TestVendure(t *testing.T) {
	v := startVendure(t)
	t.Run("without onced", func(t *testing.T) {
		o, h := v.order(t), v.provider.hold(t, afterBooking)
		pay := func() vendureResult { return o.payWith("unprotected", "good") }
		first := background(pay)
		h.wait(t)
		pay().want(t, vendurePaid)
		h.release()
		first()
		v.provider.want(t, o.code, "succeeded", "succeeded")
	})
	t.Run("clicks", v.testClicks)
	t.Run("mismatches", v.testMismatches)
	t.Run("failures", v.testFailures)
	t.Run("crashes", v.testCrashes)
}

func (v *vendure) testClicks(t *testing.T) {
	t.Run("double click", func(t *testing.T) {
		o := v.order(t)
		first := background(o.pay)
		o.pay().want(t, vendurePaid, vendureNoOrder, "ORDER_PAYMENT_STATE_ERROR")
		first()
		o.wantPaid(t, 1000)
	})
	t.Run("second tab during the charge", func(t *testing.T) {
		o, h := v.order(t), v.provider.hold(t, beforeBooking)
		first := background(o.pay)
		h.wait(t)
		o.at(v.second).pay().want(t, vendureUnconfirmed)
		h.release()
		first().want(t, vendurePaid)
		o.wantPaid(t, 1000)
	})
	for _, end := range []string{"commit", "rollback"} {
		t.Run("second tab before the "+end, func(t *testing.T) {
			o, pause := v.order(t), startProvider(t)
			tab, h := o, pause.hold(t, beforeBooking)
			tab.api += "?pause=" + pause.url
			first := background(tab.pay)
			h.wait(t)
			second := background(o.at(v.second).pay)
			eventually(t, func() error {
				if v.query(t, "select count(*) from pg_locks where not granted") == "0" {
					return errors.New("the second tab does not wait for the first")
				}
				return nil
			})
			if end == "commit" {
				h.release()
				first().want(t, vendurePaid)
			} else {
				h.drop()
			}
			second().want(t, vendurePaid)
			o.wantPaid(t, 1000)
		})
	}
	t.Run("lost response", func(t *testing.T) {
		o, h := v.order(t), v.provider.hold(t, afterBooking)
		tab := o
		var leave func()
		tab.customer, leave = o.customer.tab()
		first := background(tab.pay)
		h.wait(t)
		leave()
		first()
		h.release()
		o.pay().want(t, vendurePaid, vendureNoOrder, "ORDER_PAYMENT_STATE_ERROR")
		o.wantPaid(t, 1000)
	})
	t.Run("decline, good card, and next order", func(t *testing.T) {
		o := v.order(t)
		o.payWith("onced-card", "declined").want(t, vendureDeclined)
		o.wantUnpaid(t, "declined")
		o.pay().want(t, vendurePaid)
		o.pay().want(t, vendureNoOrder)
		next := o.next(t)
		next.pay().want(t, vendurePaid)
		o.wantPaid(t, 1000)
		next.wantPaid(t, 1000)
	})
	t.Run("rest after a voucher", func(t *testing.T) {
		o := v.order(t)
		o.payWith("voucher", "").want(t, "ArrangingPayment")
		o.pay().want(t, vendurePaid)
		o.wantPaid(t, 700)
	})
}

func (v *vendure) testMismatches(t *testing.T) {
	for _, c := range []struct {
		name, currency string
		amount         int
		statuses       []string
		alert          string
	}{
		{"amount", "USD", 999, []string{"succeeded"}, "is 999 USD"},
		{"currency", "EUR", 1000, []string{"succeeded"}, "is 1000 EUR"},
		{"two charges", "USD", 1000, []string{"succeeded", "succeeded"}, "2 successful charges"},
		{"refunded", "USD", 1000, []string{"refunded"}, "0 successful charges"},
		{"pending", "USD", 1000, []string{"pending"}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := v.order(t)
			for _, status := range c.statuses {
				v.provider.plant(charge{Order: o.code, Amount: c.amount, Currency: c.currency, Status: status})
			}
			o.pay().want(t, vendureUnconfirmed)
			o.wantUnpaid(t, c.statuses...)
			if c.alert != "" {
				o.wantAlert(t, c.alert)
			}
		})
	}
	t.Run("stored success without a payment", func(t *testing.T) {
		o, pause := v.order(t), startProvider(t)
		o.payWith("onced-card", "declined").want(t, vendureDeclined)
		pause.hold(t, beforeBooking).drop()
		tab := o
		tab.api += "?pause=" + pause.url
		tab.pay()
		o.wantUnpaid(t, "declined", "succeeded")
		v.provider.mu.Lock()
		v.provider.ledger = slices.DeleteFunc(v.provider.ledger, func(c charge) bool { return c.Order == o.code && c.Status == "succeeded" })
		v.provider.mu.Unlock()
		o.pay().want(t, vendureUnconfirmed)
		o.wantUnpaid(t, "declined")
		o.wantAlert(t, "0 successful charges")
	})
	t.Run("basket changes during the charge", func(t *testing.T) {
		o, h := v.order(t), v.provider.hold(t, afterBooking)
		first := background(o.pay)
		h.wait(t)
		o.setQuantity(t, 2)
		h.release()
		first().want(t, vendureUnconfirmed)
		o.wantUnpaid(t, "succeeded")
		o.wantAlert(t, "has changed")
		o.setQuantity(t, 1)
		o.pay().want(t, vendurePaid)
		o.wantPaid(t, 1000)
	})
	t.Run("voucher during the charge", func(t *testing.T) {
		o, h := v.order(t), v.provider.hold(t, afterBooking)
		first := background(o.pay)
		h.wait(t)
		o.payWith("voucher", "").want(t, "ArrangingPayment")
		h.release()
		first().want(t, vendureUnconfirmed)
		o.wantUnpaid(t, "succeeded")
		o.wantAlert(t, "has changed")
	})
	t.Run("recorded charge equals the rest", func(t *testing.T) {
		o, h := v.order(t), v.provider.hold(t, afterBooking)
		first := background(func() vendureResult { return o.payWith("unprotected", "good") })
		h.wait(t)
		o.setQuantity(t, 2)
		h.release()
		first().want(t, "ArrangingPayment")
		o.pay().want(t, vendureUnconfirmed)
		o.wantUnpaid(t, "succeeded")
		o.wantAlert(t, "more is due")
	})
}

func (v *vendure) testFailures(t *testing.T) {
	for _, failure := range []string{"504", "no response"} {
		t.Run(failure+" after the charge", func(t *testing.T) {
			o, h := v.order(t), v.provider.hold(t, afterBooking)
			if failure == "504" {
				h.timeOut()
			}
			o.pay().want(t, vendureUnconfirmed)
			o.wantUnpaid(t, "succeeded")
			o.pay().want(t, vendurePaid)
			o.wantPaid(t, 1000)
		})
	}
	t.Run("decline and late charge", func(t *testing.T) {
		o := v.order(t)
		o.payWith("onced-card", "declined").want(t, vendureDeclined)
		book := v.provider.bookLate(t)
		o.pay().want(t, vendureUnconfirmed)
		o.pay().want(t, vendureUnconfirmed)
		book()
		o.pay().want(t, vendurePaid)
		o.wantPaid(t, 1000)
	})
	t.Run("onced is down", func(t *testing.T) {
		o := v.order(t)
		v.onced.Nodes[0].Kill()
		result := o.pay()
		must(t, v.onced.Start())
		result.want(t, vendureUnconfirmed)
		o.wantUnpaid(t)
		o.wantAlert(t, "unavailable")
		o.retry(t)
		o.wantPaid(t, 1000)
	})
}

// testCrashes interrupts all its orders with one kill -9, so that it waits only once for the example's time limit.
func (v *vendure) testCrashes(t *testing.T) {
	type crash struct {
		at    point
		then  string
		order vendureOrder
	}
	var crashes []crash
	for _, at := range []point{beforeBooking, afterBooking} {
		for _, then := range []string{"one retry", "two retries", "changed basket"} {
			crashes = append(crashes, crash{at, then, v.order(t)})
		}
	}
	for _, c := range crashes {
		h := v.provider.hold(t, c.at)
		background(c.order.pay)
		h.wait(t)
	}
	v.first.Kill()
	early := crashes[0].order.at(v.second) // Its charge could still be on its way.
	early.pay().want(t, vendureUnconfirmed)
	early.wantUnpaid(t)
	v.first.start(t)

	for _, c := range crashes {
		t.Run(fmt.Sprint(c.at, ", ", c.then), func(t *testing.T) {
			o, amount := c.order, 1000
			if c.then == "changed basket" {
				o.setQuantity(t, 2)
				if c.at == beforeBooking {
					amount = 2000
				} else {
					o.pay().want(t, vendureUnconfirmed)
					o.wantUnpaid(t, "succeeded")
					o.wantAlert(t, "2000 USD is due")
					o.setQuantity(t, 1)
				}
			}
			if c.then == "two retries" {
				o.retryTwice(t)
			} else {
				o.retry(t)
			}
			o.wantPaid(t, amount)
		})
	}
}
