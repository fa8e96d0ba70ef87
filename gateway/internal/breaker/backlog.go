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

	usualWait = 30 * time.Second // the wait that the manual recommends
)

// quickTime returns how long a quick attempt takes at most.
func (b *Breaker) quickTime() time.Duration { return b.timeout / 4 }

// roundTime returns how long a service that has reached its limit gets no delayed attempt. A queue keeps the service busy in that
// time. If the work itself is slow, the pause returns as a silence between two responses, which shows the difference.
func (b *Breaker) roundTime() time.Duration { return min(b.timeout, usualWait) / 3 }

// pace is how fast the service has been.
type pace struct {
	finished []time.Time // when the latest attempts ended
	heardAt  time.Time   // the latest of them, apart from trials, which would interrupt each silence
	quickRow int
	quickAt  time.Time
	// excess is by how much the work itself is too slow to be quick. A queue of quick work delivers one response after the
	// other, so only a response after a silence shows that.
	excess    time.Duration
	stalledAt time.Time // when a silence ended that can have been a stall
	// queuedAt is when an attempt last took longer than the work itself explains.
	queuedAt   time.Time
	timedOutAt time.Time
}

// note counts an attempt for which the service has worked. That includes a slow 4xx, such as a declined card.
func (p *pace) note(a *Attempt, result Result) {
	b := a.b
	now := time.Now()
	took := now.Sub(a.startedAt)
	isSlow := took > b.quickTime()
	if took >= b.timeout {
		p.timedOutAt = now
		p.queuedAt = now
	}
	if result == Failed || (result == Neutral && !isSlow) {
		return
	}
	p.quickRow++
	if isSlow {
		p.quickRow = 0
	}
	switch {
	case isSlow && b.isSilent() && !b.isRecent(p.timedOutAt): // Timeouts explain a silence too.
		p.excess = took - b.quickTime()
		if !b.isRecent(p.queuedAt) { // Otherwise, a round has caused the silence.
			p.stalledAt = now
		}
		p.queuedAt = time.Time{}
	case took > b.workTime():
		p.queuedAt = now
	case p.quickRow >= quickRow:
		p.quickAt = now
		p.excess = 0
	}
	if !a.isTrial {
		p.heardAt = now
	}
	p.finished = append(p.finished, now)
	if len(p.finished) > maxFinished {
		p.finished = p.finished[1:]
	}
}

// finishedIn returns how many attempts the service has finished in the last period.
func (p *pace) finishedIn(period time.Duration) int {
	earlier, _ := slices.BinarySearchFunc(p.finished, time.Now().Add(-period), time.Time.Compare)
	return len(p.finished) - earlier
}

// isSilent reports whether the service has not responded for almost a round.
func (b *Breaker) isSilent() bool { return time.Since(b.pace.heardAt) > b.roundTime()*3/4 }

func (b *Breaker) isRecent(t time.Time) bool { return time.Since(t) < b.timeout }

// workTime returns how long an attempt takes at most unless it waits in a queue.
func (b *Breaker) workTime() time.Duration { return min(b.timeout, b.quickTime()+b.pace.excess*3/2) }

// patience returns the age at which a running attempt is overdue.
func (b *Breaker) patience() time.Duration {
	// If a stall may just have ended, only the next responses show whether a queue is growing.
	isInDoubt := time.Since(b.pace.stalledAt) < b.roundTime()/2
	hasQueue := b.isRecent(b.pace.queuedAt) || isInDoubt
	if hasQueue && b.isDelaying() { // Otherwise, all waiters would start whenever the oldest attempts are young.
		return 0
	}
	if time.Since(b.pace.quickAt) >= quickFor { // On a slow route, a burst looks like a queue.
		return b.timeout
	}
	if b.isSilent() && b.wait > 0 && !slices.Contains(affected(b.open), everyone) {
		// A service that is silent for many accounts probably hangs. For one or two, it may work on a slow batch, and a delayed
		// request must be able to wait until that shows.
		return max(b.workTime(), b.timeout-max(b.wait, usualWait))
	}
	return b.workTime()
}

// backlog says who would probably wait in the service's queue until the timeout.
//
// Overdue attempts that no later one has overtaken show that there may be a queue. The service then gets only as many attempts as
// it has just finished in a little less than a timeout. Unlike a full stop, this keeps the service busy, and has no end at which
// all retries get through at once.
type backlog struct {
	accounts []string // nil without a backlog
	room     int      // for further attempts of these accounts
}

func (l backlog) affects(account string) bool {
	return slices.Contains(l.accounts, everyone) || slices.Contains(l.accounts, account)
}

func (b *Breaker) backlog() backlog {
	if len(b.open) < minBacklog {
		return backlog{}
	}
	due := time.Now().Add(-b.patience())
	if b.open[0].startedAt.After(due) {
		return backlog{}
	}
	running := slices.DeleteFunc(slices.Clone(b.open), func(a *Attempt) bool { return a.ended })
	if len(running) < minBacklog {
		return backlog{}
	}
	period := b.timeout * 85 / 100
	if b.isDelaying() { // Waiters take all room at once, so an error of the estimate would hit many.
		period = b.timeout * 80 / 100
	}
	room := b.pace.finishedIn(period) + 1 - len(running)
	overdue := slices.DeleteFunc(running, func(a *Attempt) bool { return a.startedAt.After(due) })
	return backlog{accounts: affected(overdue), room: room}
}
