package gateway

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
)

const (
	// patience is how long an observed request waits for each of its two calls to the cluster. A slower call continues in
	// the background.
	patience = 100 * time.Millisecond
	// orderPatience is how long an observed payment waits for the lookup of its order.
	orderPatience = time.Second
	// maxObservations limits the goroutines that record observed requests, and with them the memory while the cluster hangs.
	maxObservations = 4096
)

// observer contains what the observations of a gateway share. The zero value is ready to use.
type observer struct {
	slow atomic.Bool // the cluster has taken too long, and has not responded in time since

	mu      sync.Mutex
	running int
	byID    map[onced.ID][]*observation
}

// start counts a recording goroutine. It returns false if there are too many, or if a shutdown has begun.
func (s *observer) start(operations *runningOperations) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == maxObservations || !operations.start() {
		return false
	}
	s.running++
	return true
}

// done must be called once after each start that returned true.
func (s *observer) done(operations *runningOperations) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	operations.done()
}

// await waits until done is closed, for at most patience. While the cluster is slow or down, it does not wait at all.
func (s *observer) await(done <-chan struct{}) {
	if s.slow.Load() {
		return
	}
	timer := time.NewTimer(patience)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		s.slow.Store(true)
	}
}

// responded notes how long the cluster took to decide a reserve.
func (s *observer) responded(took time.Duration) { s.slow.Store(took >= patience) }

// join makes an observation known to others with the same key, until the caller calls leave.
func (s *observer) join(ob *observation) (leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = map[onced.ID][]*observation{}
	}
	id := ob.op.id
	s.byID[id] = append(s.byID[id], ob)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.byID[id] = slices.DeleteFunc(s.byID[id], func(other *observation) bool { return other == ob }); len(s.byID[id]) == 0 {
			delete(s.byID, id)
		}
	}
}

// duplicatesOf returns the other observations with the same key and fingerprint.
func (s *observer) duplicatesOf(ob *observation) []*observation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.byID[ob.op.id]), func(other *observation) bool {
		return other == ob || other.op.fingerprint != ob.op.fingerprint
	})
}
