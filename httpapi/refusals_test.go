package httpapi

import (
	"runtime"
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
			want     time.Duration // for the last one
		}{
			{0, rate / 5, 0},
			{time.Second, rate, 750 * time.Millisecond},
			{0, 10 * rate, 3 * time.Second},
			{4 * time.Second, rate / 5, 0},
		} {
			time.Sleep(step.pause)
			var got time.Duration
			for range step.refusals {
				got = max(pace.delay(), 0).Round(10 * time.Millisecond)
			}
			if got != step.want {
				t.Errorf("%+v: got %v", step, got)
			}
		}
	})
}
