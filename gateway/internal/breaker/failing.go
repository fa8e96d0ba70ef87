package breaker

import (
	"maps"
	"slices"
	"time"
)

const (
	// maxFailures is how many attempts must fail in a row. The order is that of their starts, because quick errors overtake
	// slow successes.
	maxFailures = 10
	// maxStop is how long a stop lasts without another failure.
	maxStop = 10 * time.Minute
	// A stop that begins within relapseTime of the last one has rare trials from the start. Otherwise, a service that fails most
	// requests would be open again after a few quick trials.
	relapseTime = time.Minute
)

// stops contains the accounts for which the service fails, or everyone.
type stops map[string]*stop

type stop struct {
	after    uint64 // the number of the attempt after which one must succeed
	failedAt time.Time
	trials   trials
	endpoint endpoint   // that all failures share
	failures []*Attempt // the latest ones

	worksElsewhere bool // the account has had a success that does not end the stop
}

// extend notes another failure.
func (s *stop) extend(failure *Attempt) {
	s.failedAt = time.Now()
	s.endpoint = s.endpoint.with(failure.target)
	s.failures = latest(append(s.failures, failure))
}

func (s stops) has(account string) bool {
	return s[account] != nil && time.Since(s[account].failedAt) < maxStop
}

func (s stops) covers(account string, target Target) bool {
	return s.has(account) && s[account].endpoint.contains(target)
}

// explains reports whether a failure belongs to the stop of its account. Unless the account has had a success since, that includes
// failures at other endpoints.
func (s stops) explains(failure *Attempt) bool {
	account := failure.account
	return s.has(account) && (!s[account].worksElsewhere || s.covers(account, failure.target))
}

// endsWith reports whether a success disproves the stop of an account.
func (s stops) endsWith(account string, success *Attempt) bool {
	return s.covers(account, success.target) && success.number > s[account].after
}

// lift ends the stops that a success disproves. Accounts with many failures among the earlier attempts may have caused the stop of
// everyone, and would do so again. So each needs a success of its own, for which a trial is due.
func (s stops) lift(success *Attempt, earlier []*Attempt) {
	if s.endsWith(everyone, success) {
		shared := s[everyone].endpoint
		delete(s, everyone)
		failures := map[string]int{}
		for _, a := range earlier {
			if a.ended {
				failures[a.account]++
			}
			if failures[a.account] == ownTrouble {
				s[a.account] = &stop{failedAt: time.Now(), endpoint: shared}
			}
		}
	}
	if s.endsWith(success.account, success) {
		delete(s, success.account)
	} else if s.has(success.account) {
		s[success.account].worksElsewhere = true
	}
}

// noteFailure starts or extends a stop if open[i] belongs to enough failures in a row.
func (b *Breaker) noteFailure(i int) {
	first, end := i, i+1
	for first > 0 && b.open[first-1].ended {
		first--
	}
	for end < len(b.open) && b.open[end].ended {
		end++
	}
	if end-first < maxFailures {
		return
	}
	if b.stops == nil {
		b.stops = stops{}
	}
	maps.DeleteFunc(b.stops, func(account string, _ *stop) bool { return !b.stops.has(account) })
	schedule := trials{since: time.Now()}
	if time.Since(b.failedAt) < relapseTime {
		schedule = trials{at: time.Now()}
	}
	b.failedAt = time.Now()
	row := b.open[end-maxFailures : end]
	for _, account := range affected(row) {
		if !b.stops.has(account) {
			b.stops[account] = &stop{failedAt: b.failedAt}
			*b.trialsOf(account) = schedule
		}
		b.stops[account].after = row[0].number
		for _, failure := range row {
			b.stops[account].extend(failure)
		}
	}
	b.open = slices.Delete(b.open, first, end-maxFailures) // Otherwise, it would grow as long as the service fails.
	b.open = slices.DeleteFunc(b.open, func(a *Attempt) bool { return a.ended && b.stops.covers(a.account, a.target) })
}
