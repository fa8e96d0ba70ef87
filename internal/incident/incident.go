// Package incident describes a record that stays unknown, so that the status, the commands, and notifications agree.
package incident

import (
	"slices"

	"github.com/onced/onced"
)

// Since returns when the incident of a record began. Retries and resumes that fail again do not postpone it.
func Since(r onced.Record) onced.Instant {
	first := slices.IndexFunc(r.Attempts, func(a onced.Attempt) bool { return a.Outcome == onced.AttemptUnknown })
	switch {
	case r.Operation != nil && r.Attempt > 1 && (first < 0 || first == len(r.Attempts)-1): // Attempts without a step are not kept.
		return r.CreatedAt
	case (r.Unfinished || r.Operation != nil) && first >= 0:
		return r.Attempts[first].UnknownAt
	}
	return r.UnknownSince()
}

// Advice says how an interrupted named operation goes on, and what to do. It has nothing that an erasure must remove.
func Advice(stopped onced.StopReason) string {
	if stopped == "" {
		return "the operation is being resumed; if it keeps failing, the log of its service says why"
	}
	return "the operation waits for a person, because " + stopped.Explanation() + ": " + stopped.Remedy()
}
