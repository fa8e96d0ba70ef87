// Package watch notifies callers that wait for a record, or for a [Value], to change.
//
// A caller that waits for a record first calls [Watchers.Watch] and then reads the record. If the
// record is not what the caller needs, it waits on the channel and reads again. Whoever changes a
// record calls [Watchers.Wake] after the change is visible. With this order, no change is missed: a
// watcher either reads the change or is notified of it.
//
// A notification can be spurious, and each watch delivers at most one. Wake costs a single atomic
// load while there are no watchers.
package watch

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/onced/onced"
)

// ErrTooMany is returned when the limit on watchers is reached.
var ErrTooMany = errors.New("too many requests are waiting for records on this node")

// Watchers is a set of watched records. Create it with New. It is safe for concurrent use.
type Watchers struct {
	max   int64
	count atomic.Int64 // number of watchers; incremented before Watch returns

	mu   sync.Mutex
	byID map[onced.ID]*queue
}

// queue is the watchers of one record, which share a channel. Watchers.mu guards it.
type queue struct {
	ch    chan struct{}
	size  int64
	woken bool // whether ch is closed and the queue is no longer in the map
}

// New returns a Watchers that accepts at most max watchers at a time.
func New(max int) *Watchers {
	return &Watchers{max: int64(max), byID: make(map[onced.ID]*queue)}
}

// Watch returns a channel that is closed when the record changes. Call it before reading the
// record. The caller must call stop to end the watch; calling it again has no effect. The only
// error is ErrTooMany.
func (w *Watchers) Watch(id onced.ID) (woken <-chan struct{}, stop func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.count.Load() >= w.max {
		return nil, nil, ErrTooMany
	}
	w.count.Add(1)
	q := w.byID[id]
	if q == nil {
		q = &queue{ch: make(chan struct{})}
		w.byID[id] = q
	}
	q.size++
	var once sync.Once
	return q.ch, func() { once.Do(func() { w.leave(id, q) }) }, nil
}

func (w *Watchers) leave(id onced.ID, q *queue) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if q.woken {
		return
	}
	w.count.Add(-1)
	if q.size--; q.size == 0 {
		delete(w.byID, id)
	}
}

// Wake notifies the watchers of ids. Call it after the changes to these records are visible.
func (w *Watchers) Wake(ids []onced.ID) {
	if w.count.Load() == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range ids {
		if q := w.byID[id]; q != nil {
			w.wake(id, q)
		}
	}
}

// WakeAll notifies all watchers. Call it after the whole table was replaced.
func (w *Watchers) WakeAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, q := range w.byID {
		w.wake(id, q)
	}
}

// wake notifies the watchers in q and removes it from the map. w.mu is held.
func (w *Watchers) wake(id onced.ID, q *queue) {
	q.woken = true
	close(q.ch)
	w.count.Add(-q.size)
	delete(w.byID, id)
}

// Len returns the number of watchers.
func (w *Watchers) Len() int { return int(w.count.Load()) }
