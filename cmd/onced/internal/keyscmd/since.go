package keyscmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/stored"
	"github.com/onced/onced/internal/timestamp"
	"github.com/onced/onced/internal/units"
)

// This file tells the keys of one incident from those of an earlier one. It goes by the first use of a key, because a retry,
// a lookup, or a late report can move the time at which its outcome became unknown.

// sinceFlag is the value of --since, or 0.
type sinceFlag struct{ at onced.Instant }

// UnmarshalText reads a duration or a time. A time needs its zone, because a guess could add hours to the selection.
func (s *sinceFlag) UnmarshalText(text []byte) error {
	now := onced.InstantOf(time.Now())
	at, err := timestamp.ParseExpiry(string(text))
	if age, notDuration := units.ParseDuration(string(text)); notDuration == nil {
		at, err = now.Add(-age), nil
	}
	switch {
	case err != nil || at <= 1: // 1 is -infinity
		return fmt.Errorf("%.60q is neither a duration such as 1h nor a time with its zone, such as '%s'",
			text, now.Time().Format("2006-01-02 15:04 UTC"))
	case at >= now:
		return fmt.Errorf("%.60q is not in the past", text)
	}
	s.at = at
	return nil
}

// leaveOutEarlier returns the records whose keys are known to be new enough, and prints the number of the others.
func (s *sinceFlag) leaveOutEarlier(w io.Writer, records []onced.Record) []onced.Record {
	if s.at == 0 {
		return records
	}
	all := len(records)
	records = slices.DeleteFunc(records, func(r onced.Record) bool {
		// After an import or a gap, an operation can be older than its record.
		return r.CreatedAt < s.at || r.Imported || r.GapQuietAt != 0 || r.UnknownReason == stored.LostStep
	})
	if n := all - len(records); n > 0 {
		fmt.Fprintf(w, "skipped %s from before %s, from an import, or from a gap\n",
			english.Plural(n, "key", ""), formatInstant(s.at, time.Now()))
	}
	return records
}

const (
	incidentPause  = 10 * time.Minute // without a key, after which the same reason gets a new line
	maxSummaryRows = 10               // apart from the one for the remaining keys
)

// summaryRow counts the keys with one reason and similar times.
type summaryRow struct {
	keys        int
	first, last onced.Instant
	reason      string
}

// summarize groups the records, oldest first.
func summarize(records []onced.Record) (rows []summaryRow) {
	byAge := func(a, b onced.Record) int { return cmp.Compare(a.CreatedAt, b.CreatedAt) }
	for _, r := range slices.SortedStableFunc(slices.Values(records), byAge) {
		i := slices.IndexFunc(rows, func(row summaryRow) bool {
			return row.reason == r.UnknownReason && r.CreatedAt.Sub(row.last) < incidentPause
		})
		switch {
		case i >= 0:
		case len(rows) > maxSummaryRows:
			i = maxSummaryRows
			rows[i].reason = "(all others)"
		default:
			i = len(rows)
			rows = append(rows, summaryRow{first: r.CreatedAt, reason: r.UnknownReason})
		}
		rows[i].keys++
		rows[i].last = r.CreatedAt
	}
	return rows
}

// printSummary prints when the selected keys were first used, and why their outcomes are unknown.
func printSummary(w io.Writer, records []onced.Record) {
	if len(records) == 0 {
		return
	}
	date := func(at onced.Instant) string {
		if at == 0 { // A filter has removed it from the file of --from.
			return "-"
		}
		return formatInstant(at, time.Now())
	}
	t := cli.NewTable(w)
	fmt.Fprintln(t, "\nKEYS\tOLDEST\tNEWEST\tREASON")
	for _, row := range summarize(records) {
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\n", row.keys, date(row.first), date(row.last), cli.Printable(row.reason))
	}
	t.Flush()
}
