package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/lineage"
	"github.com/onced/onced/store"
)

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
