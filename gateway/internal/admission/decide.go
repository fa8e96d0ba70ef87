package admission

import (
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
)

// shortPause is the pause before another reserve if there is no running operation to wait for.
const shortPause = 200 * time.Millisecond

// Result is the result of one round: a reservation, a replay, or a refusal, and what led to it.
type Result struct {
	onced.ReserveResult
	Err error

	NoSlot   bool           // the route is full, so there was no reserve
	Order    *lookup.Answer // nil unless the order was looked up
	Blockers Blockers

	// CanLookUp means that a later lookup may settle the key. After ProofIn, that includes one that does not find the operation.
	CanLookUp bool
	ProofIn   time.Duration
}

// Blockers is what the lookups have done to the unknown operations that block a request.
type Blockers int

// The values of Blockers.
const (
	NotLookedUp Blockers = iota
	Settled
	StillUnknown
)

// progress is how far a request has come.
type progress struct {
	left    time.Duration // of its wait
	waited  bool          // this is not its first round
	lookups int           // the rounds in a row that have looked up blockers
}

// action is what a request does after a round.
type action int

const (
	finish         action = iota // the result is final
	replayOnly                   // respond with what needs no slot
	reserveAgain                 // at once
	pause                        // and then reserve again, as after the next two
	awaitKey                     // until the running attempt of the same key has ended
	awaitBlocker                 // until the running attempt of another key has ended
	lookUpBlockers               // and then decide again
)

// decide returns the next action, and the length of a pause. It is a pure function.
func decide(r Result, p progress) (action, time.Duration) {
	code := onced.CodeOf(r.Err)
	switch {
	case r.NoSlot && p.waited && p.left > 0: // All who wait for one operation return at once.
		return pause, shortPause
	case r.NoSlot:
		return replayOnly, 0
	case r.Err == nil:
		return finish, 0
	case code == onced.CodeGuardUnknown && r.Blockers == NotLookedUp:
		return lookUpBlockers, 0
	case r.Blockers == Settled && p.lookups <= lookup.MaxBlockerLookups:
		return reserveAgain, 0
	}

	refusal := onced.AsProblem(r.Err)
	if p.left <= 0 || refusal.Advice() != onced.RetrySameKey {
		return finish, 0
	}
	advised := max(refusal.RetryAfter, lookup.MinPause) // for a round that costs the service a lookup
	switch code {
	case onced.CodeRequestInProgress:
		if refusal.Record == nil { // The key has no record while another request looks up its order.
			return pause, shortPause
		}
		return awaitKey, 0
	case onced.CodeGuardInProgress:
		if r.Order != nil { // The order is pending.
			return pause, advised
		}
		return awaitBlocker, 0
	case onced.CodeGuardUnknown:
		return pause, lookup.MinPause
	case onced.CodeOutcomeUnknown:
		if r.Order != nil {
			return pause, advised
		}
		if !r.CanLookUp || r.ProofIn > p.left {
			break
		}
		if r.ProofIn > 0 {
			return pause, min(advised, r.ProofIn)
		}
		return pause, advised
	}
	return finish, 0
}
