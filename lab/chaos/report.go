//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/history"
)

// report is the result of a campaign.
type report struct {
	Seed          uint64                    `json:"seed"`
	Start         time.Time                 `json:"start"`
	Seconds       float64                   `json:"seconds"`
	Containers    bool                      `json:"containers"`
	Encrypted     bool                      `json:"encrypted,omitempty"`
	RemovedKeys   int                       `json:"removed_keys,omitempty"` // encryption keys whose rotation was completed
	Erasures      int                       `json:"erasures,omitempty"`
	Rounds        int                       `json:"rounds"`
	Calls         int                       `json:"calls"`
	Writes        int                       `json:"acknowledged_writes"`
	Faults        int                       `json:"faults"`
	Combined      int                       `json:"combined_faults"` // two at the same time
	Checked       checked                   `json:"checked"`
	Comparisons   comparisons               `json:"comparisons"`
	Tamperings    int                       `json:"tamperings"` // faults between rounds, which Faults does not count
	Restores      int                       `json:"restores"`   // likewise
	RestoredBills int                       `json:"bills_across_restores"`
	Bills         billReport                `json:"failing_service"`
	Settled       int                       `json:"orders_settled_after_faults"`
	SettleTime    float64                   `json:"settle_seconds"` // the longest time after a round until all orders were settled
	Undecided     int                       `json:"undecided_keys"` // porcupine reached its time limit
	Effects       map[string][]interruption `json:"effects"`        // by fault
	Stalls        stalls                    `json:"machine_stalls"`
	Excused       int                       `json:"excused_periods"` // within their limits only because the machine stalled
	Unsupported   []string                  `json:"unsupported_faults,omitempty"`
	Violations    []check.Violation         `json:"violations"`
}

// checked contains the number of items that each check has examined.
type checked struct {
	Ordered        int `json:"linearizable_calls"`
	Reservations   int `json:"reservations"`
	Records        int `json:"records_after_faults"`
	Reads          int `json:"records_during_faults"`
	Charges        int `json:"orders"`
	Payments       int `json:"keys_with_guards"`
	PaysKeys       int `json:"keys_with_pays"`
	PaysOrders     int `json:"orders_with_pays"`
	Keyless        int `json:"requests_without_keys"`
	Statuses       int `json:"statuses"`
	FailedReserves int `json:"failed_reserves"`
	Leases         int `json:"leases"`
	OldKeys        int `json:"old_keys"`
	LateReserves   int `json:"late_reserves"`
	ExpiredKeys    int `json:"key_expired"`

	PrivateBills    int `json:"bills_of_private_service"`
	PrivatePayments int `json:"payments_of_private_service"`
}

func thousands(n int) string { return terminal.Thousands(n) }

// add adds a round.
func (r *report) add(h *history.History, elapsed time.Duration, found []check.Violation) {
	r.Seconds = elapsed.Round(time.Second).Seconds()
	r.Calls += h.Sent
	r.Writes += len(h.Writes)
	r.Faults += len(h.Faults)
	r.Violations = append(r.Violations, found...)
	r.Checked.Ordered += len(h.Calls)
	r.Checked.Reservations += len(h.Reservations)
	r.Checked.Records += len(h.Final)
	r.Checked.Reads += len(h.Reads)
	r.Checked.Charges += len(h.Charges)
	for _, p := range h.Payments {
		if p.Keyless {
			r.Checked.Keyless++
		} else if !p.Pays {
			r.Checked.Payments++
		} else if r.Checked.PaysKeys++; p.Last { // Each order has one last key.
			r.Checked.PaysOrders++
		}
	}
	r.Checked.FailedReserves += len(h.FailedReserves)
	r.Checked.Leases += len(h.Leases)
	r.Checked.OldKeys += len(h.OldKeys)
	r.Checked.LateReserves += len(h.LateReserves)
	r.Checked.ExpiredKeys += len(h.ExpiredKeys)
	r.Stalls.add(h.Stalls)
	for _, f := range h.Faults {
		if len(f.Names) > 1 {
			r.Combined++
		}
	}
}

func seconds(ns int64) float64 { return time.Duration(ns).Round(10 * time.Millisecond).Seconds() }

// markdown returns the report as Markdown, with aligned tables that are readable in a terminal.
func (r *report) markdown() string {
	var b strings.Builder
	nodes := "processes"
	if r.Containers {
		nodes = "containers"
	}
	fmt.Fprintf(&b, "# Fault injection\n\nSeed %d, started %s, %d rounds in %s, 3 nodes as %s.\n\n",
		r.Seed, r.Start.Format(time.RFC3339), r.Rounds, time.Duration(r.Seconds*float64(time.Second)), nodes)
	if r.Encrypted {
		fmt.Fprintf(&b, "The nodes were encrypted, with %d completed rotations of the key and %d erasures.\n\n", r.RemovedKeys, r.Erasures)
	}
	fmt.Fprintf(&b, "- %s calls, %s acknowledged writes\n- %d faults, %d of them combined with a second one\n",
		thousands(r.Calls), thousands(r.Writes), r.Faults, r.Combined)
	c := r.Checked
	fmt.Fprintf(&b, "- Checked: the order of %s calls, %s reservations, %s failed reserves, %s leases, %s orders,\n"+
		"  %s keys with guards, %s records during the faults, and %s records after the faults\n",
		thousands(c.Ordered), thousands(c.Reservations), thousands(c.FailedReserves), thousands(c.Leases),
		thousands(c.Charges), thousands(c.Payments), thousands(c.Reads), thousands(c.Records))
	fmt.Fprintf(&b, "- Checked with pays: %s orders, with %s keys\n- Checked without keys: %s requests\n"+
		"- Checked for warnings: %s responses with the cluster's status\n",
		thousands(c.PaysOrders), thousands(c.PaysKeys), thousands(c.Keyless), thousands(c.Statuses))
	fmt.Fprintf(&b, "- Checked for late retries: %s old keys, with %s reserves, of which %s got key_expired\n",
		thousands(c.OldKeys), thousands(c.LateReserves), thousands(c.ExpiredKeys))
	if c.PrivateBills > 0 {
		fmt.Fprintf(&b, "- Checked in a second service with the same keys: %s bills and %s requests for orders\n",
			thousands(c.PrivateBills), thousands(c.PrivatePayments))
	}
	if r.Restores > 0 {
		fmt.Fprintf(&b, "- Restores from a backup: %d, with %s bills before and after\n", r.Restores, thousands(r.RestoredBills))
	}
	fmt.Fprintf(&b, "- Compared on demand: %s\n", r.Comparisons)
	if r.Tamperings > 0 {
		fmt.Fprintf(&b, "- %d faults between rounds damaged the table of a running node\n", r.Tamperings)
	}
	if r.Settled > 0 {
		fmt.Fprintf(&b, "- %d orders were still open after the faults; their gateways settled them within %.1f s\n", r.Settled, r.SettleTime)
	}
	if r.Undecided > 0 {
		fmt.Fprintf(&b, "- Undecided: for %d keys, the search for a valid order of the calls exceeded %s\n", r.Undecided, linearTimeout)
	}
	if len(r.Unsupported) > 0 {
		fmt.Fprintf(&b, "- Not supported on this machine: %s\n", strings.Join(r.Unsupported, ", "))
	}
	r.Bills.write(&b)
	if len(r.Effects) > 0 {
		r.writeEffects(&b)
	}
	if len(r.Violations) == 0 {
		b.WriteString("\nNo violations.\n")
		return b.String()
	}
	const limit = 20
	fmt.Fprintf(&b, "\n**%d violations:**\n\n", len(r.Violations))
	for _, v := range r.Violations[:min(limit, len(r.Violations))] {
		fmt.Fprintf(&b, "- %s\n", v)
	}
	if more := len(r.Violations) - limit; more > 0 {
		fmt.Fprintf(&b, "- and %d more\n", more)
	}
	return b.String()
}

// write writes the report to a directory, unless dir is empty.
func (r *report) write(dir string) error {
	if dir == "" {
		return nil
	}
	raw, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "campaign.md"), []byte(r.markdown()), 0o644),
		os.WriteFile(filepath.Join(dir, "campaign.json"), append(raw, '\n'), 0o644))
}
