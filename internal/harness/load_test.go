package harness

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/testenv"
)

func TestClosedLoop(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		progress := 0
		o := LoadOptions{Callers: 4, Duration: 995 * time.Millisecond, Progress: func(done int) { progress = done }}
		r := RunLoad(t.Context(), o, func(context.Context, int, int) error { time.Sleep(10 * time.Millisecond); return nil })
		if n := r.Latency.Count(); n != 400 || progress != 400 || r.Elapsed != time.Second || r.Stall != 10*time.Millisecond || r.Failed() != 0 {
			t.Errorf("%d operations, %d reported, %+v", n, progress, r)
		}
	})
}

func TestCount(t *testing.T) {
	var seen [100]int
	r := RunLoad(t.Context(), LoadOptions{Callers: 1, Count: len(seen)}, func(_ context.Context, _, i int) error { seen[i]++; return nil })
	for i, n := range seen {
		if n != 1 {
			t.Errorf("operation %d ran %d times", i, n)
		}
	}
	if r.Latency.Count() != uint64(len(seen)) {
		t.Errorf("%d operations succeeded", r.Latency.Count())
	}
}

// TestOpenLoopSeesStalls verifies that operations that were due during a stall count the time that
// they waited.
func TestOpenLoopSeesStalls(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r := RunLoad(t.Context(), LoadOptions{Callers: 1, Duration: 1995 * time.Millisecond, Rate: 100}, func(_ context.Context, _, i int) error {
			if i == 50 {
				time.Sleep(time.Second)
			}
			return nil
		})
		if p75 := r.Latency.Quantile(0.75); r.Latency.Count() != 200 || p75 < 450*time.Millisecond || p75 > 550*time.Millisecond || r.Stall < time.Second {
			t.Errorf("%d operations, p75 %s, longest stall %s", r.Latency.Count(), p75, r.Stall)
		}
	})
}

func TestErrors(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		r := RunLoad(t.Context(), LoadOptions{Callers: 1, Duration: 10 * time.Second}, func(_ context.Context, _, i int) error {
			if i == 0 {
				return errors.New("connection refused")
			}
			return &onced.Problem{Code: onced.CodeRateLimited, RetryAfter: time.Second}
		})
		if r.Errors["unavailable"] != 1 || r.Errors["rate_limited"] != 10 || r.Failed() != 11 || r.Stall != 10*time.Second {
			t.Errorf("%+v", r)
		}
	})
}
