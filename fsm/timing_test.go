package fsm

import (
	"testing"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/protect"
)

// TestTimingAgreesWithProtect compares the table's rules with those of package protect. They exist twice, because old logs
// must give the same table forever, and a gateway must also work with nodes that do not have the rules.
func TestTimingAgreesWithProtect(t *testing.T) {
	if got := duration(sendWithin); got != protect.SendWithin {
		t.Errorf("sendWithin is %v, and protect.SendWithin is %v", got, protect.SendWithin)
	}
	const renewed, now = 1_000_000, 9_000_000
	// The two round differently, so protect may wait a millisecond longer. It must never wait less.
	agree := func(rule string, r Row, table int64, other onced.Instant) {
		t.Helper()
		if d := int64(other) - table; d != 0 && d != 1 {
			t.Errorf("%s: the table says %d, and protect says %d, for %+v", rule, table, other, r)
		}
	}
	for _, lease := range []int64{300, 1_000, 30_000} {
		for _, timeout := range []int64{1, 999, 30_000, 3_600_000} {
			for _, after := range []int64{0, 150, 60_000} {
				window := protect.AttemptWindow{Timeout: duration(timeout), After: duration(after)}
				crashed := Row{
					Phase: PhaseUnknown, Attempt: 1, Lease: lease, LeaseUntil: renewed + lease, Timeout: timeout, ProbeAfter: after,
					Extra: &Extra{Lookup: &onced.Lookup{}},
				}
				reported := crashed
				reported.ReportedUnknownAt = renewed + 77
				for _, r := range []Row{crashed, reported} {
					agree("the end of the attempt", r, r.mayRunUntil(), protect.MayRunUntil(RecordOf(onced.ID{}, &r, now)))
				}
				if lease >= sendWithin { // A gap does not know the lease, so it assumes the longest delay.
					quiet := int64(renewed + attemptTime(timeout, after))
					agree("the quiet time of a gap", crashed, quiet, window.Ends(RecordOf(onced.ID{}, &crashed, now)))
				}
				advice := reported.ReportedUnknownAt + after + adviceTime
				agree("the end of the advice", reported, advice, window.RetryUntil(RecordOf(onced.ID{}, &reported, now)))
			}
		}
	}
}
