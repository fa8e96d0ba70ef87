package breaker

import (
	"context"
	"slices"
	"time"
)

// Delayed attempts start a few at a time, so that a service that has not recovered stops the rest. A tick starts one, and another
// for every finishedPerStart attempts that the service has finished within a timeout, up to perTick.
const (
	tick             = 25 * time.Millisecond
	perTick          = 10
	finishedPerStart = 12
)

// queue contains the delayed attempts.
type queue struct {
	waiters     []*waiter // oldest first. Only tick removes them, and it repeats as long as there are any.
	stoppedAt   time.Time // when a waiter was last stopped, and did not just lack a slot
	abandonedAt time.Time // see Abandon
	nextRound   time.Time // before which a service with a backlog gets none of them
}

type waiter struct {
	*Attempt
	enter func() bool
	turn  chan struct{} // is closed when the attempt starts

	// Comparing thousands of waiters in each tick would be slow, so the likeness is kept until the next trial.
	alike   float64 // 0 before the first comparison
	alikeAt time.Time
}

func (b *Breaker) isDelaying() bool { return len(b.queue.waiters) > 0 }

// pacedBacklog returns the backlog for attempts that can wait. Between two rounds, it has no room.
func (b *Breaker) pacedBacklog() backlog {
	late := b.backlog()
	if time.Now().Before(b.queue.nextRound) {
		late.room = 0
	}
	return late
}

// HasDelayed reports whether attempts were delayed recently. They start close together, and can fill a route that
// would otherwise have had room.
func (a *Attempt) HasDelayed() bool {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	return time.Since(a.b.queue.stoppedAt) < 3*a.b.timeout
}

// Await delays the attempt until it has started, or ctx has ended, and reports whether it has started. It starts when it is no
// longer stopped or becomes a trial, provided that enter returns true. Any goroutine can call enter, but not after Await returns.
func (a *Attempt) Await(ctx context.Context, enter func() bool) bool {
	b := a.b
	w := &waiter{Attempt: a, enter: enter, turn: make(chan struct{})}
	if ctx.Err() == nil && b.add(w) {
		select {
		case <-w.turn:
			return true
		case <-ctx.Done():
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.number == 0 { // It cannot wait for the next round.
		b.admit([]*waiter{w}, b.backlog())
	}
	w.enter = nil
	return a.number != 0
}

// Abandon notes that the caller of a delayed attempt has left before the response. In an overload, the delay adds to the time in
// the service's queue, so such callers get more responses without it. For maxStop, no attempt is then delayed while the service
// has a queue.
func (a *Attempt) Abandon() {
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	a.b.queue.abandonedAt = time.Now()
}

// add delays the waiter, unless that would probably make its caller leave. It reports whether the waiter is delayed.
func (b *Breaker) add(w *waiter) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := &b.queue
	if time.Since(q.abandonedAt) < maxStop && b.isRecent(b.pace.queuedAt) {
		return false
	}
	if !b.isDelaying() {
		time.AfterFunc(0, b.tick)
	}
	q.waiters = append(q.waiters, w)
	return true
}

// tick starts the waiters whose turn has come, and repeats as long as there are others.
func (b *Breaker) tick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := &b.queue
	q.waiters = slices.DeleteFunc(q.waiters, func(w *waiter) bool { return w.number != 0 || w.enter == nil })
	if !b.isDelaying() {
		return
	}
	time.AfterFunc(tick, b.tick)
	late := b.pacedBacklog()
	isFull := b.admit(q.waiters, late) <= 0
	if isFull && late.accounts != nil && time.Now().After(q.nextRound) {
		q.nextRound = time.Now().Add(b.roundTime())
	}
}

// admit starts the first few waiters that are not stopped, and the least suspect of those for which a trial is due. It returns
// the room that is left.
func (b *Breaker) admit(waiters []*waiter, late backlog) int {
	var trial *waiter
	limit := min(1+b.pace.finishedIn(b.timeout)/finishedPerStart, perTick)
	for _, w := range waiters {
		if limit == 0 {
			break
		}
		if w.cause(late) == "" {
			if w.begin() {
				limit--
				late.room--
			}
			continue
		}
		if b.isDelaying() {
			b.queue.stoppedAt = time.Now()
		}
		if w.mayTry() && (trial == nil || w.alike < trial.alike) {
			trial = w
		}
	}
	if trial != nil && trial.begin() {
		b.trialsOf(trial.account).take(trial.Attempt)
	}
	return late.room
}

// mayTry reports whether a trial is due for the waiter.
func (w *waiter) mayTry() bool {
	t := w.b.trialsOf(w.account)
	if !t.isDue(0) {
		return false
	}
	if w.alike == 0 || w.alikeAt != t.at {
		w.alike = w.likeness()
		w.alikeAt = t.at
	}
	return t.isDue(w.alike)
}

func (w *waiter) begin() bool {
	if !w.enter() {
		return false
	}
	w.start()
	close(w.turn)
	return true
}
