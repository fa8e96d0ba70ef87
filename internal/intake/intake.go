// Package intake decides which work a cluster in trouble turns away (spec §3.8).
//
// Only work that has not begun is refused. That costs its caller a retry, whereas a refusal in the middle of an operation
// could leave its outcome unknown, or make it run again.
package intake

import (
	"time"

	"github.com/onced/onced"
)

// The values of onced.Problem.Refused.
const (
	Overload = "overload"
	Disk     = "disk"
	NoLeader = "no_leader" // It is the view of one node, so another one may accept the key.
)

// Refusal returns the problem for a new key that is turned away.
func Refusal(reason, detail string) error {
	return &onced.Problem{Code: onced.CodeUnavailable, Refused: reason, Detail: detail, RetryAfter: time.Second}
}

// Continues reports whether r is a step, an answer, or a resume, all of which belong to a request that was admitted.
func Continues(r onced.ReserveRequest) bool {
	return r.Step != nil ||
		r.Pays != nil && r.Pays.Answer.Token != 0 ||
		r.Operation != nil && r.Operation.Resume != 0
}
