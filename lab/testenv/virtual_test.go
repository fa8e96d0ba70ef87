package testenv

import (
	"runtime"
	"sync"
	"testing"
	"time"
)

// A goroutine that receives from an expired timer runs that timer itself. On several threads, this crashes the race detector.
func TestExpiredTimersInVirtualTime(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	t.Run("parallel", func(t *testing.T) {
		for range 4 {
			t.Run("", func(t *testing.T) {
				t.Parallel()
				InVirtualTime(t, func(*testing.T) {
					var receivers sync.WaitGroup
					for range 8 {
						receivers.Go(func() {
							for range 5000 {
								<-time.After(0)
							}
						})
					}
					receivers.Wait()
				})
			})
		}
	})
	if got := runtime.GOMAXPROCS(0); got != 4 {
		t.Errorf("GOMAXPROCS is %d afterward, want 4", got)
	}
}
