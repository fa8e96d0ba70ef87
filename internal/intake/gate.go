package intake

import (
	"cmp"
	"log/slog"
	"sync"
	"time"
)

const (
	// Burst is how many new keys can wait without closing a gate, however long they take.
	Burst = 1024

	period  = 250 * time.Millisecond
	calm    = 2 * time.Second // Refused callers return in waves, and each wave would flood an open gate.
	minWait = 50 * time.Millisecond
)

// Gate refuses the new keys that exceed what the cluster can decide. It is safe for concurrent use.
//
// It closes when keys have waited longer than a period for two periods in a row, and their queue is long and has not become
// shorter. So the backlog of an election passes. Periods end only with a result, so an outage is no overload either.
//
// A closed gate lets only as many keys wait as the cluster decides in a short time. That keeps the cluster busy, which a full
// stop would not. It opens after some time without a refusal.
type Gate struct {
	// Floor is how many keys may wait behind a closed gate in any case.
	Floor int
	Log   *slog.Logger

	mu           sync.Mutex
	waiting      int
	limit        int
	closed       bool
	refusedAt    time.Time
	overflowedAt time.Time
	quickest     time.Duration // what the network and the disks take without a queue
	now, last    tally
}

// tally describes a period.
type tally struct {
	began         time.Time
	waiting       int // when it began
	decided, late int
}

func (t tally) isSlow() bool { return 2*t.late > t.decided }

// Refuses reports whether a new key must be refused now.
func (g *Gate) Refuses() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed && g.waiting >= g.limit {
		g.refusedAt = time.Now()
		return true
	}
	g.closed = g.closed && time.Since(g.refusedAt) < calm
	return false
}

// Overflowed says that another limit has refused a key. That keeps the queue from growing, so a shorter one closes the gate.
func (g *Gate) Overflowed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.overflowedAt = time.Now()
}

// Enter counts a new key as waiting. Pass the result to Leave.
func (g *Gate) Enter() time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting++
	return time.Now()
}

// Leave ends the wait of a key. decided means that its result has come from the log.
func (g *Gate) Leave(entered time.Time, decided bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting--
	if !decided {
		return
	}
	waited := time.Since(entered)
	g.quickest = min(waited, cmp.Or(g.quickest, period/2))
	g.now.decided++
	if waited > period {
		g.now.late++
	}
	target := minWait + 4*g.quickest
	if waited > target && g.waiting > 2*g.limit && time.Since(g.overflowedAt) < period {
		g.close()
	}

	length := time.Since(g.now.began)
	if length < period {
		return
	}
	g.limit = max(g.Floor, int(time.Duration(g.now.decided)*target/length))
	if g.last.isSlow() && g.now.isSlow() && g.waiting >= max(g.now.waiting, Burst) {
		g.close()
	}
	g.last, g.now = g.now, tally{began: time.Now(), waiting: g.waiting}
}

// close requires g.mu.
func (g *Gate) close() {
	if !g.closed {
		g.Log.Warn("the cluster is overloaded; refusing the excess of new keys", "waiting", g.waiting)
	}
	g.closed = true
}
