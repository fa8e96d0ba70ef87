package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/store"
)

const (
	upkeepInterval = time.Second
	upkeepRetry    = 10 * time.Second
)

// upkeep encrypts and purges a node's files. It reaches the node only through the functions in its fields.
type upkeep struct {
	ctx      context.Context // ends when the node stops
	nodeID   string
	dir      *store.Dir
	table    *store.Table
	findings *logs.Findings
	log      *slog.Logger
	wall     func() time.Time

	fail         func(error)
	caughtUp     func() bool
	hasLeftRaft  func() bool
	incident     func() *replicas.Incident
	appliedIndex func() uint64
	takeSnapshot func() error
	deleteLog    func(through uint64) error // keeps the entries that a member needs to catch up

	memberStates func(context.Context) map[string]memberState
	callOthers   func(ctx context.Context, path string, request []byte) iter.Seq2[string, []byte]
	holdMembers  func(ctx context.Context, f func() error) error // runs f on the leader while the membership cannot change
	writeCommand func(context.Context, *command.Command) error

	keys   keyState
	purger purger
}

// newUpkeep needs only the node's data directory. The functions find the node's other parts when they are called.
func newUpkeep(n *Node) *upkeep {
	u := &upkeep{
		ctx: n.ctx, nodeID: n.cfg.NodeID, dir: n.dir, table: n.table, findings: n.findings, log: n.log, wall: n.cfg.Wall,
		fail: n.fail, caughtUp: n.caughtUp.Load, hasLeftRaft: n.hasLeftRaft, incident: n.incident.Load,
		appliedIndex: func() uint64 { return n.applier.index.load() },
		takeSnapshot: func() error { return n.takeSnapshot(n.raft.Load()) },
		deleteLog:    func(through uint64) error { return n.laggards.Logs(n.dir.Logs()).DeleteRange(0, through) },
		memberStates: n.memberStates, callOthers: n.callOthers, writeCommand: n.writeCommand,
		holdMembers: func(ctx context.Context, f func() error) error {
			return n.changeMembers(ctx, func(*raft.Raft) error { return f() })
		},
	}
	u.keys.inFile.Store(new(n.cfg.EncryptionKeys))
	return u
}

// SetEncryptionKeys replaces Config.EncryptionKeys, unless they were empty. The node keeps the old keys in memory, which may be
// their last copy. If its files need one, it reports admin.FindingMissingKey until they are rewritten.
func (n *Node) SetEncryptionKeys(ring crypt.Ring) error { return n.upkeep.setKeys(ring) }

var _ onced.Eraser = (*Node)(nil)

// AwaitPurge waits until all that was erased before the call has left the files of the members, except for those that are down
// or stuck. If ctx ends first, it returns the last status. The error is the problem unavailable.
func (n *Node) AwaitPurge(ctx context.Context) (onced.PurgeStatus, error) {
	read, cancel := n.withRequestTimeout(ctx)
	defer cancel()
	if _, err := n.waitForLeaderIndex(read); err != nil {
		return onced.PurgeStatus{}, keys.Unavailable(fmt.Errorf("checking the purge: %w", err))
	}
	return n.upkeep.awaitPurge(ctx), nil
}

// keepFiles keeps this node's files as the cluster requires them.
func (u *upkeep) keepFiles() {
	note := purgeNote{Next: u.nextPurge()}
	if err := u.dir.ReadNote(store.NotePurged, &note); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			u.log.Warn("ignoring the time of the last purge", "error", err)
		}
		if err := u.dir.WriteNote(store.NotePurged, note); err != nil { // Otherwise, each restart would postpone the first one.
			u.log.Warn("saving the time of the next purge", "error", err)
		}
	}
	u.purger.note.Store(&note)
	var seen uint64
	var seenAt, unpurgedSince time.Time
	every(u.ctx, upkeepInterval, func() {
		if !u.caughtUp() || u.hasLeftRaft() {
			return
		}
		if erasures := u.table.Meta().AtRest.Erasures; erasures != seen {
			if seenAt = time.Now(); u.hasPurged(seen) {
				unpurgedSince = seenAt
			}
			seen = erasures
		}
		overdue := time.Since(seenAt) >= erasureQuiet || time.Since(unpurgedSince) >= erasurePatience
		errKeys := u.keepEncrypted()
		var err error
		switch next := u.purger.note.Load().Next; {
		case !u.hasPurged(seen) && (!u.hasPurged(u.purger.wanted.Load()) || overdue):
			err = u.purge(true)
		case !u.wall().Before(next) || next.Sub(u.wall()) > purgeInterval: // The clock can have been set back.
			err = u.purge(false)
		default:
			err = u.endReplays()
		}
		u.reportUpkeep(cmp.Or(err, errKeys))
	})
}

// reportUpkeep shows the result of keepFiles to operators, and pauses after an error.
func (u *upkeep) reportUpkeep(err error) {
	// The work is canceled when a snapshot replaces the table, and then begins again.
	if err == nil || errors.Is(err, context.Canceled) || u.ctx.Err() != nil {
		u.purger.failed.Store(false)
		u.findings.Set(admin.FindingOldBytes, "")
		return
	}
	u.purger.doing.Set(err.Error())
	u.purger.failed.Store(true)
	u.findings.Set(admin.FindingOldBytes, fmt.Sprintf("node %s cannot remove old data from its files, and keeps trying: %v", u.nodeID, err))
	sleep(u.ctx, upkeepRetry)
}
