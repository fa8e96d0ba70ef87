package breaker

import "time"

// The pause after a trial is twice the age of the stop at that trial, within these limits. The pause doubles again for a request
// that resembles the failed ones, so that a broken endpoint or a failing account cannot take all trials.
const (
	minPause = 200 * time.Millisecond
	maxPause = 4500 * time.Millisecond
)

// trials spaces out the attempts that start despite a stop, to find out whether the service is back. The first one is due at once.
type trials struct {
	since      time.Time // when the stop began; zero for a backlog or a relapse, whose trials are rare from the start
	last       *Attempt
	at, before time.Time // of the last trial, and of the one before it
}

// trialsOf returns the trials for which an account competes.
func (b *Breaker) trialsOf(account string) *trials {
	if account != everyone && b.stops.has(account) {
		return &b.stops[account].trials
	}
	return &b.trials
}

// isDue reports whether a request with this likeness may be the next trial.
func (t *trials) isDue(likeness float64) bool {
	pause := min(max(t.at.Sub(t.since), minPause/2), maxPause/2) * 2
	return time.Since(t.at).Seconds() >= pause.Seconds()*(1+likeness)
}

func (t *trials) take(a *Attempt) {
	a.isTrial = true
	t.last = a
	t.before = t.at
	t.at = time.Now()
}

// undo forgets a trial that has blocked no key, so that the next one need not wait for it.
func (t *trials) undo(a *Attempt) {
	if t.last == a {
		t.at = t.before
	}
}

func latest(attempts []*Attempt) []*Attempt { return attempts[max(len(attempts)-maxFailures, 0):] }

// likeness returns how much a request resembles the latest attempts that have failed or hang, from 0 to about 1. Its account and
// its target count half each. Among equals, the one that arrived farthest from them is the least alike, because the bad rows of a
// job are often neighbors.
func (a *Attempt) likeness() float64 {
	suspects := latest(a.b.open)
	if a.b.stops.has(a.account) {
		suspects = a.b.stops[a.account].failures
	}
	var own, target, nearness float64
	for _, s := range suspects {
		if s.account == a.account {
			own++
		}
		target += a.target.overlap(s.target) / float64(len(suspects))
		nearness += 0.001 / float64(1+max(s.arrival-a.arrival, a.arrival-s.arrival))
	}
	return (min(own/ownTrouble, 1)+target)/2 + nearness
}
