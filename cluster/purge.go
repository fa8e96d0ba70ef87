package cluster

import (
	"context"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/store"
)

// A purge removes the bytes of all that was erased, deleted, or overwritten, or has expired, from a node's files: from the
// table by compacting it, and from the log by deleting its older segments. Each node purges by itself, regularly and after
// an erasure.

const (
	// purgeInterval is the longest time between two regular purges. Each one deletes the log from before the previous one,
	// so that a member that was down for a while still needs no copy of the table.
	purgeInterval = time.Hour
	// purgeBudget limits what regular purges rewrite in each purgeInterval, on average. A larger table is purged as a whole less
	// often, and in between only of what has expired.
	purgeBudget = 1 << 30
	// erasureQuiet is how long a node waits for further erasures, unless a caller waits for the purge. If they keep
	// coming, it begins after erasurePatience.
	erasureQuiet, erasurePatience = 5 * time.Second, time.Minute
	// memberPatience is how long a purge keeps the log for a member that is running, but behind.
	memberPatience = 30 * time.Second

	purgePoll = 100 * time.Millisecond

	// pathPurge takes a number of erasures, and returns an onced.PendingPurge in JSON, or null if they are purged.
	pathPurge = "/cluster/purge"
)

// purgeNote is the content of store.NotePurged.
type purgeNote struct {
	Erasures uint64    `json:"erasures"`  // the fsm.AtRest.Erasures that have left the files
	Table    string    `json:"table"`     // the Generation that was purged
	Next     time.Time `json:"next"`      // when the next regular purge is due
	LogIndex uint64    `json:"log_index"` // the last entry that it deletes
	Partial  uint64    `json:"partial"`   // the purges since the last one of the whole table
}

// purger is the state of a node's purges.
type purger struct {
	note   atomic.Pointer[purgeNote] // nil until Raft runs
	wanted atomic.Uint64             // the erasures for whose purge a caller waits
	doing  watch.Value[string]
	failed atomic.Bool // doing is an error
}

// nextPurge returns the time of the next regular purge. It varies, so that the nodes do not all purge at once.
func (u *upkeep) nextPurge() time.Time {
	return u.wall().Add(purgeInterval - rand.N(purgeInterval/6))
}

// hasPurged reports whether that many erasures have left this node's table and log.
func (u *upkeep) hasPurged(erasures uint64) bool {
	note := u.purger.note.Load()
	// A snapshot can come from a node that had not purged yet.
	return erasures == 0 || note != nil && note.Erasures >= erasures && note.Table == u.table.Generation()
}

// purge runs a regular purge, or with erased, one of the whole table and the whole log.
func (u *upkeep) purge(erased bool) error {
	start, note := time.Now(), *u.purger.note.Load()
	table, erasures := u.table.Generation(), u.table.Meta().AtRest.Erasures
	note.Partial++
	whole := erased
	if !whole {
		cost, err := u.table.PurgeCost()
		if err != nil {
			return err
		}
		whole = cost <= note.Partial*purgeBudget
	}
	purgeTable := u.table.PurgeExpired
	if whole {
		purgeTable, note.Partial = u.table.Purge, 0
	}
	if err := purgeTable(u.ctx, u.purger.doing.Set); err != nil {
		return err
	}
	// This follows the table, so that each attempt that fails for lack of space does not allocate another segment.
	last, err := u.dir.Logs().StartSegment()
	if err != nil {
		return err
	}
	through := min(note.LogIndex, last)
	if erased {
		through, note.Table, note.Erasures = last, table, erasures
	}
	copies, _, err := u.dir.Copies()
	if err != nil {
		return err
	}
	if err := u.trimLog(through); err != nil {
		return err
	}
	if err := u.awaitCopies(copies); err != nil {
		return err
	}
	note.Next, note.LogIndex = u.nextPurge(), last
	if err := u.dir.WriteNote(store.NotePurged, note); err != nil {
		return err
	}
	u.purger.note.Store(&note)
	u.purger.doing.Set("")
	u.log.Info("purged old data from the files", "whole_table", whole, "log_index", through,
		"duration", time.Since(start).Round(time.Millisecond))
	return nil
}

// trimLog deletes the log up to an entry, as soon as this node and the running members have a later one.
func (u *upkeep) trimLog(through uint64) error {
	if through == 0 {
		return nil
	}
	if err := u.waitUntil("waiting for the leader", func() (bool, error) { return u.appliedIndex() > through, nil }); err != nil {
		return err
	}
	deadline := time.Now().Add(memberPatience)
	err := u.waitUntil("waiting for the other members", func() (bool, error) {
		for _, s := range u.memberStates(u.ctx) {
			if !s.down && s.AppliedIndex <= through {
				return time.Now().After(deadline), nil
			}
		}
		return true, nil
	})
	if err != nil {
		return err
	}
	return u.waitUntil("keeping the log for a member that is catching up", func() (bool, error) {
		if u.hasLeftRaft() { // The log may be the only copy of some keys.
			return false, errLeftRaft
		}
		if u.dir.Snapshots().LastIndex() <= through {
			if err := u.takeSnapshot(); err != nil { // Raft refuses while the members change. A failing disk stops the node.
				u.log.Debug("taking a snapshot", "error", err)
			}
			if u.dir.Snapshots().LastIndex() <= through {
				return false, nil
			}
		}
		if err := u.deleteLog(through); err != nil {
			return false, err
		}
		first, err := u.dir.Logs().FirstIndex()
		return first == 0 || first > through, err
	})
}

// awaitCopies waits until the given temporary copies of the table are gone.
func (u *upkeep) awaitCopies(copies []string) error {
	return u.waitUntil("waiting for a backup or a copy for another member that began earlier", func() (bool, error) {
		left, _, err := u.dir.Copies()
		return !slices.ContainsFunc(left, func(path string) bool { return slices.Contains(copies, path) }), err
	})
}

// waitUntil polls a condition of a purge.
func (u *upkeep) waitUntil(doing string, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if u.purger.doing.Set(doing); !sleep(u.ctx, purgePoll) {
			return u.ctx.Err()
		}
	}
}

// pendingPurge returns nil if that many erasures have left this node's files. Otherwise, it hurries the purge.
func (u *upkeep) pendingPurge(erasures uint64) *onced.PendingPurge {
	pending := &onced.PendingPurge{Node: u.nodeID}
	_, kept, err := u.dir.Copies()
	switch doing, _ := u.purger.doing.Get(); {
	case u.hasLeftRaft():
		pending.Reason, pending.Stuck = errLeftRaft.Error(), true
	case !u.hasPurged(erasures):
		u.purger.wanted.Store(erasures)
		if pending.Reason, pending.Stuck = doing, u.purger.failed.Load(); doing == "" {
			pending.Reason = "waiting to begin"
		}
	case err != nil:
		pending.Reason, pending.Stuck = err.Error(), true
	case len(kept) > 0 && erasures > 0:
		pending.Reason, pending.Stuck = "it has kept an older table; import what you need from it, and delete "+strings.Join(kept, ", "), true
	default:
		return nil
	}
	return pending
}

func (u *upkeep) handlePurge(_ context.Context, request []byte) ([]byte, error) {
	v, err := parseVarints(request, 1)
	if err != nil {
		return nil, err
	}
	return json.Marshal(u.pendingPurge(v[0]))
}

// awaitPurge is like Node.AwaitPurge for the erasures in this node's table.
func (u *upkeep) awaitPurge(ctx context.Context) onced.PurgeStatus {
	erasures := u.table.Meta().AtRest.Erasures
	for {
		status := u.purgeStatus(erasures)
		working := slices.ContainsFunc(status.Pending, onced.PendingPurge.Working)
		if !working || !sleep(ctx, purgePoll) || u.ctx.Err() != nil {
			return status
		}
	}
}

// purgeCallTimeout is generous, because a purge keeps a node busy, and callers give up on one that is down.
const purgeCallTimeout = 3 * time.Second

func (u *upkeep) purgeStatus(erasures uint64) onced.PurgeStatus {
	ctx, cancel := context.WithTimeout(u.ctx, purgeCallTimeout)
	defer cancel()
	status := onced.PurgeStatus{Pending: []onced.PendingPurge{}}
	responses := u.callOthers(ctx, pathPurge, appendVarints(nil, erasures))
	if own := u.pendingPurge(erasures); own != nil {
		status.Pending = append(status.Pending, *own)
	}
	for name, response := range responses {
		var pending *onced.PendingPurge
		if json.Unmarshal(response, &pending) != nil {
			pending = &onced.PendingPurge{Node: name, Down: true, Reason: "it does not respond, and purges its files when it returns"}
		}
		if pending != nil {
			status.Pending = append(status.Pending, *pending)
		}
	}
	slices.SortFunc(status.Pending, func(a, b onced.PendingPurge) int { return strings.Compare(a.Node, b.Node) })
	return status
}
