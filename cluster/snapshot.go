package cluster

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

const (
	snapshotInterval = 2 * time.Second
	minTrailingLogs  = 64 // entries
)

// fitLogToDisk shortens the log on a disk of less than 1 GiB, which it could otherwise fill for good. A node does not delete
// more of it when space is low: a member that is behind would then need a copy of the table, and have no room for one.
func (n *Node) fitLogToDisk() {
	if total := int64(n.diskSpace().Total); total > 0 {
		n.cfg.SnapshotBytes = min(n.cfg.SnapshotBytes, total/16)
		n.cfg.TrailingBytes = min(n.cfg.TrailingBytes, total/8)
	}
}

// takeSnapshots takes a snapshot whenever the log has grown by SnapshotBytes. A snapshot does not
// copy the table. It flushes the table and records its index, so that Raft can delete the log
// before it. It also takes one to delete the log that was kept for a member.
func (n *Node) takeSnapshots(r *raft.Raft) {
	every(n.ctx, snapshotInterval, func() {
		if n.hasLeftRaft() || n.dir.BytesSinceSnapshot() < n.cfg.SnapshotBytes && !n.hasReleasedLog() {
			return
		}
		if err := n.takeSnapshot(r); err != nil && n.ctx.Err() == nil {
			n.log.Warn("taking a snapshot", "error", err)
		}
	})
}

// hasReleasedLog reports whether the log is much longer than usual, although no member needs it.
func (n *Node) hasReleasedLog() bool {
	logs := n.dir.Logs()
	last, _ := logs.LastIndex() // It cannot fail.
	trailing := logs.BytesAfter(last - min(last, n.trailingEntries()))
	return logs.BytesAfter(0)-trailing > 2*n.cfg.SnapshotBytes && !n.laggards.Keeps()
}

// trailingEntries returns how much of the log is always kept. Raft counts that in entries, and the
// settings in bytes.
func (n *Node) trailingEntries() uint64 {
	return max(minTrailingLogs, n.dir.Logs().TrailingFor(n.cfg.TrailingBytes))
}

// takeSnapshot takes a snapshot and deletes the part of the log that is no longer needed.
func (n *Node) takeSnapshot(r *raft.Raft) error {
	trailing := n.trailingEntries()
	if err := n.configureRaft(r, func(c *raft.ReloadableConfig) { c.TrailingLogs = trailing }); err != nil {
		return err
	}
	start := time.Now()
	n.history.save(r)
	err := r.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	if err == nil {
		n.log.Info("took a snapshot", "index", n.dir.Snapshots().LastIndex(), "duration", time.Since(start).Round(time.Millisecond),
			"trailing_entries", trailing)
	}
	return err
}
