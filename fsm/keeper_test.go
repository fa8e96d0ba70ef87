package fsm_test

import (
	"reflect"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// TestAdviceAfterUnknownOutcome verifies that a caller who follows the advice stops a minute after the end of the lease.
func TestAdviceAfterUnknownOutcome(t *testing.T) {
	const leaseUntil = int64(1_800_000_000_000)
	row := &fsm.Row{Phase: fsm.PhaseRunning, Attempt: 1, Token: 1, Lease: 1000, LeaseUntil: leaseUntil}
	calls := 0
	for now := leaseUntil; ; calls++ {
		p := fsm.ProblemOf(testID("k"), fsm.Result{Outcome: fsm.OutcomeUnknown, Row: row, Now: now})
		if p.Advice() == onced.RetryStop {
			if now != leaseUntil+time.Minute.Milliseconds() || p.RetryAfter != 0 {
				t.Errorf("stop after %d ms, retry after %s", now-leaseUntil, p.RetryAfter)
			}
			break
		}
		if p.Advice() != onced.RetrySameKey || p.RetryAfter < time.Second {
			t.Fatalf("after %d ms: %s in %s", now-leaseUntil, p.Advice(), p.RetryAfter)
		}
		now += p.RetryAfter.Milliseconds()
	}
	if calls > 12 {
		t.Errorf("the caller repeated the call %d times; expected growing pauses", calls)
	}
}

// TestRecordOf verifies that every field of a record is copied from its row.
func TestRecordOf(t *testing.T) {
	unknown := namedRow
	unknown.Phase, unknown.Retry = fsm.PhaseRunning, false
	now := fullRow.LeaseUntil
	record := fsm.RecordOf(testID("k"), &unknown, now)
	record.Unfinished = fsm.RecordOf(testID("k"), &fsm.Row{Phase: fsm.PhaseUnknown, Extra: guardedRow.Extra}, now).Unfinished // No erased row is.
	paid := fullRow
	paid.Extra = &fsm.Extra{Standing: fsm.Standing{OrderPaid: true}}
	record.Unconfirmed = fsm.RecordOf(testID("k"), &paid, now).Unconfirmed
	other := reflect.ValueOf(record)
	for field, value := range reflect.ValueOf(fsm.RecordOf(testID("k"), &fullRow, now)).Fields() {
		if value.IsZero() && other.FieldByIndex(field.Index).IsZero() && field.Name != "Response" && field.Name != "Repeats" { // Others set these.
			t.Errorf("neither a completed nor an unknown record has the field %s", field.Name)
		}
	}
}
