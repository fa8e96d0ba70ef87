package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// lostNote says which committed entries of a node its cluster lacks. Earlier ones may be missing too.
type lostNote struct {
	First uint64 `json:"first"` // 0 if it is unknown
	Last  uint64 `json:"last"`
}

// readLostNote returns nil unless the node has left Raft. A damaged note still says that it has.
func readLostNote(dir *store.Dir) (*lostNote, error) {
	var note lostNote
	switch err := dir.ReadNote(store.NoteLostEntries, &note); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case errors.Is(err, store.ErrDamaged):
		return &lostNote{}, nil
	case err != nil:
		return nil, err
	}
	return &note, nil
}

func (l lostNote) describe(node string) string {
	entries := "committed log entries"
	if l.First != 0 {
		entries = fmt.Sprintf("at least %d of its committed log entries", l.Last-l.First+1)
	}
	return fmt.Sprintf("%s has stopped replicating, because the cluster has lost %s, and retries of their keys run again unless a lookup protects them: "+
		"keep its data directory, which may have the only copy, and follow docs/backup.md#bring-back-lost-keys", node, entries)
}

var errLeftRaft = errors.New("this node has keys that the cluster has lost; see docs/backup.md#bring-back-lost-keys")

// hasLeftRaft reports whether this node keeps entries that the cluster has lost.
func (n *Node) hasLeftRaft() bool { return n.lost.Load() != nil }

// leaveRaft makes this node leave Raft for good. It does not wait.
func (n *Node) leaveRaft(note lostNote) {
	if n.lost.CompareAndSwap(nil, &note) {
		n.findings.Set(admin.FindingLostEntries, note.describe(n.cfg.NodeID))
		n.left.Set(true)
	}
}

// keepLostEntries waits for leaveRaft. It then stops Raft, and stores all that the log has in the table.
func (n *Node) keepLostEntries(r *raft.Raft) {
	if left, changed := n.left.Get(); !left {
		select {
		case <-changed:
		case <-n.ctx.Done():
		}
	}
	if !n.hasLeftRaft() {
		return
	}
	n.tasks.Go(n.announceLoss)
	stopped := r.Shutdown()
	err := errors.Join(n.dir.WriteNote(store.NoteLostEntries, n.lost.Load()), stopped.Error())
	if err == nil && n.Err() == nil {
		err = errors.Join(n.applier.replayAll(n.ctx), n.table.Flush())
	}
	if err != nil && n.ctx.Err() == nil {
		n.fail(fmt.Errorf("keeping the entries that the cluster has lost: %w", err))
	}
}

// staysAfterRemoval reports whether this node, which was removed from the cluster, must stay up because of lost entries. No
// leader sends messages to such a node, so it asks the others for their histories.
func (n *Node) staysAfterRemoval() bool {
	own := n.history.through(n.history.last(n.raft.Load()))
	for _, other := range n.knownNodes() {
		if n.hasLeftRaft() {
			break
		}
		reply, _ := callHistory(n.ctx, n.link, string(other.Address)) // An empty reply proves nothing.
		if first := own.FirstMissing(reply.Committed); first != 0 {
			n.leaveRaft(lostNote{First: first, Last: own.End().Last})
		}
	}
	return n.hasLeftRaft()
}

// commitSyncInterval limits what a node forgets about committed entries in a power failure.
const commitSyncInterval = time.Second

// syncCommitMark syncs the commit mark regularly. After an error, the node only knows less.
func (n *Node) syncCommitMark() {
	every(n.ctx, commitSyncInterval, func() {
		if err := n.applier.mark.Load().Sync(); err != nil {
			n.log.Warn("syncing the commit mark", "error", err)
		}
	})
}

// loadHistory restores what this node knew to be committed.
func (n *Node) loadHistory() error {
	mark, err := n.dir.OpenCommitMark()
	if err != nil {
		return err
	}
	n.applier.mark.Store(mark)
	n.history = openCommittedHistory(n.dir, n.log)
	n.applier.restored = n.history.restored
	if err := n.losses.open(n.dir); err != nil {
		n.log.Warn("ignoring the reports of lost entries", "error", err)
	}
	n.link.Handle(pathLoss, n.losses.receive)
	n.link.Handle(pathHistory, func(context.Context, []byte) ([]byte, error) { return n.history.describe(n.raft.Load()) })
	return n.applier.replayCommitted(n.ctx, mark)
}
