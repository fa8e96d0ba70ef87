//go:build linux

package main

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

// billReport says what the faults of the service have cost.
type billReport struct {
	Keys     int                        `json:"keys"`
	Refused  int                        `json:"refused_keys"` // by a breaker, or because the service was down
	Operator int                        `json:"keys_for_an_operator"`
	Held     map[billing.Fault]heldKeys `json:"without_lookup"` // by the fault that a key's first attempt has met
}

// heldKeys counts keys of the route without a lookup.
type heldKeys struct {
	Keys     int `json:"keys"`
	Late     int `json:"settled_after_504"` // without an operator
	Operator int `json:"keys_for_an_operator"`
}

// add adds a round. final returns a bill at its end.
func (r *billReport) add(h *history.History, final func(key string) billing.Bill) {
	refused, timedOut := map[string]bool{}, map[string]bool{}
	for _, response := range h.BillResponses {
		if response.Code == string(onced.CodeUpstreamUnavailable) {
			refused[response.Key] = true
		}
		if response.Status == http.StatusGatewayTimeout {
			timedOut[response.Key] = true
		}
	}
	r.Keys += len(h.Bills)
	r.Refused += len(refused)
	if r.Held == nil {
		r.Held = map[billing.Fault]heldKeys{}
	}
	for _, bill := range h.Bills {
		if bill.Route != billing.Hold {
			continue
		}
		fault := cmp.Or(final(bill.Key).Fault, "(none)")
		row := r.Held[fault]
		row.Keys++
		if slices.Contains(h.Resolved, bill.Key) {
			row.Operator++
			r.Operator++
		} else if timedOut[bill.Key] {
			row.Late++
		}
		r.Held[fault] = row
	}
}

func (r *billReport) write(b *strings.Builder) {
	if r.Keys == 0 {
		return
	}
	fmt.Fprintf(b, "\nThe failing service had %s keys, of which %s got upstream_unavailable before they ran.\n",
		thousands(r.Keys), thousands(r.Refused))
	fmt.Fprintf(b, "%s keys needed an operator, on the route without a lookup:\n\n", thousands(r.Operator))
	b.WriteString("| Fault of the service |   Keys | Settled after a 504 | Needed an operator |\n")
	b.WriteString("|----------------------|-------:|--------------------:|-------------------:|\n")
	for _, fault := range slices.Sorted(maps.Keys(r.Held)) {
		row := r.Held[fault]
		fmt.Fprintf(b, "| %-20s | %6d | %19d | %18d |\n", fault, row.Keys, row.Late, row.Operator)
	}
}
