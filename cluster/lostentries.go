package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/lineage"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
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

// pathLoss takes a lossReport in JSON.
const pathLoss = "/cluster/loss"

const lossInterval = time.Second

// lossReport is what a node with lost entries tells the members.
type lossReport struct {
	From raft.ServerID `json:"from"`
	Lost lostNote      `json:"lost"`
}

// lossReports remembers the members that have entries which the cluster has lost. Otherwise, such a member would look like
// any other once it is stopped, and an operator would replace it.
type lossReports struct {
	mu   sync.Mutex
	dir  *store.Dir
	byID map[raft.ServerID]lostNote
}

// open reads the reports that the data directory has.
func (l *lossReports) open(dir *store.Dir) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dir = dir
	if err := dir.ReadNote(store.NoteLossReports, &l.byID); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// receive handles pathLoss.
func (l *lossReports) receive(_ context.Context, request []byte) ([]byte, error) {
	var report lossReport
	if err := json.Unmarshal(request, &report); err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.byID[report.From]; known {
		return nil, nil
	}
	all := map[raft.ServerID]lostNote{report.From: report.Lost}
	maps.Copy(all, l.byID)
	if err := l.dir.WriteNote(store.NoteLossReports, all); err != nil {
		return nil, err
	}
	l.byID = all
	return nil, nil
}

// of returns the finding that a member has reported, or none.
func (l *lossReports) of(id raft.ServerID) []admin.Finding {
	l.mu.Lock()
	defer l.mu.Unlock()
	if lost, ok := l.byID[id]; ok {
		return []admin.Finding{{Kind: admin.FindingLostEntries, Text: lost.describe(peer.NodeName(id))}}
	}
	return nil
}

// members returns those that have reported lost entries.
func (l *lossReports) members() (ids []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id := range l.byID {
		ids = append(ids, string(id))
	}
	return ids
}

// refuseHiding returns the refusal to remove a member with lost entries.
func refuseHiding(name string) error {
	return admin.MembershipErrorf(http.StatusConflict, "node %s has keys that the cluster has lost, and nothing would report that "+
		"after its removal: first follow docs/backup.md#bring-back-lost-keys, and then remove it with force", name)
}

// announceLoss tells the other members about this node's lost entries, until it stops. Some of them may be down now.
func (n *Node) announceLoss() {
	request, _ := json.Marshal(lossReport{n.serverID, *n.lost.Load()}) // It cannot fail.
	for ok := true; ok; ok = sleep(n.ctx, lossInterval) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(n.ctx), lossInterval)
		others := n.otherMembers()
		replies := n.callAll(ctx, others, pathLoss, request)
		for range others {
			<-replies
		}
		cancel()
	}
}

// openGapsForLosses opens a gap for each member that reports lost keys. It runs on the leader.
func (n *Node) openGapsForLosses(ctx context.Context) {
	every(ctx, lossInterval/10, func() {
		for _, member := range n.losses.members() {
			meta := n.table.Meta()
			hasGap := meta.Routes != nil && slices.Contains(meta.Routes.Losses, member)
			if hasGap || !n.hasMinLevel() {
				continue
			}
			if n.writeCommand(ctx, fsm.RoutesCommand(&command.ChangeRoutes{LostKeysOf: member})) == nil {
				n.log.Warn("the cluster has a gap, because it has lost keys: routes with a lookup ask their service before they run a key")
			}
		}
	})
}

// committedHistory knows which entries of this node are committed, and their terms.
type committedHistory struct {
	dir *store.Dir
	log *slog.Logger

	saving   sync.Mutex                    // held while saved is replaced
	saved    atomic.Pointer[lineage.Spans] // the history up to the newest snapshot, as far as it is known
	incoming atomic.Pointer[lineage.Spans] // the history of the snapshot that is being received; nil if it is unknown
}

func openCommittedHistory(dir *store.Dir, log *slog.Logger) *committedHistory {
	h := &committedHistory{dir: dir, log: log}
	var saved lineage.Spans
	if err := dir.ReadNote(store.NoteTerms, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		saved = nil
		log.Warn("ignoring the terms of older log entries", "error", err)
	}
	h.saved.Store(&saved)
	return h
}

// last returns the last entry that is known to be committed.
func (h *committedHistory) last(r *raft.Raft) lineage.Span {
	last := lineage.Point(h.dir.Table().LastApplied())
	var entry raft.Log
	if index := r.CommitIndex(); index > last.Last && h.dir.Logs().GetLog(index, &entry) == nil {
		return lineage.Point(index, entry.Term)
	}
	return last
}

// through returns the history up to an entry that is committed, or that is in the log of this leader.
//
// After a snapshot from the leader, the log can still have entries that were never committed. Therefore, it counts only
// after the snapshot, and only if it has the given entry.
func (h *committedHistory) through(end lineage.Span) lineage.Spans {
	var snapshot lineage.Span
	if list, _ := h.dir.Snapshots().List(); len(list) > 0 { // List cannot fail.
		snapshot = lineage.Point(list[0].Index, list[0].Term)
	}
	spans := h.saved.Load().With(snapshot).Through(end.Last)
	if hasEntry(h.dir.Logs(), end) {
		spans = spans.With(lineage.Read(h.dir.Logs(), snapshot, end.Last)...)
	}
	return spans.With(end)
}

// hasEntry reports whether the log has the last entry of the span.
func hasEntry(logs raft.LogStore, s lineage.Span) bool {
	var entry raft.Log
	return logs.GetLog(s.Last, &entry) == nil && entry.Term == s.Term
}

// save stores the history, so that the log can be compacted.
func (h *committedHistory) save(r *raft.Raft) {
	h.saving.Lock()
	defer h.saving.Unlock()
	h.replace(h.through(h.last(r)))
}

// restored takes over the history of a snapshot from the leader. replaced says whether it has replaced the table.
func (h *committedHistory) restored(replaced bool) {
	h.saving.Lock()
	defer h.saving.Unlock()
	if incoming := h.incoming.Swap(nil); incoming != nil {
		h.replace(*incoming)
	} else if replaced {
		h.replace(nil)
	}
}

func (h *committedHistory) replace(spans lineage.Spans) {
	h.saved.Store(&spans)
	if err := h.dir.WriteNote(store.NoteTerms, spans); err != nil { // After a restart, the node knows less.
		h.log.Warn("saving the terms of the log", "error", err)
	}
}

// replayCommitted applies the entries that the table had before the process was killed. Raft would do that too, but only
// if the leader has the same entries.
func (a *applier) replayCommitted(ctx context.Context, mark *store.CommitMark) error {
	if end := lineage.Point(mark.Get()); hasEntry(a.dir.Logs(), end) {
		return a.replay(ctx, end.Last)
	}
	return nil
}

// replayAll applies the whole log of a node that has left Raft. After a power failure, it can have acknowledged entries
// beyond its commit mark. The others record only what callers have reported, so they do no harm.
func (a *applier) replayAll(ctx context.Context) error {
	applied := lineage.Point(a.table.LastApplied())
	first, _ := a.dir.Logs().FirstIndex() // These calls cannot fail.
	last, _ := a.dir.Logs().LastIndex()
	if first <= applied.Last && !hasEntry(a.dir.Logs(), applied) { // A snapshot has replaced this log.
		return nil
	}
	return a.replay(ctx, last)
}

// replay applies the log up to an index. Raft must not be running.
func (a *applier) replay(ctx context.Context, last uint64) error {
	const batch = 64
	a.skipUntil = 0
	defer func() { a.skipUntil = a.table.Applied() }()
	for next := a.table.Applied() + 1; next <= last && ctx.Err() == nil; {
		var logs []*raft.Log
		for ; next <= last && len(logs) < batch; next++ {
			entry := new(raft.Log)
			if err := a.dir.Logs().GetLog(next, entry); err != nil {
				return fmt.Errorf("reading entry %d: %w", next, err)
			}
			logs = append(logs, entry)
		}
		if err := a.applyAll(logs, make([]any, len(logs))); err != nil {
			return fmt.Errorf("applying the log: %w", err)
		}
	}
	return ctx.Err()
}
