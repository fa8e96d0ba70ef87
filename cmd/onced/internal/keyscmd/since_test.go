package keyscmd

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

func TestValuesOfSince(t *testing.T) {
	var s sinceFlag
	for _, text := range []string{"2020-01-31 10:00 UTC", "2020-01-31T10:00:00.000Z", "2020-01-31T15:30:00+05:30"} {
		if err := s.UnmarshalText([]byte(text)); err != nil || s.at.Time() != time.Date(2020, 1, 31, 10, 0, 0, 0, time.UTC) {
			t.Errorf("%s: got %s, %v", text, s.at.Time(), err)
		}
	}
	for _, text := range []string{"", "0", "0s", "-1h", "10", "15:40", "2020-01-31", "2020-01-31 10:00", "2020-01-31 10:00 CST",
		"2999-01-31 10:00Z", "1970-01-01 00:00Z", "infinity", "-infinity"} {
		if s.UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestSinceGoesByTheFirstUse(t *testing.T) {
	var s sinceFlag
	if err := s.UnmarshalText([]byte("1h")); err != nil {
		t.Fatal(err)
	}
	now := onced.InstantOf(time.Now())
	for name, r := range map[string]onced.Record{
		"new":            {CreatedAt: now.Add(-59 * time.Minute)},
		"retried":        {CreatedAt: now.Add(-61 * time.Minute), ReportedUnknownAt: now},
		"imported":       {CreatedAt: now, Imported: true},
		"found in a gap": {CreatedAt: now, GapQuietAt: now},
		"lost step":      {CreatedAt: now, UnknownReason: stored.LostStep},
		"without a time": {},
	} {
		if selected := len(s.leaveOutEarlier(io.Discard, []onced.Record{r})) == 1; selected != (name == "new") {
			t.Errorf("%s: selected is %t", name, selected)
		}
	}
}

func TestSummaryKeepsItsLayout(t *testing.T) {
	old := onced.InstantOf(time.Date(2020, 1, 31, 10, 0, 0, 0, time.UTC))
	recent := old.Add(24 * time.Hour)
	var records []onced.Record
	for _, at := range []onced.Instant{recent, old, old.Add(time.Minute)} {
		records = append(records, onced.Record{CreatedAt: at, UnknownReason: "timeout"})
	}
	for i := range 100 {
		records = append(records, onced.Record{CreatedAt: recent, UnknownReason: fmt.Sprint("\x1b[2J\n", i)})
	}
	var b strings.Builder
	printSummary(&b, records)
	if text := b.String(); strings.Contains(text, "\x1b") || strings.Count(text, "\n") != 23 {
		t.Errorf("a reason has changed the layout: %q", text)
	}
}
