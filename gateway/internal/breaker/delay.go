package breaker

import (
	"context"
	"slices"
	"time"
)

// Delayed attempts start a few at a time, so that a service that has not recovered stops the rest.
const (
	tick    = 25 * time.Millisecond
	perTick = 10
)

// queue contains the delayed attempts.
type queue struct {
	waiters   []*waiter // oldest first
	isTicking bool
	stoppedAt time.Time // when a waiter was last stopped, and did not just lack a slot
	nextRound time.Time // before which a service with a backlog gets none of them
}

type waiter struct {
	*Attempt
	enter func() bool
	turn  chan struct{} // is closed when the attempt starts

	// Comparing thousands of waiters in each tick would be slow, so the likeness is kept until the next trial.
	alike      float64
	alikeAt    time.Time
	isCompared bool
}

// roomFor returns how many waiters a service with a backlog may get now. Between two rounds, it gets none.
func (q *queue) roomFor(late backlog) int {
	if time.Now().Before(q.nextRound) {
		return 0
	}
	return late.room
}

// HasDelayed reports whether attempts were delayed recently. They start close together, and can fill a route that
// would otherwise have had room.
func (a *Attempt) HasDelayed() bool {
	if a == nil {
		return false
	}
	a.b.mu.Lock()
	defer a.b.mu.Unlock()
	return time.Since(a.b.queue.stoppedAt) < 3*a.b.timeout
}

// Await delays the attempt until it has started, or ctx has ended, and reports whether it has started. It starts when it is no
// longer stopped or becomes a trial, provided that enter returns true. Any goroutine can call enter, but not after Await returns.
func (a *Attempt) Await(ctx context.Context, enter func() bool) bool {
	b := a.b
	w := &waiter{Attempt: a, enter: enter, turn: make(chan struct{})}
	if ctx.Err() == nil {
		b.add(w)
		select {
		case <-w.turn:
			return true
		case <-ctx.Done():
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if a.number == 0 { // It cannot wait for the next round.
		late := b.backlog()
		b.admit([]*waiter{w}, late, late.room)
	}
	w.enter = nil
	return a.number != 0
}

func (b *Breaker) add(w *waiter) {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := &b.queue
	q.waiters = append(q.waiters, w)
	if !q.isTicking {
		q.isTicking = true
		time.AfterFunc(0, b.tick)
	}
}

// tick starts the waiters whose turn has come, and repeats as long as there are others.
func (b *Breaker) tick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	q := &b.queue
	q.waiters = slices.DeleteFunc(q.waiters, func(w *waiter) bool { return w.number != 0 || w.enter == nil })
	q.isTicking = len(q.waiters) > 0
	if !q.isTicking {
		return
	}
	time.AfterFunc(tick, b.tick)
	late := b.backlog()
	isFull := b.admit(q.waiters, late, q.roomFor(late)) <= 0
	if isFull && late.accounts != nil && time.Now().After(q.nextRound) {
		q.nextRound = time.Now().Add(b.roundTime())
	}
}

// admit starts the first few waiters that are not stopped, and the least suspect of those for which a trial is due. It returns
// the room that is left.
func (b *Breaker) admit(waiters []*waiter, late backlog, room int) int {
	var trial *waiter
	admitted := 0
	hasStopped := false
	for _, w := range waiters {
		if admitted == perTick {
			return room - admitted
		}
		if w.cause(late, room-admitted) == "" {
			if w.begin() {
				admitted++
			}
			continue
		}
		hasStopped = true
		if w.mayTry() && (trial == nil || w.alike < trial.alike) {
			trial = w
		}
	}
	if hasStopped && b.queue.isTicking {
		b.queue.stoppedAt = time.Now()
	}
	if trial != nil && trial.begin() {
		b.trialsOf(trial.account).take(trial.Attempt)
	}
	return room - admitted
}

// mayTry reports whether a trial is due for the waiter.
func (w *waiter) mayTry() bool {
	t := w.b.trialsOf(w.account)
	if !t.isDue(0) {
		return false
	}
	if !w.isCompared || w.alikeAt != t.at {
		w.alike = w.likeness()
		w.alikeAt = t.at
		w.isCompared = true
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
