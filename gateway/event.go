package gateway

import (
	"context"
	"net/http"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/gateway/internal/lookup"
	"github.com/onced/onced/internal/tracehook"
)

// Outcome is the result of a request in an Event.
type Outcome string

// The outcomes.
const (
	Passed     Outcome = "passed"      // the request is not protected
	Executed   Outcome = "executed"    // the operation was executed and recorded
	Replayed   Outcome = "replayed"    // the client received the stored response
	InProgress Outcome = "in_progress" // the first request is still running
	Conflict   Outcome = "conflict"    // the key belongs to another request
	Released   Outcome = "released"    // the operation was not executed, and the key is unused
	Unknown    Outcome = "unknown"     // the operation may have happened
	Accepted   Outcome = "accepted"    // the client received 202; a second Event follows when the operation ends
	Late       Outcome = "late"        // the client received 504, but the gateway still listens; a second Event follows
	Guarded    Outcome = "guarded"     // a guard refused the key because of another one; nothing was started
	Refused    Outcome = "refused"     // any other error; nothing was started
)

// ProbeResult is the result of looking up an operation whose outcome was unknown, or that may have run before a gap.
type ProbeResult string

// The results of a lookup.
const (
	ProbeFound    = ProbeResult(lookup.Found)    // the operation happened
	ProbeNotFound = ProbeResult(lookup.NotFound) // it never happened, so the key can be used again
	ProbeTooEarly = ProbeResult(lookup.TooEarly) // it was not found, but may still be running
	ProbeFailed   = ProbeResult(lookup.Failed)   // the lookup did not settle the outcome
	// ProbeAmbiguous means that a lookup found an operation from before a gap, which may belong to another account.
	ProbeAmbiguous = ProbeResult(lookup.Ambiguous)
)

// Event describes the result of a request, or of a lookup in the background.
type Event struct {
	Request  *http.Request // must not be modified; nil for a lookup in the background
	Key      onced.Key     // "" if the gateway did not read a valid key; logs contain only its digest
	Route    string        // the route's match; "" if no route protects the request
	Outcome  Outcome       // "" for a lookup in the background
	Status   int           // of the response; 0 if the request is not protected
	Reason   string        // why the request was refused, or why the outcome of its attempt is unknown
	Duration time.Duration // until the response was known; 0 if the request is not protected
	Probe    ProbeResult   // "" if there was no lookup
	Differs  bool          // the request was replayed, although it differs from the first one outside only_fields
}

// errorOutcome returns the outcome of a request that receives an error.
func errorOutcome(code onced.Code) Outcome {
	switch code {
	case onced.CodeRequestInProgress:
		return InProgress
	case onced.CodeConflict:
		return Conflict
	case onced.CodeOutcomeUnknown:
		return Unknown
	case onced.CodeGuardInProgress, onced.CodeGuardUnknown, onced.CodeGuardDone:
		return Guarded
	}
	return Refused
}

// Meter receives the measurements that are not part of an Event. Its methods must not block, and must be safe
// for concurrent use.
type Meter interface {
	// InFlight changes the number of a route's requests at the upstream.
	InFlight(route string, change int)
	// Overloaded counts a request that was rejected because of a limit: max_concurrent, max_body_memory,
	// memory, slow_body, or breaker.
	Overloaded(route, reason string)
	// BodyBytes changes the number of bytes of bodies in memory.
	BodyBytes(change int64)
	// SuspectedRetry counts a request that is probably a retry with a new key.
	SuspectedRetry(tenant string)
	// Blob counts n large responses that were kept, not_kept, replayed, missing, damaged, unreadable, or swept.
	Blob(event string, n int)
}

// noMeter is a Meter that ignores everything.
type noMeter struct{}

func (noMeter) InFlight(string, int)      {}
func (noMeter) Overloaded(string, string) {}
func (noMeter) BodyBytes(int64)           {}
func (noMeter) SuspectedRetry(string)     {}
func (noMeter) Blob(string, int)          {}

// endTraces returns an observer that ends the trace of each request and then calls next.
func endTraces(next func(Event)) func(Event) {
	return func(e Event) {
		if e.Request != nil {
			if trace := tracehook.From(e.Request.Context()); trace != nil {
				trace.End(tracehook.Result{Route: e.Route, Outcome: string(e.Outcome), Status: e.Status})
			}
		}
		next(e)
	}
}

// background returns the context for work that continues after the request, but belongs to its trace.
func (o *operation) background() context.Context {
	return tracehook.With(o.g.background, tracehook.From(o.req.Context()))
}
