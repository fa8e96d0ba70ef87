package check

import (
	"net/http"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/shop"
)

// Ledger compares the shop's ledger with the responses for the orders that have guards. It ignores the orders of other rounds.
func Ledger(h *history.History, ledger []shop.Entry) []Violation {
	c := &checker{History: h}
	byKey, paidBy := map[string][]shop.Entry{}, map[string][]string{}
	for _, e := range ledger {
		if byKey[e.Key] = append(byKey[e.Key], e); !e.Refund && !e.Declined {
			paidBy[e.Order] = append(paidBy[e.Order], e.Key)
		}
	}
	for _, p := range h.Payments {
		if keys := paidBy[p.Order]; p.Last && !p.Refund && len(keys) != 1 {
			c.add(Guards, p.Order, "paid %d times: %s", len(keys), strings.Join(keys, ", "))
		}
	}
	for _, p := range h.Payments {
		c.payment(p, byKey[p.Key])
	}
	return c.found
}

// payment checks one key. runs are its entries in the ledger.
func (c *checker) payment(p history.Payment, runs []shop.Entry) {
	isRefused := p.Code == string(onced.CodeGuardDone)
	switch {
	case len(runs) > 1:
		c.add(Guards, p.Key, "ran %d times", len(runs))
	case len(runs) == 1 && runs[0].Beside != "":
		c.add(Guards, p.Key, "began while %s was running", runs[0].Beside)
	case len(runs) == 1 && isRefused:
		c.add(Guards, p.Key, "was refused with %s, but it ran", p.Code)
	case p.Refund && isRefused:
		c.add(Guards, p.Key, "a refund was refused with %s", p.Code)
	case p.Code == "" && (len(runs) == 0 || runs[0].Declined != (p.Status == http.StatusPaymentRequired)):
		c.add(Guards, p.Key, "a client received status %d, but the ledger has %+v", p.Status, runs)
	case p.Last && p.Code != "" && !isRefused:
		c.add(Guards, p.Key, "after the faults, a new key still fails with %s", p.Code)
	}
}
