package protect

import (
	"cmp"
	"time"

	"github.com/onced/onced"
)

// SendWithin is the maximum age of the last grant or renewal when an operation starts. It limits how
// late a holder that crashed can have sent its request.
const SendWithin = time.Second

// GrantedLate reports whether the lease of a reservation may have expired before its holder received it. sent is when the
// holder first tried to reserve the key. The time of the first grant is unknown, but it was after that.
func GrantedLate(granted onced.ReserveResult, sent time.Time, lease time.Duration) bool {
	return granted.Repeated && time.Since(sent) > lease/2
}

// LookupTime returns the time limit of a lookup for an operation with this timeout. It equals that of the cluster's questions.
func LookupTime(timeout time.Duration) time.Duration {
	return min(max(timeout, time.Second), 10*time.Second)
}

// AttemptWindow describes how long an attempt with an unknown outcome may still be running.
type AttemptWindow struct {
	Timeout time.Duration // after which the holder gives up on the attempt
	After   time.Duration // for which the service may continue after that
	Advice  time.Duration // for which clients retry after both; 0 means maxAdvice
}

// Ends returns the cluster time from which a lookup can prove that the unknown attempt of rec never
// happened. Before that, "not found" may only mean "not yet".
//
// If the holder reported the unknown outcome, it had already given up on the attempt. Otherwise, it
// may have crashed: it sent its request at most SendWithin after the last grant or renewal of the
// lease, and waited for at most Timeout.
func (w AttemptWindow) Ends(rec onced.Record) onced.Instant {
	if rec.ReportedUnknownAt != 0 {
		return rec.ReportedUnknownAt.Add(withClockError(w.After))
	}
	return rec.LeaseExpiresAt.Add(-rec.Lease + withClockError(min(rec.Lease, SendWithin)+w.Timeout+w.After))
}

// MayRunUntil returns the cluster time until which the operation of an unknown record may still be running. It returns 0
// if the outcome is not unknown, or if the holder did not say how long the operation can take.
func MayRunUntil(rec onced.Record) onced.Instant {
	if rec.State != onced.StateUnknown || rec.Timeout+rec.ProbeAfter == 0 {
		return 0
	}
	window := AttemptWindow{Timeout: rec.Timeout, After: rec.ProbeAfter}
	isHandler := rec.Lookup != nil || rec.Subject.HasOrder() && rec.Service == ""
	if isHandler && rec.ReportedUnknownAt != 0 { // A handler can continue after its outcome was reported (spec §3.13).
		window.After += rec.Timeout
	}
	return max(window.Ends(rec), rec.GapQuietAt)
}

// maxAdvice is how long clients keep retrying after the attempt must have ended. In this time, lookups that failed at
// first can still succeed. It leaves time for two slow lookups, so that a client that follows the advice waits for at
// most Timeout, After, and one minute in total.
const maxAdvice = 35 * time.Second

// RetryUntil returns the cluster time until which clients should repeat a request whose outcome is unknown. Lookups
// continue after that.
func (w AttemptWindow) RetryUntil(rec onced.Record) onced.Instant {
	gaveUp := rec.ReportedUnknownAt
	switch {
	case gaveUp != 0:
	case rec.Attempt == 1:
		gaveUp = rec.CreatedAt.Add(w.Timeout)
	default: // when the attempt started is not known, but the last renewal was at most Timeout later
		gaveUp = rec.LeaseExpiresAt.Add(-rec.Lease)
	}
	return gaveUp.Add(w.After + cmp.Or(w.Advice, maxAdvice))
}

// withClockError returns how far the cluster's clock must advance before d has certainly passed. The
// clock can run 1 % too fast, and a new leader can be slightly ahead of the previous one.
func withClockError(d time.Duration) time.Duration { return d + d/100 + 100*time.Millisecond }
