package store

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/disk"
)

var (
	_ raft.FSMSnapshot  = (*tableSnapshot)(nil)
	_ raft.SnapshotSink = (*sink)(nil)
)

// tableSnapshot is a snapshot of the state machine. The data stays in the table.
type tableSnapshot struct{ table *Table }

// Snapshot returns a snapshot for raft.FSM.Snapshot. It must be called on the state machine's goroutine, once all
// entries that Raft has passed to the state machine are committed to the table.
func (t *Table) Snapshot() raft.FSMSnapshot { return &tableSnapshot{t} }

// Persist implements raft.FSMSnapshot. It flushes the table and copies no data.
func (s *tableSnapshot) Persist(to raft.SnapshotSink) error {
	k, ok := to.(*sink)
	if !ok {
		return errors.Join(fmt.Errorf("taking snapshot %s: it belongs to another store", to.ID()), to.Cancel())
	}
	if err := s.table.flushUpTo(k.snap.Index, k.snap.Term); err != nil {
		return errors.Join(fmt.Errorf("taking snapshot %s: %w", k.ID(), err), k.Cancel())
	}
	k.flushed = true
	return k.Close()
}

// Release implements raft.FSMSnapshot.
func (s *tableSnapshot) Release() {}

// flushUpTo raises the table's applied index to at least index, and flushes the table. Raft does not pass all entries
// to the state machine, such as barriers, so the table can be at an earlier index than the snapshot.
func (t *Table) flushUpTo(index, term uint64) error {
	if err := t.advance(index, term); err != nil {
		return err
	}
	if err := t.Flush(); err != nil {
		return err
	}
	if applied := t.Applied(); applied < index {
		return fmt.Errorf("%w: it ends at entry %d, but the snapshot ends at entry %d", ErrBehind, applied, index)
	}
	return nil
}

// sink creates a snapshot, in a directory that gets its final name in Close. Raft either passes it to
// tableSnapshot.Persist, or writes the stream of another node to it.
type sink struct {
	store *SnapshotStore
	snap  snapshot
	tmp   string // the unfinished directory

	flushed bool // whether the table on disk has all entries up to the index

	label []byte    // the first bytes of the stream
	body  *unpacker // receives the rest

	done     bool
	canceled bool
}

// Create implements raft.SnapshotStore. It writes nothing to disk.
func (s *SnapshotStore) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if version != 1 {
		return nil, fmt.Errorf("creating a snapshot: version %d is not supported", version)
	}
	if index == 0 {
		return nil, errors.New("creating a snapshot: its index is 0")
	}
	s.mu.Lock()
	s.seq++
	seq := s.seq
	s.mu.Unlock()
	id := fmt.Sprintf("%d-%d-%d", term, index, seq)
	k := &sink{store: s, tmp: s.dir(id) + tmpSuffix, snap: snapshot{
		FormatVersion: FormatVersion, ID: id, Seq: seq, Index: index, Term: term,
		Version: version, Configuration: configuration.Clone(), ConfigurationIndex: configurationIndex,
	}}
	return k, nil
}

// ID implements raft.SnapshotSink.
func (k *sink) ID() string { return k.snap.ID }

// Write implements raft.SnapshotSink. It expects a stream from SnapshotStore.Open or Table.OpenBackup.
func (k *sink) Write(p []byte) (int, error) {
	if err := k.write(p); err != nil {
		return 0, fmt.Errorf("writing snapshot %s: %w", k.snap.ID, err)
	}
	return len(p), nil
}

func (k *sink) write(p []byte) error {
	if k.done {
		return errors.New("it is closed")
	}
	if k.body == nil {
		n := min(len(p), labelSize-len(k.label))
		k.label, p = append(k.label, p[:n]...), p[n:]
		if len(k.label) < labelSize {
			return nil
		}
		if err := k.startBody(); err != nil {
			return err
		}
	}
	n, err := k.body.Write(p)
	k.snap.StateBytes += int64(n)
	return err
}

// startBody verifies the label, and begins to unpack the body.
func (k *sink) startBody() error {
	l, err := decodeLabel(k.label)
	if err != nil {
		return err
	}
	// A stream that was created for another index is a backup of another log.
	k.snap.Rebase = l != label{labelSnapshot, k.snap.Index, k.snap.Term}
	k.body, k.snap.received = k.store.files.startUnpacker(k.tmp), unpackedDir
	return nil
}

// Close implements raft.SnapshotSink. The snapshot is durable when it returns nil, and does not exist after an error.
func (k *sink) Close() error {
	if k.canceled {
		return fmt.Errorf("closing snapshot %s: it was canceled", k.snap.ID)
	}
	if k.done {
		return nil
	}
	if err := k.finish(); err != nil {
		return errors.Join(fmt.Errorf("closing snapshot %s: %w", k.snap.ID, err), k.Cancel())
	}
	k.done = true
	k.store.add(k.snap)
	return nil
}

func (k *sink) finish() error {
	switch {
	case k.body != nil:
		if err := k.body.finish(); err != nil {
			return err
		}
	case len(k.label) > 0:
		return fmt.Errorf("%w: it is truncated", ErrDamaged)
	case !k.flushed:
		return errors.New("it has no data")
	}
	data, err := disk.Seal(k.snap)
	if err != nil {
		return err
	}
	f := k.store.files
	if err := f.MkdirAll(k.tmp, 0o700); err != nil {
		return err
	}
	if err := f.writeSynced(f.PathJoin(k.tmp, metaFile), data); err != nil {
		return err
	}
	if err := f.syncDir(k.tmp); err != nil {
		return err
	}
	return f.publish(k.store.dir(k.snap.ID))
}

// Cancel implements raft.SnapshotSink. It removes the snapshot.
func (k *sink) Cancel() error {
	if k.done {
		return nil
	}
	k.done, k.canceled = true, true
	var errs []error
	if k.body != nil {
		_ = k.body.finish() // Its files are removed below.
	}
	// If only the last sync failed, the directory already has its final name.
	if exists, err := k.store.files.exists(k.store.dir(k.snap.ID)); exists || err != nil {
		errs = append(errs, err, k.store.remove(k.snap.ID))
	}
	errs = append(errs, k.store.files.RemoveAll(k.tmp))
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("canceling snapshot %s: %w", k.snap.ID, err)
	}
	return nil
}
