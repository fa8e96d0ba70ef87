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
)

// stops contains the accounts for which the service fails, or everyone.
type stops map[string]stop

type stop struct {
	after uint64 // the number of the attempt after which one must succeed
	until time.Time
}

func (s stops) has(account string) bool { return time.Now().Before(s[account].until) }

// lift ends the stops that a success disproves.
func (s stops) lift(success *Attempt) {
	for _, account := range []string{everyone, success.account} {
		if success.number > s[account].after {
			delete(s, account)
		}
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
	maps.DeleteFunc(b.stops, func(account string, _ stop) bool { return !b.stops.has(account) })
	row := b.open[end-maxFailures : end]
	for _, account := range affected(row) {
		if !b.stops.has(account) {
			b.trial, b.trialAt = b.open[i], time.Now()
		}
		b.stops[account] = stop{after: row[0].number, until: time.Now().Add(maxStop)}
	}
	b.open = slices.Delete(b.open, first, end-maxFailures) // Otherwise, it would grow as long as the service fails.
}
