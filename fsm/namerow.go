package fsm

import (
	"github.com/onced/onced"
	"github.com/onced/onced/internal/stored"
)

// nameRow says when a process last got the offer of an operation with a certain name. It tells a long queue from one that
// nobody serves. The row expires after unclaimedTime.
type nameRow struct {
	offeredAt int64 // 0 if there is no row
}

// nameID returns the ID of the row for an operation's name. id is the ID of the operation.
func nameID(id onced.ID, n *Named) onced.ID {
	name := onced.ID{Tenant: n.Caller, Scope: id.Scope, Key: onced.Key(n.Name)}
	return onced.ID{Tenant: allAccounts, Scope: "\x7fname", Key: onced.Key(stored.StepSeed(name, ""))}
}

// isServed reports whether processes take the operations of the name.
func (n nameRow) isServed(now int64) bool { return n.offeredAt != 0 && now < n.offeredAt+unclaimedTime }

func (n nameRow) encode() *Row {
	return &Row{Phase: PhaseFree, LeaseUntil: n.offeredAt, Retention: unclaimedTime, Extra: &Extra{}}
}

// decodeName is the inverse of encode. r can be nil.
func decodeName(r *Row) nameRow {
	if r == nil {
		return nameRow{}
	}
	return nameRow{offeredAt: r.LeaseUntil}
}
