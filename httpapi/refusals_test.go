package httpapi

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

func TestOnlyAFloodOfRefusalsIsDelayed(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var pace refusalPace
		rate := refusalsPerCore * runtime.GOMAXPROCS(0)
		for _, step := range []struct {
			pause    time.Duration
			refusals int
			patience time.Duration // of the callers
			want     time.Duration // for the last one
		}{
			{0, rate / 2, time.Minute, 0},
			{time.Second, 2 * rate, time.Minute, time.Second},
			{0, 3 * rate, time.Minute, 2 * time.Second},
			{0, rate, time.Second / 2, time.Second / 2},
			{2 * time.Second, rate / 2, time.Minute, 0},
		} {
			time.Sleep(step.pause)
			ctx, cancel := context.WithTimeout(t.Context(), step.patience)
			start := time.Now()
			var calls sync.WaitGroup
			for range step.refusals {
				calls.Go(func() { pace.wait(ctx, 2*time.Second) })
			}
			calls.Wait()
			cancel()
			if got := time.Since(start).Round(10 * time.Millisecond); got != step.want {
				t.Errorf("%+v: got %v", step, got)
			}
		}
	})
}
