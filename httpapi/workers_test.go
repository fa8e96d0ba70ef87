package httpapi

import (
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/lab/testenv"
)

// together runs n functions that wait for each other.
func together(w *workers, n int) {
	var started sync.WaitGroup
	started.Add(n)
	for range n {
		w.start(func() {
			started.Done()
			started.Wait()
		})
	}
	started.Wait()
	synctest.Wait()
}

// TestWorkers also verifies that all goroutines end, because synctest fails otherwise.
func TestWorkers(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var w workers
		wantIdle := func(when string, want int) {
			t.Helper()
			w.mu.Lock()
			defer w.mu.Unlock()
			if len(w.idle) != want {
				t.Errorf("%s: got %d idle goroutines, want %d", when, len(w.idle), want)
			}
		}
		together(&w, 50)
		together(&w, 100)
		together(&w, 70)
		wantIdle("after a burst", 100)
		for range 10 {
			time.Sleep(workerIdleTime / 3)
			together(&w, 5)
		}
		wantIdle("under a light load", 5)
		time.Sleep(2 * workerIdleTime)
		synctest.Wait()
		wantIdle("without load", 0)
		together(&w, 5)
		time.Sleep(2 * workerIdleTime)
	})
}

func TestServerHasWorkers(t *testing.T) {
	r := httptest.NewRequestWithContext(NewServer(ServerConfig{}).BaseContext(nil), "POST", "/v1/batch", nil)
	if workersOf(r) == nil {
		t.Error("the requests of a server have no workers")
	}
}
