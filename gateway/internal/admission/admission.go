// Package admission leads a protected request to a reservation, a replay, or its final refusal.
//
// [Admission.Run] works in rounds. A round takes a slot of the route and reserves the key. After a refusal, the pure function
// decide says whether the request waits for another round, and for what. wait.go does the waiting.
//
// Nothing here can let an operation run twice, because only the cluster grants a reservation. A request holds no slot between
// two rounds.
package admission

import (
	"context"
	"time"

	"github.com/onced/onced"
)

// Admission contains the inputs for the admission of one request. All are required.
type Admission struct {
	Keeper, Internal onced.Keeper  // see gateway.Deps
	RequestTimeout   time.Duration // of a call to them

	Request *onced.ReserveRequest // is not modified
	Wait    time.Duration         // how long the request may wait in total
	Client  context.Context       // ends when the client disconnects
	Closing context.Context       // ends when a shutdown begins

	// Round takes a slot and reserves the key. It keeps the slot only with a reservation. left is the rest of Wait.
	Round func(left time.Duration) Result
	// ReplayOnly responds to a request for which the route has no slot.
	ReplayOnly func() (onced.ReserveResult, error)
	// Settle looks up unknown operations of other keys. It reports whether they have changed, and returns the refusal with the
	// advice that applies if they have not.
	Settle func(blockers []onced.Record, refusal error) (bool, error)
}

// Run returns a reservation, a replay, or an error.
func (a *Admission) Run() (onced.ReserveResult, error) {
	end := time.Now().Add(a.Wait)
	r := a.Round(a.Wait)
	var p progress
	for {
		p.left = time.Until(end)
		switch next, length := decide(r, p); next {
		case finish:
			return r.ReserveResult, r.Err
		case replayOnly:
			return a.ReplayOnly()
		case lookUpBlockers:
			r.Blockers, r.Err = a.lookUpBlockers(r.Err, p.lookups == 0)
			p.lookups++
			continue
		case pause, awaitKey, awaitBlocker:
			if !a.wait(next, length, p.left) {
				end = time.Now() // The next decision ends the admission.
				continue
			}
			p.lookups = 0
		}
		p.waited = true
		r = a.Round(max(time.Until(end), 0))
	}
}
