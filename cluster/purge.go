package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/watchable"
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

	upkeepInterval = time.Second
	upkeepRetry    = 10 * time.Second
	purgePoll      = 100 * time.Millisecond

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
	doing  watchable.Value[string]
	failed atomic.Bool // doing is an error
}

// keepFiles keeps this node's files as the cluster requires them.
func (n *Node) keepFiles(r *raft.Raft) {
	note := purgeNote{Next: n.nextPurge()}
	if err := n.dir.ReadNote(store.NotePurged, &note); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			n.log.Warn("ignoring the time of the last purge", "error", err)
		}
		if err := n.dir.WriteNote(store.NotePurged, note); err != nil { // Otherwise, each restart would postpone the first one.
			n.log.Warn("saving the time of the next purge", "error", err)
		}
	}
	n.purger.note.Store(&note)
	var seen uint64
	var seenAt, unpurgedSince time.Time
	every(n.ctx, upkeepInterval, func() {
		if !n.caughtUp.Load() || n.hasLeftRaft() {
			return
		}
		if erasures := n.table.Meta().AtRest.Erasures; erasures != seen {
			if seenAt = time.Now(); n.hasPurged(seen) {
				unpurgedSince = seenAt
			}
			seen = erasures
		}
		overdue := time.Since(seenAt) >= erasureQuiet || time.Since(unpurgedSince) >= erasurePatience
		errKeys := n.keepEncrypted(r)
		var err error
		switch next := n.purger.note.Load().Next; {
		case !n.hasPurged(seen) && (!n.hasPurged(n.purger.wanted.Load()) || overdue):
			err = n.purge(r, true)
		case !n.cfg.Wall().Before(next) || next.Sub(n.cfg.Wall()) > purgeInterval: // The clock can have been set back.
			err = n.purge(r, false)
		}
		n.reportUpkeep(cmp.Or(err, errKeys))
	})
}

// reportUpkeep shows the result of keepFiles to operators, and pauses after an error.
func (n *Node) reportUpkeep(err error) {
	// The work is canceled when a snapshot replaces the table, and then begins again.
	if err == nil || errors.Is(err, context.Canceled) || n.ctx.Err() != nil {
		n.purger.failed.Store(false)
		n.findings.Set(onced.FindingOldBytes, "")
		return
	}
	n.purger.doing.Set(err.Error())
	n.purger.failed.Store(true)
	n.findings.Set(onced.FindingOldBytes, fmt.Sprintf("node %s cannot remove old data from its files, and keeps trying: %v", n.cfg.NodeID, err))
	sleep(n.ctx, upkeepRetry)
}

// nextPurge returns the time of the next regular purge. It varies, so that the nodes do not all purge at once.
func (n *Node) nextPurge() time.Time {
	return n.cfg.Wall().Add(purgeInterval - rand.N(purgeInterval/6))
}

// hasPurged reports whether that many erasures have left this node's table and log.
func (n *Node) hasPurged(erasures uint64) bool {
	note := n.purger.note.Load()
	// A snapshot can come from a node that had not purged yet.
	return erasures == 0 || note != nil && note.Erasures >= erasures && note.Table == n.table.Generation()
}

// purge runs a regular purge, or with erased, one of the whole table and the whole log.
func (n *Node) purge(r *raft.Raft, erased bool) error {
	start, note := time.Now(), *n.purger.note.Load()
	table, erasures := n.table.Generation(), n.table.Meta().AtRest.Erasures
	last, err := n.dir.Logs().StartSegment()
	if err != nil {
		return err
	}
	through := min(note.LogIndex, last)
	if erased {
		through, note.Table, note.Erasures = last, table, erasures
	}
	note.Partial++
	whole := erased
	if !whole {
		cost, err := n.table.PurgeCost()
		if err != nil {
			return err
		}
		whole = cost <= note.Partial*purgeBudget
	}
	purgeTable := n.table.PurgeExpired
	if whole {
		purgeTable, note.Partial = n.table.Purge, 0
	}
	if err := purgeTable(n.ctx, n.purger.doing.Set); err != nil {
		return err
	}
	copies, _, err := n.dir.Copies()
	if err != nil {
		return err
	}
	if err := n.trimLog(r, through); err != nil {
		return err
	}
	if err := n.awaitCopies(copies); err != nil {
		return err
	}
	note.Next, note.LogIndex = n.nextPurge(), last
	if err := n.dir.WriteNote(store.NotePurged, note); err != nil {
		return err
	}
	n.purger.note.Store(&note)
	n.purger.doing.Set("")
	n.log.Info("purged old data from the files", "whole_table", whole, "log_index", through,
		"duration", time.Since(start).Round(time.Millisecond))
	return nil
}

// trimLog deletes the log up to an entry, as soon as this node and the running members have a later one.
func (n *Node) trimLog(r *raft.Raft, through uint64) error {
	if through == 0 {
		return nil
	}
	logs := n.laggards.Logs(n.dir.Logs())
	if err := n.waitUntil("waiting for the leader", func() (bool, error) { return n.applier.index.load() > through, nil }); err != nil {
		return err
	}
	deadline := time.Now().Add(memberPatience)
	err := n.waitUntil("waiting for the other members", func() (bool, error) {
		for _, s := range n.memberStates(n.ctx) {
			if !s.down && s.AppliedIndex <= through {
				return time.Now().After(deadline), nil
			}
		}
		return true, nil
	})
	if err != nil {
		return err
	}
	return n.waitUntil("keeping the log for a member that is catching up", func() (bool, error) {
		if n.hasLeftRaft() { // The log may be the only copy of some keys.
			return false, errLeftRaft
		}
		if n.dir.Snapshots().LastIndex() <= through {
			if err := n.takeSnapshot(r); err != nil { // Raft refuses while the members change. A failing disk stops the node.
				n.log.Debug("taking a snapshot", "error", err)
			}
			if n.dir.Snapshots().LastIndex() <= through {
				return false, nil
			}
		}
		if err := logs.DeleteRange(0, through); err != nil {
			return false, err
		}
		first, err := logs.FirstIndex()
		return first == 0 || first > through, err
	})
}

// awaitCopies waits until the given temporary copies of the table are gone.
func (n *Node) awaitCopies(copies []string) error {
	return n.waitUntil("waiting for a backup or a copy for another member that began earlier", func() (bool, error) {
		left, _, err := n.dir.Copies()
		return !slices.ContainsFunc(left, func(path string) bool { return slices.Contains(copies, path) }), err
	})
}

// waitUntil polls a condition of a purge.
func (n *Node) waitUntil(doing string, done func() (bool, error)) error {
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if n.purger.doing.Set(doing); !sleep(n.ctx, purgePoll) {
			return n.ctx.Err()
		}
	}
}

// pendingPurge returns nil if that many erasures have left this node's files. Otherwise, it hurries the purge.
func (n *Node) pendingPurge(erasures uint64) *onced.PendingPurge {
	pending := &onced.PendingPurge{Node: n.cfg.NodeID}
	_, kept, err := n.dir.Copies()
	switch doing, _ := n.purger.doing.Get(); {
	case n.hasLeftRaft():
		pending.Reason, pending.Stuck = errLeftRaft.Error(), true
	case !n.hasPurged(erasures):
		n.purger.wanted.Store(erasures)
		if pending.Reason, pending.Stuck = doing, n.purger.failed.Load(); doing == "" {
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

func (n *Node) handlePurge(_ context.Context, request []byte) ([]byte, error) {
	v, err := parseVarints(request, 1)
	if err != nil {
		return nil, err
	}
	return json.Marshal(n.pendingPurge(v[0]))
}

var _ onced.Eraser = (*Node)(nil)

// AwaitPurge waits until all that was erased before the call has left the files of the members, except for those that are down
// or stuck. If ctx ends first, it returns the last status. The error is the problem unavailable.
func (n *Node) AwaitPurge(ctx context.Context) (onced.PurgeStatus, error) {
	read, cancel := n.withRequestTimeout(ctx)
	defer cancel()
	if _, err := n.waitForLeaderIndex(read); err != nil {
		return onced.PurgeStatus{}, keys.Unavailable(fmt.Errorf("checking the purge: %w", err))
	}
	erasures := n.table.Meta().AtRest.Erasures
	for {
		status := n.purgeStatus(erasures)
		working := slices.ContainsFunc(status.Pending, onced.PendingPurge.Working)
		if !working || !sleep(ctx, purgePoll) || n.ctx.Err() != nil {
			return status, nil
		}
	}
}

// purgeCallTimeout is generous, because a purge keeps a node busy, and callers give up on one that is down.
const purgeCallTimeout = 3 * time.Second

func (n *Node) purgeStatus(erasures uint64) onced.PurgeStatus {
	ctx, cancel := context.WithTimeout(n.ctx, purgeCallTimeout)
	defer cancel()
	status, others := onced.PurgeStatus{Pending: []onced.PendingPurge{}}, n.otherMembers()
	replies := n.callAll(ctx, others, pathPurge, appendVarints(nil, erasures))
	if own := n.pendingPurge(erasures); own != nil {
		status.Pending = append(status.Pending, *own)
	}
	for range others {
		var pending *onced.PendingPurge
		if r := <-replies; r.err != nil || json.Unmarshal(r.body, &pending) != nil {
			pending = &onced.PendingPurge{Node: peer.NodeName(r.from.ID), Down: true, Reason: "it does not respond, and purges its files when it returns"}
		}
		if pending != nil {
			status.Pending = append(status.Pending, *pending)
		}
	}
	slices.SortFunc(status.Pending, func(a, b onced.PendingPurge) int { return strings.Compare(a.Node, b.Node) })
	return status
}
