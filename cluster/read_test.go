package cluster

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// TestSharedCall starts callers that repeat their call at once. Each call must get the result of a run that has started
// after it, and many callers must share all their runs.
func TestSharedCall(t *testing.T) {
	for _, callers := range []int{1, 2, 2 * manyCallers, 5 * manyCallers} {
		testenv.InVirtualTime(t, func(t *testing.T) {
			const calls, duration = 100, 3 * time.Millisecond
			runs := 0
			s := &sharedCall[time.Time]{run: func() (time.Time, error) {
				started := time.Now()
				runs++
				time.Sleep(duration)
				return started, nil
			}}
			var group sync.WaitGroup
			for i := range callers {
				group.Go(func() {
					for range calls {
						time.Sleep(time.Duration(i) * time.Microsecond) // the callers do not return at exactly the same time
						called := time.Now()
						started, err := s.call(t.Context())
						if err != nil || started.Before(called) {
							t.Errorf("a call at %v got a run that started at %v, %v", called, started, err)
						}
					}
				})
			}
			group.Wait()
			if callers >= manyCallers && runs > calls+2 {
				t.Errorf("%d callers needed %d runs for %d calls each", callers, runs, calls)
			}
		})
	}
}

// TestSharedCallWithFewerCallers verifies that a call does not wait long for others that do not return.
func TestSharedCallWithFewerCallers(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		s := &sharedCall[int]{run: func() (int, error) { return 0, nil }}
		var group sync.WaitGroup
		for range 2 * manyCallers {
			group.Go(func() { s.call(t.Context()) })
		}
		group.Wait()
		for _, longest := range []time.Duration{maxCallerPause, 0} {
			start := time.Now()
			if _, err := s.call(t.Context()); err != nil || time.Since(start) > longest {
				t.Errorf("the call took %v, want at most %v; error: %v", time.Since(start), longest, err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		s.run = func() (int, error) { time.Sleep(time.Second); return 0, nil }
		if _, err := s.call(ctx); err == nil {
			t.Error("a canceled call has succeeded")
		}
		time.Sleep(2 * time.Second) // until the run has ended
	})
}
