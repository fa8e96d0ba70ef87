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

// takeSnapshots takes a snapshot whenever the log has grown by SnapshotBytes. A snapshot does not
// copy the table. It flushes the table and records its index, so that Raft can delete the log
// before it.
func (n *Node) takeSnapshots(r *raft.Raft) {
	every(n.ctx, snapshotInterval, func() {
		sending := n.dir.Snapshots().Sending() && !n.diskSpace().Low()
		if n.hasLeftRaft() || !snapshotDue(n.dir.BytesSinceSnapshot(), n.cfg.SnapshotBytes, sending) {
			return
		}
		if err := n.takeSnapshot(r); err != nil && n.ctx.Err() == nil {
			n.log.Warn("taking a snapshot", "error", err)
		}
	})
}

// snapshotDue reports whether to take a snapshot when the log has grown by size. While a table is
// being sent to a follower, the log can become 16 times as large: without the log after that table,
// the follower would need another one.
func snapshotDue(size, limit int64, sending bool) bool {
	if sending {
		limit *= 16
	}
	return size >= limit
}

// takeSnapshot takes a snapshot and deletes the part of the log that is no longer needed. Raft
// counts that part in entries, and the settings in bytes.
func (n *Node) takeSnapshot(r *raft.Raft) error {
	trailing := max(minTrailingLogs, n.dir.Logs().TrailingFor(n.cfg.TrailingBytes))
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
