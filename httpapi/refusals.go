package httpapi

import (
	"runtime"
	"sync"
	"time"
)

const (
	refusalsPerCore = 1500 // per second, which takes about a tenth of a core
	refusalBurst    = 250 * time.Millisecond
	maxRefusalDelay = 3 * time.Second // is shorter than a try of the clients
)

// refusalPace slows down a flood of individual reserves that an overloaded node refuses. Most of the cost of such a call is HTTP.
// Without a pause, callers would reuse their connections at once, and Raft's messages would wait behind all of them.
type refusalPace struct {
	mu   sync.Mutex
	next time.Time
}

// delay returns how long the next refusal must wait. It is negative unless there is a flood.
func (p *refusalPace) delay() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	delay := min(max(time.Until(p.next), -refusalBurst), maxRefusalDelay)
	p.next = time.Now().Add(delay + time.Second/time.Duration(refusalsPerCore*runtime.GOMAXPROCS(0)))
	return delay
}
