package httpapi

import (
	"net/http"
	"slices"
	"sync"
	"time"
)

// workerIdleTime is how long a goroutine waits for its next function, at least. It ends before twice that time.
const workerIdleTime = 100 * time.Millisecond

// workers runs functions on goroutines that it reuses. A new goroutine starts with a small stack, and growing it for
// an operation of a batch costs more than decoding and encoding that operation. The zero value is ready for use.
type workers struct {
	mu       sync.Mutex
	idle     []chan func() // the most recently used one is last
	unneeded int           // how many at the start of idle have not been used since the last sweep
	sweeping bool          // a sweep is scheduled
}

type workersKey struct{}

// workersOf returns the workers of the server of a request. It returns nil if NewServer has not created the server, so
// that a handler on its own leaves no goroutines behind.
func workersOf(r *http.Request) *workers {
	w, _ := r.Context().Value(workersKey{}).(*workers)
	return w
}

// start runs f concurrently, on a new goroutine if w is nil. It never waits for another function.
func (w *workers) start(f func()) {
	if w == nil {
		go f()
		return
	}
	w.mu.Lock()
	last := len(w.idle) - 1
	if last < 0 {
		w.mu.Unlock()
		go w.work(f)
		return
	}
	next := w.idle[last]
	w.idle, w.unneeded = w.idle[:last], min(w.unneeded, last)
	w.mu.Unlock()
	next <- f
}

func (w *workers) work(f func()) {
	next := make(chan func(), 1)
	for ; f != nil; f = <-next {
		f()
		w.mu.Lock()
		w.idle = append(w.idle, next)
		w.scheduleSweep()
		w.mu.Unlock()
	}
}

// scheduleSweep requires w.mu.
func (w *workers) scheduleSweep() {
	if !w.sweeping && len(w.idle) > 0 {
		w.sweeping, w.unneeded = true, len(w.idle)
		time.AfterFunc(workerIdleTime, w.sweep)
	}
}

// sweep ends the goroutines that have been idle since it was scheduled.
func (w *workers) sweep() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, next := range w.idle[:w.unneeded] {
		close(next)
	}
	w.idle, w.unneeded, w.sweeping = slices.Delete(w.idle, 0, w.unneeded), 0, false
	w.scheduleSweep()
}
