package check

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/shop"
)

// Ledger compares the shop's ledger with the responses for the orders that have guards or pays. It ignores the orders of other rounds.
func Ledger(h *history.History, ledger []shop.Entry) []Violation {
	c := &checker{History: h}
	byKey, paidBy := map[string][]shop.Entry{}, map[string][]string{}
	for _, e := range ledger {
		if byKey[e.Key] = append(byKey[e.Key], e); !e.Refund && !e.Declined {
			paidBy[e.Order] = append(paidBy[e.Order], cmp.Or(e.Key, "no key"))
		}
	}
	for _, p := range h.Payments {
		if keys := paidBy[p.Order]; p.Last && !p.Refund && len(keys) != 1 {
			c.add(checkOf(p), p.Order, "paid %d times: %s", len(keys), strings.Join(keys, ", "))
		}
	}
	for _, p := range h.Payments {
		c.payment(p, byKey[p.Key])
	}
	c.keyless(ledger)
	return c.found
}

func checkOf(p history.Payment) string {
	if p.Keyless {
		return Keyless
	}
	if p.Pays {
		return Pays
	}
	return Guards
}

// payment checks one key. runs are its entries in the ledger.
//
// With pays, an answer about the order settles a key whose outcome is unknown (spec §3.19). The key can then run again after
// a decline, or be refused although it ran.
func (c *checker) payment(p history.Payment, runs []shop.Entry) {
	name, isRefused := checkOf(p), p.Code == string(onced.CodeGuardDone)
	overlap := slices.IndexFunc(runs, func(e shop.Entry) bool { return e.Beside != "" })
	switch {
	case len(runs) > 1 && (!p.Pays || !runs[0].Declined):
		c.add(name, p.Key, "ran %d times", len(runs))
	case overlap >= 0:
		c.add(name, p.Key, "began while %s was running", runs[overlap].Beside)
	case len(runs) > 0 && isRefused && !p.Pays:
		c.add(name, p.Key, "was refused with %s, but it ran", p.Code)
	case p.Refund && isRefused:
		c.add(name, p.Key, "a refund was refused with %s", p.Code)
	case p.Code == "" && !p.Keyless && (len(runs) == 0 || runs[0].Declined != (p.Status == http.StatusPaymentRequired)):
		c.add(name, p.Key, "a client received status %d, but the ledger has %+v", p.Status, runs)
	case p.Last && p.Code != "" && !isRefused:
		c.add(name, p.Key, "after the faults, a new key still fails with %s", p.Code)
	}
}
