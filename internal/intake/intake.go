package intake

import (
	"slices"
	"strings"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/redistable"
	"github.com/onced/onced/internal/stored"
)

// This file decides which work a cluster in trouble turns away (spec §3.8).
//
// Only work that has not begun is refused. That costs its caller a retry, whereas a refusal in the middle of an operation
// could leave its outcome unknown, or make it run again.

// Refusal returns the problem for a new key that is turned away.
func Refusal(reason, detail string) error {
	return &onced.Problem{Code: onced.CodeUnavailable, Refused: reason, Detail: detail, RetryAfter: time.Second}
}

// Overloaded returns the problem for a key that a Gate refuses.
func Overloaded() error {
	return Refusal(onced.RefusedOverload, "more new keys arrive than the cluster can store")
}

// IsOverload reports whether err refuses a key because of an overload.
func IsOverload(err error) bool {
	return err != nil && onced.AsProblem(err).Refused == onced.RefusedOverload
}

// Continues reports whether r is a step, an answer, or a resume, all of which belong to a request that was admitted.
func Continues(r onced.ReserveRequest) bool {
	return r.Step != nil ||
		r.Pays != nil && r.Pays.Answer.Token != 0 ||
		r.Operation != nil && r.Operation.Resume != 0
}

// Begins reports whether r begins new work if its key has no record. onced's own records belong to a running operation, except
// for the lock that a payment without a key takes first.
func Begins(r onced.ReserveRequest) bool {
	if r.Scope == stored.InternalScope {
		return strings.HasPrefix(string(r.Key), stored.KeylessNote+".")
	}
	return !Continues(r)
}

// Locks reports whether a write takes a key only if it is free, like a reserve. Any other write may come from an operation
// that is already running, even if its key is new: many applications store the result beside the lock.
func Locks(w redistable.ValueWrite) bool {
	return w.Action == redistable.SetValue && w.If&redistable.IfAbsent != 0
}

// RefusedLocks is the refusal of a batch of writes, none of which was applied.
type RefusedLocks struct {
	*onced.Problem
	Keys []string // the new keys that the batch would lock
}

func (r RefusedLocks) Unwrap() error { return r.Problem }

// Covers reports whether w is a reason for the refusal.
func (r RefusedLocks) Covers(w redistable.ValueWrite) bool {
	return Locks(w) && slices.Contains(r.Keys, w.Key)
}
