package intake

import (
	"sync"
	"time"
)

const (
	// minWaiting is how many new keys may always wait. They fit in one log entry, so refusing them would not make a slow
	// cluster any faster.
	minWaiting = 128
	// minTarget is the default of the time that a new key should wait at most.
	minTarget = 250 * time.Millisecond
)

// Gate refuses the new keys that exceed what the cluster can decide. It is safe for concurrent use.
//
// It has no limit until most keys have waited longer than the target for two periods in a row, and the queue has not become
// shorter. So a burst passes, and so does the backlog of an election. Periods end only with a result, so an outage is no overload.
//
// From then on, only as many keys may wait as the cluster has just decided within the target. That keeps the cluster busy,
// which a full stop would not. The limit ends after two periods without a refusal.
type Gate struct {
	target time.Duration // half of a period

	mu           sync.Mutex
	waiting      int
	limit        int
	limitedUntil time.Time
	crowdedAt    time.Time
	now, last    period
}

type period struct {
	began         time.Time
	waiting       int // when it began
	decided, late int
}

func (p period) isSlow() bool { return 2*p.late > p.decided }

// NewGate returns an open gate. A longer request timeout than the default raises its target, for nodes that are far apart.
func NewGate(requestTimeout time.Duration) *Gate {
	return &Gate{target: max(minTarget, requestTimeout/40)}
}

// Overloaded returns the problem for a key that a gate refuses.
func Overloaded() error {
	return Refusal(Overload, "more new keys arrive than the cluster can store")
}

// Pass calls write, unless too many keys are waiting. write reports whether the log has decided the key.
func (g *Gate) Pass(write func() (decided bool)) (passed bool) {
	began := time.Now()
	if !g.enter(began) {
		return false
	}
	decided := false
	defer func() { g.leave(began, decided) }()
	decided = write()
	return true
}

// IsCrowded reports whether the cluster is working through many keys at the moment.
func (g *Gate) IsCrowded() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.crowdedAt) < g.target
}

func (g *Gate) enter(now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiting >= g.limit && now.Before(g.limitedUntil) {
		g.limitedUntil = now.Add(4 * g.target)
		return false
	}
	g.waiting++
	return true
}

func (g *Gate) leave(began time.Time, decided bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting--
	if !decided {
		return
	}
	now := time.Now()
	g.now.decided++
	if now.Sub(began) > g.target {
		g.now.late++
	}
	if g.waiting >= minWaiting {
		g.crowdedAt = now
	}

	length := now.Sub(g.now.began)
	if length < 2*g.target {
		return
	}
	g.limit = max(minWaiting, int(time.Duration(g.now.decided)*g.target/length))
	if g.last.isSlow() && g.now.isSlow() && g.waiting >= max(g.now.waiting, g.limit) {
		g.limitedUntil = now.Add(4 * g.target)
	}
	g.last, g.now = g.now, period{began: now, waiting: g.waiting}
}
