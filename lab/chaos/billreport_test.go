//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

func TestReportCountsKeysForAnOperator(t *testing.T) {
	late := history.Bill{Key: "late", Route: billing.Hold}
	lost := history.Bill{Key: "lost", Route: billing.Hold}
	found := history.Bill{Key: "found", Route: billing.Lookup}
	refusal := history.BillResponse{Bill: found, Status: 503, Code: "upstream_unavailable"}
	h := &history.History{
		Bills:    []history.Bill{late, lost, found},
		Resolved: []string{"lost"},
		BillResponses: []history.BillResponse{
			refusal, refusal, {Bill: late, Status: 504}, {Bill: lost, Status: 504}, {Bill: found, Status: 504},
		},
	}
	var r report
	for range 2 {
		r.Bills.add(h, func(string) billing.Bill { return billing.Bill{Fault: billing.Late} })
	}
	page := strings.Join(strings.Fields(r.markdown()), " ")
	for _, want := range []string{"6 keys, of which 2 got", "2 keys needed an operator", "| late | 4 | 2 | 2 |"} {
		if !strings.Contains(page, want) {
			t.Errorf("missing %q in\n%s", want, r.markdown())
		}
	}
}
