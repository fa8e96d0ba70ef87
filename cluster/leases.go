package cluster

import (
	"sync"
	"time"

	"github.com/onced/onced/fsm"
)

// leaseSlot is the length of the intervals in which leases are counted, in milliseconds of cluster
// time.
const leaseSlot = 50

// leaseTolerance is the time within which the leader usually writes the end of a lease to the log.
const leaseTolerance = 2 * leaseSlot * time.Millisecond

// leases counts the reservations by the interval in which their lease ends. It tells an idle leader
// when to write a time stamp. It is safe for concurrent use.
//
// It begins empty after a start or a snapshot, because finding the table's leases would mean reading every unknown key.
// A missing lease still ends, with the stamp that an idle leader writes once per stampInterval.
type leases struct {
	mu    sync.Mutex
	slots map[int64]int
}

// leaseChange is a change of a lease's end, in cluster time. 0 means that there is no lease.
type leaseChange struct{ from, to int64 }

// leaseEnd returns the end of a record's lease, or 0.
func leaseEnd(row *fsm.Row) int64 {
	if row == nil || row.Phase != fsm.PhaseRunning {
		return 0
	}
	return row.LeaseUntil
}

func (l *leases) apply(changes []leaseChange) {
	if len(changes) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range changes {
		l.add(c.from, -1)
		l.add(c.to, +1)
	}
}

// add changes the count for the interval that contains ms. The caller holds mu.
func (l *leases) add(ms int64, n int) {
	if ms == 0 {
		return
	}
	slot := ms / leaseSlot
	l.slots[slot] += n
	if l.slots[slot] <= 0 { // It is negative if the lease was never counted.
		delete(l.slots, slot)
	}
}

// reset forgets all leases.
func (l *leases) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slots = map[int64]int{}
}

// endsBetween reports whether a lease ends between from and the last interval that is over at to.
func (l *leases) endsBetween(from, to int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	first, last := from/leaseSlot, to/leaseSlot-1
	if last-first > int64(len(l.slots)) { // after a long time, it is faster to look at all slots
		for slot := range l.slots {
			if slot >= first && slot <= last {
				return true
			}
		}
		return false
	}
	for slot := first; slot <= last; slot++ {
		if l.slots[slot] > 0 {
			return true
		}
	}
	return false
}
