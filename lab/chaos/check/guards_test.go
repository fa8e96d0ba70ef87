package check

import (
	"strings"
	"testing"

	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/shop"
)

func TestLedger(t *testing.T) {
	const declined, paid, last, refund = 0, 1, 2, 3 // positions of the responses
	type round struct {
		responses []history.Payment
		ledger    []shop.Entry
	}
	for want, change := range map[string]func(r *round){
		"":              func(*round) {},
		"paid 2 times":  func(r *round) { r.ledger[0].Declined = false },
		"paid 0 times":  func(r *round) { r.ledger[1].Declined = true },
		"ran 2 times":   func(r *round) { r.ledger = append(r.ledger, r.ledger[2]) },
		"began while x": func(r *round) { r.ledger[2].Beside = "x" },
		"but it ran":    func(r *round) { r.responses[paid].Code = "guard_already_done" },
		"status 201":    func(r *round) { r.responses[declined].Status = 201 },
		"has []":        func(r *round) { r.ledger = r.ledger[:2] },
		"still fails":   func(r *round) { r.responses[last].Code = "guard_outcome_unknown" },
		"a refund was":  func(r *round) { r.ledger, r.responses[refund].Code = r.ledger[:2], "guard_already_done" },
	} {
		r := round{[]history.Payment{
			{Order: "7", Key: "a", Status: 402}, {Order: "7", Key: "b", Status: 201},
			{Order: "7", Key: "c", Code: "guard_already_done", Last: true}, {Order: "7", Key: "d", Refund: true, Status: 201, Last: true},
		}, []shop.Entry{{Order: "7", Key: "a", Declined: true}, {Order: "7", Key: "b"}, {Order: "7", Key: "d", Refund: true}}}
		change(&r)
		found := Ledger(&history.History{Payments: r.responses}, r.ledger)
		if (want == "") != (len(found) == 0) || len(found) > 0 && !strings.Contains(found[0].Text, want) {
			t.Errorf("expected %q, got %v", want, found)
		}
	}
}

func TestLedgerWithPays(t *testing.T) {
	declined, paid := shop.Entry{Order: "7", Key: "a", Declined: true}, shop.Entry{Order: "7", Key: "b"}
	for want, ledger := range map[string][]shop.Entry{
		"":              {declined, declined, paid},
		"paid 0 times":  {declined},
		"paid 2 times":  {paid, {Order: "7", Key: "c"}},
		"began while b": {declined, paid, {Order: "7", Key: "a", Declined: true, Beside: "b"}},
	} {
		var h history.History
		for _, key := range []string{"a", "b", "c"} {
			h.Payments = append(h.Payments, history.Payment{Order: "7", Key: key, Pays: true, Code: "guard_already_done", Last: key == "c"})
		}
		found := Ledger(&h, ledger)
		if (want == "") != (len(found) == 0) || len(found) > 0 && (found[0].Check != Pays || !strings.Contains(found[0].Text, want)) {
			t.Errorf("expected %q, got %v", want, found)
		}
	}
}

func TestLedgerWithoutKeys(t *testing.T) {
	var h *history.History
	var ledger []shop.Entry
	const late = int64(2 * maxSharing)
	for i, tc := range []struct {
		want   string
		change func()
	}{
		{"got a replay", func() {}},
		{"", func() { h.Payments[2].Sent = late / 4 }},
		{"", func() { h.Probes = h.Probes[len(h.Probes)-2:] }},
		{"", func() { h.Faults = []history.Fault{{Names: []string{"cut-leader", "clock-jump"}, End: late + 1}} }},
		{"paid 2 times", func() { ledger = append(ledger, ledger[0]) }},
		{"ann received status 201", func() { h.Payments[0].Receipt = 0 }},
		{"ann received status 402", func() { h.Payments[0].Status = 402 }},
		{"bob received", func() { h.Payments[0].Account = "bob" }},
		{"the key k", func() { h.Probes, ledger[0].Key = nil, "k" }},
	} {
		p := history.Payment{Order: "7", Key: "a", Keyless: true, Account: "ann", Status: 201, Receipt: 1, Last: true}
		h, ledger = &history.History{Payments: []history.Payment{p, p, p}}, []shop.Entry{{Order: "7", Account: "ann"}}
		h.Payments[2].Sent, h.Payments[2].At = late, late
		for at := int64(0); at < late; at += int64(maxProbeGap) {
			h.Probes = append(h.Probes, history.Probe{Sent: at, Acked: at + 1})
		}
		tc.change()
		if found := Ledger(h, ledger); (tc.want == "") != (len(found) == 0) || len(found) > 0 && !strings.Contains(found[0].Text, tc.want) {
			t.Errorf("case %d: expected %q, got %v", i, tc.want, found)
		}
	}
}
