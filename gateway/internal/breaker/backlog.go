package breaker

import (
	"slices"
	"time"
)

const (
	minBacklog  = 10      // running attempts, below which a service is never behind
	maxFinished = 1 << 14 // attempts that a pace remembers

	// A route counts as quick for an hour after ten quick successes in a row.
	quickRow = 10
	quickFor = time.Hour
)

// quickTime returns how long a quick attempt takes at most.
func (a *Attempt) quickTime() time.Duration { return a.timeout / 4 }

// pace is how fast the service has been.
type pace struct {
	finished []time.Time // when the latest attempts ended
	quickRow int
	quickAt  time.Time
	// jump is by how much the first slow attempt after the quick ones was too slow. A queue grows little by little, so a jump
	// shows that the work itself takes longer.
	jump time.Duration
}

// note counts an attempt for which the service has worked. That includes a slow 4xx, such as a declined card.
func (p *pace) note(a *Attempt, result Result) {
	now := time.Now()
	isSlow := a.number != 0 && now.Sub(a.startedAt) > a.quickTime()
	if result == Failed || (result == Neutral && !isSlow) {
		return
	}
	p.finished = append(p.finished, now)
	if len(p.finished) > maxFinished {
		p.finished = p.finished[1:]
	}
	switch {
	case !isSlow:
		p.quickRow++
	case p.quickRow >= quickRow:
		p.quickRow, p.jump = 0, now.Sub(a.startedAt)-a.quickTime()
	default:
		p.quickRow = 0
	}
	if p.quickRow >= quickRow {
		p.quickAt, p.jump = now, 0
	}
}

// hasFinished reports whether the service has finished n attempts in the last period.
func (p *pace) hasFinished(n int, period time.Duration) bool {
	return n <= len(p.finished) && time.Since(p.finished[len(p.finished)-n]) < period
}

// isBehind reports whether next would probably wait in the service's queue until its timeout.
//
// Overdue attempts that no later one has overtaken show that there may be a queue. The service then gets only as many attempts as
// it has just finished in a little less than a timeout. Unlike a full stop, this keeps the service busy, and has no end at which
// all retries get through at once.
func (b *Breaker) isBehind(next *Attempt) bool {
	patience := next.timeout // On a slow route, a burst looks like a queue.
	if time.Since(b.pace.quickAt) < quickFor {
		patience = min(patience, next.quickTime()+b.pace.jump*3/2)
	}
	due := time.Now().Add(-patience)
	if len(b.open) < minBacklog || b.open[0].startedAt.After(due) {
		return false
	}
	running := slices.DeleteFunc(slices.Clone(b.open), func(a *Attempt) bool { return a.ended })
	if len(running) < minBacklog || b.pace.hasFinished(len(running), next.timeout*85/100) {
		return false
	}
	overdue := slices.DeleteFunc(running, func(a *Attempt) bool { return a.startedAt.After(due) })
	accounts := affected(overdue)
	return slices.Contains(accounts, everyone) || slices.Contains(accounts, next.account)
}
