package check

import (
	"fmt"
	"strings"
	"testing"

	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

func TestBilling(t *testing.T) {
	type response = history.BillResponse
	const none = "[]"
	for _, tc := range []struct {
		response response
		charges  int
		want     string
	}{
		{response{Status: 201, Body: "paid k", Charges: 1, Last: true}, 1, none},
		{response{Status: 409, Code: "guard_already_done", Charges: 1, Last: true}, 1, none},
		{response{Status: 503, Code: "upstream_unavailable", Retry: "same_key"}, 1, none},
		{response{Status: 503}, 1, none},
		{response{Status: 201, Body: "paid k", Charges: 1}, 2, "charged 2 times"},
		{response{Status: 201, Body: "paid k"}, 1, "had no charge"},
		{response{Status: 409, Code: "guard_already_done"}, 0, "had no charge"},
		{response{Status: 201, Body: "paid other", Charges: 1}, 1, "with the receipt"},
		{response{Status: 503, Code: "upstream_unavailable", Retry: "stop"}, 1, "had the advice"},
		{response{Status: 409, Code: "outcome_unknown", Last: true}, 1, "still fails"},
	} {
		tc.response.Key = "k"
		h := &history.History{Bills: []history.Bill{tc.response.Bill}, BillResponses: []response{tc.response}}
		found := Billing(h, func(string) billing.Bill { return billing.Bill{Charges: tc.charges, Receipt: "paid k"} })
		if !strings.Contains(fmt.Sprint(found), tc.want) {
			t.Errorf("%+v: got %v", tc, found)
		}
	}
}
