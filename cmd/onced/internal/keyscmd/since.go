package keyscmd

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/usertext"
)

// This file tells the keys of one incident from those of an earlier one. It goes by the first use of a key, because a retry,
// a lookup, or a late report can move the time at which its outcome became unknown.

// groupFlag is the value of --group.
type groupFlag = admin.GroupSelector

// sinceFlag is the value of --since, or 0.
type sinceFlag struct{ at onced.Instant }

// UnmarshalText reads a duration or a time. A time needs its zone, because a guess could add hours to the selection.
func (s *sinceFlag) UnmarshalText(text []byte) error {
	now := onced.InstantOf(time.Now())
	at, err := usertext.ParseExpiry(string(text))
	if age, notDuration := usertext.ParseDuration(string(text)); notDuration == nil {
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
		return r.CreatedAt < s.at || admin.MayBeOlder(r)
	})
	if n := all - len(records); n > 0 {
		fmt.Fprintf(w, "skipped %s from before %s, from an import, or from a gap\n",
			english.Plural(n, "key", ""), formatInstant(s.at, time.Now()))
	}
	return records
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
	var groups admin.UnknownGroups
	for _, r := range records {
		groups.Add(r)
	}
	t := cli.NewTable(w)
	fmt.Fprintln(t, "\nKEYS\tOLDEST\tNEWEST\tROUTE\tREASON")
	for _, g := range groups.List() {
		fmt.Fprintf(t, "%d\t%s\t%s\t%s\t%s\n", g.Count, date(g.First), date(g.Last), cli.Printable(g.Route), cli.Printable(g.Reason))
	}
	t.Flush()
}
