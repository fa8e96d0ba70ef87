package admission

import (
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
)

func TestDecide(t *testing.T) {
	const advised = 4 * time.Second
	refusal := func(code onced.Code, advice onced.Advice) error {
		return &onced.Problem{Code: code, Retry: advice, RetryAfter: advised, Record: &onced.Record{}}
	}
	var (
		running = refusal(onced.CodeRequestInProgress, "")
		guarded = refusal(onced.CodeGuardInProgress, "")
		unknown = refusal(onced.CodeOutcomeUnknown, onced.RetrySameKey)
		blocked = refusal(onced.CodeGuardUnknown, onced.RetrySameKey)
		order   = &lookup.Answer{Status: onced.OrderPending}
		waits   = progress{left: 30 * time.Second}
		hurries = progress{}
	)
	for _, c := range []struct {
		name     string
		result   Result
		progress progress
		want     action
		pause    time.Duration
	}{
		{"a reservation or a replay", Result{}, waits, finish, 0},
		{"a conflict", Result{Err: refusal(onced.CodeConflict, "")}, waits, finish, 0},
		{"no majority", Result{Err: refusal(onced.CodeUnavailable, "")}, waits, finish, 0},

		{"no slot", Result{NoSlot: true}, waits, replayOnly, 0},
		{"no slot after waiting", Result{NoSlot: true}, progress{left: time.Second, waited: true}, pause, shortPause},
		{"no slot at the end of the wait", Result{NoSlot: true}, progress{waited: true}, replayOnly, 0},

		{"a duplicate", Result{Err: running}, waits, awaitKey, 0},
		{"a duplicate without wait", Result{Err: running}, hurries, finish, 0},
		{"a duplicate during the lookup of its order", Result{Err: errOrderChanges}, waits, pause, shortPause},

		{"a running blocker", Result{Err: guarded}, waits, awaitBlocker, 0},
		{"a running blocker without wait", Result{Err: guarded}, hurries, finish, 0},
		{"a pending order", Result{Err: guarded, Order: order}, waits, pause, advised},
		{"an order that stays pending", Result{Err: refusal(onced.CodeGuardInProgress, onced.RetryStop), Order: order}, waits, finish, 0},
		{"a paid order", Result{Err: refusal(onced.CodeGuardDone, ""), Order: order}, waits, finish, 0},

		{"an unknown blocker", Result{Err: blocked}, hurries, lookUpBlockers, 0},
		{"a settled blocker", Result{Err: blocked, Blockers: Settled}, progress{lookups: 4}, reserveAgain, 0},
		{"too many blockers", Result{Err: blocked, Blockers: Settled}, progress{lookups: 5}, finish, 0},
		{"a blocker that stays unknown", Result{Err: blocked, Blockers: StillUnknown}, waits, pause, time.Second},
		{"a blocker for an operator", Result{Err: refusal(onced.CodeGuardUnknown, onced.RetryStop), Blockers: StillUnknown}, waits, finish, 0},

		{"an unknown payment", Result{Err: unknown, Order: order}, waits, pause, advised},
		{"a lookup that can soon prove it", Result{Err: unknown, CanLookUp: true, ProofIn: time.Second}, waits, pause, time.Second},
		{"a lookup that may find it before", Result{Err: unknown, CanLookUp: true, ProofIn: 20 * time.Second}, waits, pause, advised},
		{"a proof after the wait", Result{Err: unknown, CanLookUp: true, ProofIn: time.Minute}, waits, finish, 0},
		{"a failed lookup", Result{Err: unknown, CanLookUp: true, ProofIn: -time.Second}, waits, pause, advised},
		{"a lookup without wait", Result{Err: unknown, CanLookUp: true}, hurries, finish, 0},
		{"the breaker", Result{Err: refusal(onced.CodeUpstreamUnavailable, "")}, waits, finish, 0},
		{"an unknown key without a lookup", Result{Err: unknown}, waits, finish, 0},
	} {
		if got, pause := decide(c.result, c.progress); got != c.want || pause != c.pause {
			t.Errorf("%s: got action %d with %s, want %d with %s", c.name, got, pause, c.want, c.pause)
		}
	}
}
