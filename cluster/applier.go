package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/clock"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/replicas"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/legacy"
	"github.com/onced/onced/store"
)

// errStopped is the response for entries that are not applied because the node has failed.
var errStopped = errors.New("this node has stopped applying entries")

// applier applies log entries to the table. It implements raft.BatchingFSM. Raft calls its methods
// from a single goroutine.
type applier struct {
	dir      *store.Dir
	table    *store.Table
	clock    *clock.Clock
	watchers *watch.Watchers
	log      *slog.Logger
	fatal    func(error)
	caughtUp func() bool
	restored func(replaced bool)              // is called after Restore; set before Raft starts
	mark     atomic.Pointer[store.CommitMark] // nil while no node runs

	loadIncident func() // is called after the incident in the table may have changed

	appliedAt atomic.Pointer[time.Time] // of the last write
	index     appliedIndex
	leases    leases
	entries   atomic.Uint64 // applied since the start
	commands  atomic.Uint64
	written   atomic.Uint64 // the index of the last entry for which hasWrite is true

	stopped   bool   // no more entries are applied
	skipUntil uint64 // entries up to this index were in the table at the start; 0 after all of them were skipped
	skipped   uint64
}

var _ raft.BatchingFSM = (*applier)(nil)

// newApplier returns an applier for the directory's table. It calls fatal if it cannot apply an
// entry. The function caughtUp reports whether the entries are new, instead of old ones that are
// repeated after a restart.
func newApplier(
	dir *store.Dir, c *clock.Clock, w *watch.Watchers, log *slog.Logger, fatal func(error), caughtUp func() bool,
) *applier {
	a := &applier{dir: dir, table: dir.Table(), clock: c, watchers: w, log: log, fatal: fatal, caughtUp: caughtUp}
	a.loadIncident = func() {} // Commands that work offline report no incident.
	a.skipUntil = a.table.Applied()
	a.index.store(a.skipUntil)
	a.leases.reset()
	return a
}

// appliedEntry is the result of an entry. Its times are those of the write that contained it.
type appliedEntry struct {
	results []fsm.Result
	started time.Time
	took    time.Duration
}

// Apply implements raft.FSM.
func (a *applier) Apply(l *raft.Log) any { return a.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. It applies the entries in as few writes as possible. The
// response for an entry with commands is an *appliedEntry.
func (a *applier) ApplyBatch(logs []*raft.Log) []any {
	responses := make([]any, len(logs))
	if !a.stopped {
		err := a.applyAll(logs, responses)
		if mark := a.mark.Load(); mark != nil { // before any caller receives a response
			if err := mark.Set(a.table.LastApplied()); err != nil {
				a.log.Warn("recording the last committed entry", "error", err)
			}
		}
		if err != nil {
			a.stopped = true // otherwise, the table would differ from the others
			a.fatal(fmt.Errorf("applying the log: %w", err))
		}
	}
	if a.stopped {
		for i := range responses {
			responses[i] = errStopped
		}
	}
	return responses
}

// closeMark closes the commit mark, if it was opened.
func (a *applier) closeMark() error {
	if mark := a.mark.Load(); mark != nil {
		return mark.Close()
	}
	return nil
}

func (a *applier) applyAll(logs []*raft.Log, responses []any) error {
	skipped, err := a.countApplied(logs)
	if err != nil {
		return err
	}
	logs, responses = logs[skipped:], responses[skipped:]
	for len(logs) > 0 {
		n := 1
		for n < len(logs) && !isExclusive(logs[n-1]) && !isExclusive(logs[n]) {
			n++
		}
		if err := a.applyOrLocate(logs[:n], responses[:n]); err != nil {
			return err
		}
		logs, responses = logs[n:], responses[n:]
	}
	return nil
}

// countApplied returns the number of entries that are already in the table. After a restart, Raft
// repeats all entries since the last snapshot.
//
// Terms never decrease in a log, so an entry with a later term than the table's last entry is not
// one of them. It has the index of an entry that this node has lost from its log.
func (a *applier) countApplied(logs []*raft.Log) (int, error) {
	applied, term, n := a.table.Applied(), a.table.AppliedTerm(), 0
	for n < len(logs) && logs[n].Index <= applied {
		if logs[n].Term > term {
			return 0, fmt.Errorf("%w: Raft's log has lost entries that are in the table, which ends at entry %d of term %d, "+
				"while entry %d has term %d; keep this data directory, which may have the only copy of some keys, "+
				"and follow docs/backup.md#bring-back-lost-keys",
				store.ErrDamaged, applied, term, logs[n].Index, logs[n].Term)
		}
		n++
	}
	a.skipped += uint64(n)
	if a.skipUntil != 0 && (n < len(logs) || logs[len(logs)-1].Index >= a.skipUntil) {
		a.log.Info("skipped log entries that the table already contains", "skipped", a.skipped, "table_index", a.skipUntil)
		a.skipUntil = 0
	}
	return n, nil
}

// maxExpireBytes is an upper bound for the size of an entry with an expire command.
const maxExpireBytes = 40

// isExclusive reports whether an entry may contain an expire command, which needs a write of its
// own: it reads the index of due records, which does not contain the changes of an unfinished
// write. The size of the entry saves decoding it twice. Another small entry in a write of its own
// does no harm.
func isExclusive(l *raft.Log) bool {
	return l.Type == raft.LogCommand && len(l.Data) <= maxExpireBytes
}

// apply applies entries in one write.
func (a *applier) apply(logs []*raft.Log, responses []any) (err error) {
	defer a.catchPanic(&err)
	started := time.Now()
	tx := a.table.Begin()
	recorder := changeRecorder{Tx: tx}
	var stamp int64
	for i, l := range logs {
		if l.Type != raft.LogCommand {
			continue
		}
		entry, migrated, err := legacy.DecodeEntry(l.Data)
		if err != nil {
			return err
		}
		var results []fsm.Result
		if migrated {
			err = legacy.Apply(&recorder, l.Index, entry)
		} else {
			results, err = fsm.Apply(&recorder, l.Index, entry)
		}
		if err != nil {
			return err
		}
		responses[i] = &appliedEntry{results: results, started: started}
		stamp = max(stamp, entry.StampMs)
		if hasWrite(entry) {
			a.written.Store(l.Index)
		}
		a.entries.Add(1)
		a.commands.Add(uint64(len(entry.Commands)))
	}
	last := logs[len(logs)-1]
	if err := tx.Commit(last.Index, last.Term); err != nil {
		return err
	}
	a.leases.apply(recorder.changes)
	if recorder.incidentChanged {
		a.loadIncident()
	}
	a.clock.Saw(stamp)
	if stamp != 0 && a.caughtUp() {
		a.clock.Heard(last.Term, stamp)
	}
	a.index.store(last.Index)
	a.appliedAt.Store(&started)
	if a.watchers.Len() > 0 { // The IDs of guards are expensive.
		a.watchers.Wake(tx.Touched())
	}
	took := time.Since(started)
	for _, response := range responses {
		if entry, ok := response.(*appliedEntry); ok {
			entry.took = took
		}
	}
	return nil
}

// Snapshot implements raft.FSM.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if a.stopped { // A snapshot would advance the table past the entries that it lacks.
		return nil, errStopped
	}
	return a.table.Snapshot(), nil
}

// Restore implements raft.FSM. It replaces the table with a snapshot from the leader.
func (a *applier) Restore(r io.ReadCloser) error {
	defer r.Close()
	before := a.table.Applied()
	if err := a.dir.Restore(r); err != nil {
		if errors.As(err, new(fsm.LevelError)) { // The leader would send it again and again.
			a.fatal(err)
		}
		return fmt.Errorf("restoring a snapshot: %w", err)
	}
	a.leases.reset()
	a.loadIncident()
	a.restored(a.table.Applied() != before)
	a.log.Info("restored the table from a snapshot", "index_before", before, "index", a.table.Applied())
	a.index.store(a.table.Applied())
	a.watchers.WakeAll()
	return nil
}

// changeRecorder is an fsm.Tx that records the changes of leases and of the incident.
type changeRecorder struct {
	fsm.Tx
	changes         []leaseChange
	incidentChanged bool
}

func (r *changeRecorder) PutValue(id onced.ID, old, v *fsm.Value) {
	r.incidentChanged = r.incidentChanged || id == replicas.IncidentID
	r.Tx.PutValue(id, old, v)
}

func (r *changeRecorder) PutRow(id onced.ID, old, row *fsm.Row) {
	if from, to := leaseEnd(old), leaseEnd(row); from != to {
		r.changes = append(r.changes, leaseChange{from, to})
	}
	r.Tx.PutRow(id, old, row)
}

// appliedIndex is the index of the last entry in the table. Readers can wait for it.
type appliedIndex struct {
	index atomic.Uint64

	mu      sync.Mutex
	changed chan struct{} // closed when index changes; nil if there are no waiters
}

func (a *appliedIndex) load() uint64 { return a.index.Load() }

func (a *appliedIndex) store(index uint64) {
	a.index.Store(index)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.changed != nil {
		close(a.changed)
		a.changed = nil
	}
}

// wait waits until the table contains the entry at index, or until ctx ends.
func (a *appliedIndex) wait(ctx context.Context, index uint64) error {
	for a.index.Load() < index {
		a.mu.Lock()
		if a.changed == nil {
			a.changed = make(chan struct{})
		}
		changed := a.changed
		a.mu.Unlock()
		if a.index.Load() >= index { // it may have changed before the channel existed
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// errBadEntry marks a failure that can be the same on every node, because a log entry causes it.
var errBadEntry = errors.New("keep the data directory, and follow docs/backup.md#an-entry-cannot-be-applied")

// badEntry returns the error for an entry that has failed. An entry from a newer release and a verdict have their own advice.
func badEntry(index uint64, cause error) error {
	if Refused(cause) {
		return cause
	}
	if errors.Is(cause, fsm.ErrDiverged) {
		return fmt.Errorf("%w; keep the data directory, and follow %s", cause, replicas.Guide)
	}
	return fmt.Errorf("entry %d cannot be applied: %w; %w", index, cause, errBadEntry)
}

// applyOrLocate applies entries in one write. If that fails, it applies them one by one. Nodes group entries differently,
// but this way, all of them name the same entry, and their tables have everything before it.
func (a *applier) applyOrLocate(logs []*raft.Log, responses []any) error {
	err := a.apply(logs, responses)
	switch {
	case err == nil, a.dir.Err() != nil, disk.Is(err): // No entry is at fault if the machine has failed.
		return err
	case len(logs) == 1:
		return badEntry(logs[0].Index, err)
	case a.table.Applied() >= logs[0].Index: // The write has happened, so it cannot be repeated.
		return err
	}
	for i := range logs {
		if err := a.applyOrLocate(logs[i:i+1], responses[i:i+1]); err != nil {
			return err
		}
	}
	return nil
}

// catchPanic turns a panic into an error, and logs its stack. It must be deferred.
func (a *applier) catchPanic(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("%v", cause)
		a.log.Error("the state machine has panicked", "error", *err, "stack", string(debug.Stack()))
	}
}
