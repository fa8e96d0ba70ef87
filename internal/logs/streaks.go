package logs

import (
	"time"

	"github.com/onced/onced/internal/admin"
)

// This file turns an event that keeps happening into a finding, and ends the finding when the events stop (spec §3.23).
//
// Only silence ends it. A success would prove nothing, because it can come from another process of the same subject.

const (
	// streakStep is the time in which events count once, so that the retries of one request do not look like a lasting problem.
	streakStep = 30 * time.Second
	// lastingSteps is the count at which a streak is a finding.
	lastingSteps = 3
	// missedSteps is how many of its usual intervals a finding outlasts its last event.
	missedSteps = 3
	maxSilence  = 2 * time.Hour // after which every streak ends
	maxStreaks  = 100
)

// streak describes the recent events of one subject.
type streak struct {
	admin.Finding
	steps       int
	first, last time.Time // when the first and the last step began
	end         *time.Timer
}

func (s *streak) isLasting() bool { return s.steps >= lastingSteps }

// silence returns the time without an event after which the streak ends.
func (s *streak) silence() time.Duration {
	if !s.isLasting() {
		return maxSilence
	}
	interval := s.last.Sub(s.first) / time.Duration(s.steps-1)
	return min(missedSteps*interval, maxSilence)
}

// Repeat records an event that is a problem only if it keeps happening. Each subject has its own finding, which is that of
// its latest event.
func (b *Findings) Repeat(subject string, f admin.Finding) {
	if b.extend(subject, f) {
		b.log.Warn(f.Text, "finding", string(f.Kind))
	}
}

// extend adds an event to the streak of a subject, and reports whether that has made it a finding.
func (b *Findings) extend(subject string, f admin.Finding) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	s := b.streaks[subject]
	if s == nil {
		if len(b.streaks) >= maxStreaks {
			return false
		}
		s = &streak{first: now}
		s.end = time.AfterFunc(maxSilence, func() { b.forget(subject) })
		b.streaks[subject] = s
	} else if !s.end.Stop() {
		return false // forget is about to run.
	}
	s.Finding = f
	isStep := now.Sub(s.last) >= streakStep
	if isStep {
		s.steps++
		s.last = now
	}
	s.end.Reset(s.silence())
	return isStep && s.steps == lastingSteps
}

func (b *Findings) forget(subject string) {
	b.mu.Lock()
	s := b.streaks[subject]
	delete(b.streaks, subject)
	b.mu.Unlock()
	if s.isLasting() {
		b.logEnd(s.Kind)
	}
}
