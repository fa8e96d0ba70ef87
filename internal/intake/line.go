package intake

import (
	"context"
	"time"
)

const (
	lineTurns = 2 * Burst       // at the same time. Those who have waited get more of the cluster than those who pass the Gate.
	lineWait  = 2 * time.Second // leaves time for the write within one try of a client
)

type individualKey struct{}

// Individual marks the context of a reserve that arrived in its own API request, not in a batch.
func Individual(ctx context.Context) context.Context {
	return context.WithValue(ctx, individualKey{}, true)
}

// Line lets individual reserves wait for a turn when a Gate is closed.
//
// Most of the cost of such a call is HTTP, and a refusal frees its connection for the next one. Refusing all of them would
// leave no time for Raft, so they are better served late.
type Line struct{ turns chan struct{} }

// NewLine returns an empty Line.
func NewLine() *Line { return &Line{turns: make(chan struct{}, lineTurns)} }

// Admits reports whether a refused key gets a turn after all, and waits for that. The caller must then call Leave.
func (l *Line) Admits(ctx context.Context) bool {
	if ctx.Value(individualKey{}) == nil {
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
