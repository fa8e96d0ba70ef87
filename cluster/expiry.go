package cluster

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/cluster/internal/clock"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

const (
	expireInterval = leaseSlot * time.Millisecond
	stampInterval  = time.Second // how often an idle leader writes the time (spec §3.1)
	expireBatch    = 256         // records per command, so that no write stalls
	// expireDelay is how long expired records gather before they are removed. Without it, a steady trickle of them would
	// keep the disk busy with small entries, and every call would wait for one.
	expireDelay = 200 * time.Millisecond

	clockInterval = 10 * time.Second
	clockTimeout  = time.Second
	clockGrace    = 50 * time.Millisecond // for the remaining replies after a majority has replied
)

// removeExpired removes records whose time is over. If a lease ends or a second passes without a
// write, it writes the time.
func (n *Node) removeExpired(ctx context.Context) {
	every(ctx, expireInterval, func() {
		for ctx.Err() == nil && n.removeBatch(ctx) {
		}
	})
}

// removeBatch reports whether there may be more records to remove.
func (n *Node) removeBatch(ctx context.Context) bool {
	now, leading := n.clock.Now()
	if !leading {
		return false
	}
	due, ok, err := n.table.NextDue()
	if err != nil {
		n.fail(err)
		return false
	}
	if gathered := now - expireDelay.Milliseconds(); ok && due <= gathered {
		return n.expire(ctx, time.Duration(gathered-due)*time.Millisecond)
	}
	if n.proposer.Writing() { // Every entry carries the time. On a slow disk, a tick would only delay the next write.
		return false
	}
	if last := n.table.Meta().Clock; now-last >= stampInterval.Milliseconds() || n.applier.leases.endsBetween(last, now) {
		err := n.writeCommand(ctx, &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
		if err != nil && ctx.Err() == nil {
			n.log.Debug("writing the time", "error", err)
		}
	}
	return false
}

// expire writes expire commands, and reports whether all have succeeded. The longer records are overdue, the more it writes
// at once. With one for each round trip, busy callers would add records faster than they expire. A larger command could
// need more memory than a node has.
func (n *Node) expire(ctx context.Context, overdue time.Duration) bool {
	const step, most = 250 * time.Millisecond, 64
	var commands sync.WaitGroup
	var failed atomic.Bool
	for range min(1+overdue/step, most) {
		commands.Go(func() {
			expire := &command.Expire{Limit: expireBatch}
			if n.writeCommand(ctx, &command.Command{Kind: &command.Command_Expire{Expire: expire}}) != nil {
				failed.Store(true)
			}
		})
	}
	commands.Wait()
	return !failed.Load()
}

// writeCommand writes a command of the leader itself.
func (n *Node) writeCommand(ctx context.Context, cmd *command.Command) error {
	_, err := n.retrier.Submit(ctx, cmd, propose.CallerOwner)
	return err
}

// checkClock regularly compares the cluster's time with the voters' clocks.
func (n *Node) checkClock(ctx context.Context, term uint64) {
	every(ctx, clockInterval, func() {
		off, ok := n.clock.Check(term, n.readClocks(ctx), n.voterCount())
		if ok && off.Abs() > time.Second {
			n.log.Warn("the cluster's time differs from the voters' clocks and is corrected by 1 percent", "difference", off)
		}
	})
}

// readClocks returns the clocks of this node and the other voters. It waits for a majority, and
// then a moment longer for the others. If no node remembers the time of an earlier leader, it waits
// for all voters, because one of the first replies may be wrong.
func (n *Node) readClocks(ctx context.Context) []clock.Answer {
	ctx, cancel := context.WithTimeout(ctx, clockTimeout)
	defer cancel()
	others := n.otherVoters()
	replies := n.callAll(ctx, others, pathClock, nil)
	clocks := []clock.Answer{n.clock.Answer()}
	majority := (len(others)+1)/2 + 1
	var grace <-chan time.Time
	for range others {
		if grace == nil && len(clocks) >= majority && slices.ContainsFunc(clocks, func(a clock.Answer) bool { return a.Floor != 0 }) {
			grace = time.After(clockGrace)
		}
		select {
		case r := <-replies:
			if v, err := parseVarints(r.body, 3); r.err == nil && err == nil {
				clocks = append(clocks, clock.Answer{
					Wall: int64(v[0]), Floor: int64(v[1]), Term: v[2], Sent: r.sent, Received: r.received,
				})
			}
		case <-grace:
			return clocks
		case <-ctx.Done():
			return clocks
		}
	}
	return clocks
}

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
