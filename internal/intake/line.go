package intake

import (
	"context"
	"runtime"
	"sync"
	"time"
)

const (
	refusalsPerCore = 250             // per second, which takes about five percent of a core
	lineTurns       = 2 * Burst       // at the same time. Those who have waited get more of the cluster than those who pass the Gate.
	lineWait        = 2 * time.Second // leaves time for the write within one try of a client
)

type individualKey struct{}

// Individual marks the context of a reserve that has an API request to itself.
func Individual(ctx context.Context) context.Context {
	return context.WithValue(ctx, individualKey{}, true)
}

// Line takes a flood of individual reserves that a Gate refuses.
//
// Most of the cost of such a call is HTTP, and a refusal frees its connection for the next one. Refusing all of them would
// leave no time for Raft, so they are better served late.
type Line struct {
	turns chan struct{}

	mu         sync.Mutex
	spentUntil time.Time // The refusals so far have used up the time until then.
}

// NewLine returns an empty Line.
func NewLine() *Line { return &Line{turns: make(chan struct{}, lineTurns)} }

// Admits reports whether a refused key gets a turn after all, and waits for that. The caller must then call Leave.
func (l *Line) Admits(ctx context.Context) bool {
	if ctx.Value(individualKey{}) == nil || l.affordsRefusal() {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lineWait)
	defer cancel()
	select {
	case l.turns <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// Leave ends a turn.
func (l *Line) Leave() { <-l.turns }

func (l *Line) affordsRefusal() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	saved := min(time.Since(l.spentUntil), time.Second)
	cost := time.Second / time.Duration(refusalsPerCore*runtime.GOMAXPROCS(0))
	if saved < cost {
		return false
	}
	l.spentUntil = time.Now().Add(cost - saved)
	return true
}
