package check

import (
	"net/http"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

// Billing compares the responses for bills with their charges. final returns a bill at the end of the round.
func Billing(h *history.History, final func(key string) billing.Bill) []Violation {
	c := &checker{History: h}
	for _, b := range h.Bills {
		if bill := final(b.Key); bill.Charges > 1 {
			c.add(Bills, b.Key, "charged %d times; its first attempt met the fault %q", bill.Charges, bill.Fault)
		}
	}
	for _, r := range h.BillResponses {
		isSuccess := r.Status/100 == 2
		isPaid := isSuccess || r.Code == string(onced.CodeGuardDone)
		switch {
		case isPaid && r.Charges == 0:
			c.add(Bills, r.Key, "a client was told that it is paid, with status %d, but it had no charge", r.Status)
		case isSuccess && r.Body != final(r.Key).Receipt:
			c.add(Bills, r.Key, "a client received status %d with the receipt %q", r.Status, r.Body)
		case r.Status == http.StatusServiceUnavailable && r.Code != "" && r.Retry != string(onced.RetrySameKey):
			c.add(Bills, r.Key, "%s had the advice %q", r.Code, r.Retry)
		case r.Last && !isPaid:
			c.add(Bills, r.Key, "after the faults, it still fails with %d %s", r.Status, r.Code)
		}
	}
	return c.found
}
