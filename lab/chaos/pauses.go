//go:build linux

package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/history"
)

// interruption is the progress of the cluster in one period.
type interruption struct {
	Duration  float64 `json:"seconds"`       // until the cluster was healthy again
	Pause     float64 `json:"pause_seconds"` // the longest one, including stalls of the machine
	Limit     string  `json:"limit"`
	Repaired  bool    `json:"after_repair,omitempty"` // the fault left no healthy majority, so the period began with its repair
	SyncDelay float64 `json:"sync_delay_seconds,omitempty"`
	Elections int     `json:"elections,omitempty"` // only if all disks were slow
}

// The rows of the table that are not named after a fault.
const (
	rowNoFault  = "(between faults)"
	rowCombined = "(two faults)"
)

// stalls sums up the times in which the campaign itself did not run.
type stalls struct {
	Count   int     `json:"count"`
	Seconds float64 `json:"seconds"`
	Longest float64 `json:"longest_seconds"`
}

func (s *stalls) add(list []history.Stall) {
	for _, stall := range list {
		length := seconds(stall.End - stall.Begin)
		s.Count, s.Seconds, s.Longest = s.Count+1, s.Seconds+length, max(s.Longest, length)
	}
}

func (s stalls) String() string {
	if s.Count == 0 {
		return "no stalls"
	}
	return fmt.Sprintf("%d stalls, %.2f s in total, the longest %.2f s", s.Count, s.Seconds, s.Longest)
}

// addVerdicts adds the periods of a round.
func (r *report) addVerdicts(verdicts []check.Verdict) {
	for _, v := range verdicts {
		row := rowCombined
		switch len(v.Faults) {
		case 0:
			row = rowNoFault
		case 1:
			row = v.Faults[0]
		}
		r.Effects[row] = append(r.Effects[row], interruption{
			Duration: seconds(v.End - v.Begin), Pause: seconds(int64(v.Pause)), Limit: check.LimitOf(v.Situations...).String(),
			Repaired: v.Situations[0] == history.Repaired, SyncDelay: v.SyncDelay.Seconds(), Elections: v.Elections,
		})
		if v.Excused {
			r.Excused++
		}
	}
}

// writeEffects writes the limits, and the pauses of each fault. A fault has one row for each limit that applied to it.
func (r *report) writeEffects(b *strings.Builder) {
	b.WriteString("\nA pause is the longest time without an acknowledged write, from a fault until all nodes work again. If a\n" +
		"healthy majority could do without a slow disk, only writes that are faster than one slow sync count. If no\n" +
		"healthy majority is connected, the pause counts from the repair. The limits of two faults are added.\n\n" +
		"| Situation                           |       Limit |\n" +
		"|-------------------------------------|------------:|\n")
	for _, l := range check.Limits {
		fmt.Fprintf(b, "| %-35s | %11s |\n", l.Situation, l)
	}
	type row struct{ fault, limit string }
	var rows []row
	pauses := map[row][]float64{}
	var elections int
	var syncs float64
	for fault, list := range r.Effects {
		for _, i := range list {
			key := row{fault, i.Limit}
			if i.Repaired {
				key.limit += " after repair"
			}
			if pauses[key] == nil {
				rows = append(rows, key)
			}
			pauses[key] = append(pauses[key], i.Pause)
			if elections = max(elections, i.Elections); i.Limit == check.LimitOf(history.SlowNeeded).String() {
				syncs = max(syncs, i.Pause/i.SyncDelay)
			}
		}
	}
	slices.SortFunc(rows, func(a, b row) int {
		return cmp.Or(cmp.Compare(a.fault, b.fault), cmp.Compare(len(a.limit), len(b.limit)), cmp.Compare(a.limit, b.limit))
	})
	b.WriteString("\n| Fault               | Times | Median pause | Longest pause |             Limit |\n" +
		"|---------------------|------:|-------------:|--------------:|------------------:|\n")
	for _, key := range rows {
		p := pauses[key]
		slices.Sort(p)
		fmt.Fprintf(b, "| %-19s | %5d | %10.2f s | %11.2f s | %17s |\n", key.fault, len(p), p[(len(p)-1)/2], p[len(p)-1], key.limit)
	}
	b.WriteString("\n")
	if syncs > 0 {
		fmt.Fprintf(b, "- Longest pause while %s: %.1f syncs\n", history.SlowNeeded, syncs)
	}
	if slices.ContainsFunc(rows, func(key row) bool { return key.limit == check.LimitOf(history.AllSlow).String() }) {
		fmt.Fprintf(b, "- Most elections while %s: %d\n", history.AllSlow, elections)
	}
	fmt.Fprintf(b, "- Machine: %s. The table includes them, but they do not count against a limit; that excused %d periods\n", r.Stalls, r.Excused)
}
