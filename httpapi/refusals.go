package httpapi

import (
	"context"
	"runtime"
	"sync"
	"time"
)

const (
	refusalsPerCore = 400 // per second, which takes less than a tenth of a core
	refusalBurst    = time.Second
)

// refusalPace slows down a flood of individual reserves that an overloaded node refuses. Most of the cost of such a call is HTTP.
// Without a pause, callers would reuse their connections at once, and Raft's messages would wait behind all of them.
type refusalPace struct {
	mu   sync.Mutex
	next time.Time
}

// wait returns at once unless there is a flood. Then it waits for the turn of this refusal, for limit, or for the end of ctx.
func (p *refusalPace) wait(ctx context.Context, limit time.Duration) {
	p.mu.Lock()
	delay := min(max(time.Until(p.next), -refusalBurst), limit)
	p.next = time.Now().Add(delay + time.Second/time.Duration(refusalsPerCore*runtime.GOMAXPROCS(0)))
	p.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
	}
}
