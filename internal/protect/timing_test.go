package protect

import (
	"testing"
	"time"

	"github.com/onced/onced"
)

// TestAttemptWindowEnds covers an attempt whose holder reported the unknown outcome, and one whose holder crashed.
func TestAttemptWindowEnds(t *testing.T) {
	w := AttemptWindow{Timeout: 40 * time.Second, After: 50 * time.Second}
	const granted = onced.Instant(1_000_000)
	rec := onced.Record{Lease: 30 * time.Second, LeaseExpiresAt: granted.Add(30 * time.Second)}
	if got, least := w.Ends(rec).Sub(granted), SendWithin+w.Timeout+w.After; !aheadOf(got, least) {
		t.Errorf("without a report, the attempt ends %v after the last renewal: expected %v and the error of the clock", got, least)
	}
	rec.Lease = 0 // from a node that does not return it
	if got, least := w.Ends(rec).Sub(rec.LeaseExpiresAt), w.Timeout+w.After; !aheadOf(got, least) {
		t.Errorf("without a report and without a known lease, the attempt ends %v after the lease: expected %v and the error of the clock", got, least)
	}
	rec.ReportedUnknownAt = granted.Add(time.Minute)
	if got := w.Ends(rec).Sub(rec.ReportedUnknownAt); !aheadOf(got, w.After) {
		t.Errorf("the attempt ends %v after the report: expected %v and the error of the clock", got, w.After)
	}
}

// aheadOf reports whether a clock that is ahead by 1 % and 100 ms does not reach got before least has
// passed.
func aheadOf(got, least time.Duration) bool {
	return got >= least+least/100+100*time.Millisecond && got <= least+least/50+200*time.Millisecond
}

// TestMayRunUntilGapIsQuiet verifies that MayRunUntil also covers attempts from before a gap.
func TestMayRunUntilGapIsQuiet(t *testing.T) {
	rec := onced.Record{State: onced.StateUnknown, Timeout: time.Minute, ReportedUnknownAt: 1000, GapQuietAt: 60_000}
	if got := MayRunUntil(rec); got != rec.GapQuietAt {
		t.Errorf("the operation may run until %d, want %d", got, rec.GapQuietAt)
	}
}
