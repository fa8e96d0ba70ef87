package store

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2"
)

// Restore replaces the table with the one in a stream, which comes from SnapshotStore.Open or Table.OpenBackup. It
// must be called on the state machine's goroutine. Readers see the old table until the new one is complete, and so
// does a node that crashes:
//
//  1. The files are written to table-<n+1>.tmp, and verified. Those of a received snapshot are linked instead.
//  2. The directory is renamed to table-<n+1>.
//  3. The new table is opened. Its applied index must not be below that of the stream.
//  4. CURRENT is replaced, so that it names the new table.
//  5. Readers switch to the new table. The old table and the received bytes are removed.
//
// After an error, the old table remains in use, unless the error has ended the process. A snapshot of this node's own
// log has no effect if the table already contains its entries.
func (d *Dir) Restore(r io.Reader) error {
	if err := d.snapshots.restore(r); err != nil {
		return fmt.Errorf("restoring the table: %w", err)
	}
	return nil
}

func (s *SnapshotStore) restore(r io.Reader) error {
	l, err := readLabel(r)
	if err != nil {
		return err
	}
	if l.kind == labelSnapshot && s.table.Applied() >= l.index {
		// A leader that is behind may send an old snapshot. Restoring it would put the table behind this node's newest
		// snapshot.
		err = s.table.Flush()
	} else if received := s.receivedFiles(l); received != "" {
		err = s.table.replace(l, func(dir string) error { return s.files.linkTable(received, dir) })
	} else {
		err = s.table.replace(l, func(dir string) error { return s.files.unpack(r, dir) })
	}
	if err != nil {
		return err
	}
	s.removeReceived(s.table.Applied())
	return nil
}

// replace replaces the table with the one of a stream. create must durably write its files to a new directory.
func (t *Table) replace(l label, create func(dir string) error) error {
	next, state, err := t.prepare(l, create)
	if err != nil {
		return err
	}
	// After an error here, only the next Open can tell which table is current. So it is fatal.
	err = t.files.guard.do("switching to the restored table", func() error { return t.files.setCurrent(next.name) })
	if err != nil {
		return errors.Join(err, next.Close())
	}
	old := t.swap(next, state)
	if old == nil {
		return errors.Join(ErrClosed, next.Close())
	}
	if err := old.Close(); err != nil {
		return fmt.Errorf("closing the old table: %w", err)
	}
	if err := t.files.RemoveAll(t.files.path(old.name)); err != nil {
		t.opts.log.Warn("could not remove the old table; the next start tries again", "name", old.name, "error", err)
	}
	return nil
}

// prepare creates a table next to the current one.
func (t *Table) prepare(l label, create func(dir string) error) (*db, tableState, error) {
	f := t.files
	n, _ := tableNumber(t.db.name) // only the state machine's goroutine changes it
	name := tableName(n + 1)
	path := f.path(name)
	if err := create(path + tmpSuffix); err != nil {
		return nil, tableState{}, errors.Join(err, f.RemoveAll(path+tmpSuffix))
	}
	if err := f.RemoveAll(path); err != nil { // from an earlier attempt
		return nil, tableState{}, fmt.Errorf("removing %s: %w", path, err)
	}
	if err := f.publish(path); err != nil {
		return nil, tableState{}, err
	}
	next, state, err := openDB(f, t.opts, name)
	if err != nil {
		return nil, tableState{}, errors.Join(err, f.RemoveAll(path))
	}
	if err := next.setIndex(l, &state); err != nil {
		return nil, tableState{}, errors.Join(err, next.Close(), f.RemoveAll(path))
	}
	return next, state, nil
}

// setIndex makes the applied index that of the stream, unless the table comes from this node's log.
func (d *db) setIndex(l label, state *tableState) error {
	if l.kind == labelSnapshot {
		if state.applied < l.index {
			return fmt.Errorf("%w: the snapshot has index %d, but its table has %d", ErrDamaged, l.index, state.applied)
		}
		return nil
	}
	state.applied, state.term = l.index, l.term
	if err := d.Set(metaKey, state.append(nil), pebble.NoSync); err != nil {
		return fmt.Errorf("writing the applied index: %w", err)
	}
	return d.flush()
}

// swap makes next the current table for readers, and returns the old one, or nil if the table is closed.
func (t *Table) swap(next *db, state tableState) *db {
	t.writes.Lock()
	defer t.writes.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil
	}
	old := t.db
	t.db = next
	t.state.Store(&state)
	return old
}

// catchUp restores the newest snapshot if the table is behind it. This happens after a crash between the end of a
// transfer and the call to Restore. Without the snapshot's data, catchUp returns ErrBehind.
func (s *SnapshotStore) catchUp() error {
	newest, ok := s.newest()
	if applied := s.table.Applied(); ok && applied < newest.Index {
		if newest.received == "" {
			return fmt.Errorf("%w: it ends at entry %d and snapshot %s at entry %d", ErrBehind, applied, newest.ID, newest.Index)
		}
		s.log.Info("restoring the table from a snapshot that was received before the last shutdown",
			"id", newest.ID, "applied", applied, "index", newest.Index)
		if err := s.restoreFrom(newest); err != nil {
			return fmt.Errorf("restoring the table from snapshot %s: %w", newest.ID, err)
		}
	}
	s.removeReceived(s.table.Applied())
	return nil
}

// restoreFrom restores received data. It first verifies the files, which may have been on the disk for a long time.
func (s *SnapshotStore) restoreFrom(snap snapshot) error {
	for _, read := range []func(io.Reader) error{verifyStream, s.restore} {
		r, err := s.openReceived(snap)
		if err != nil {
			return err
		}
		if err := errors.Join(read(r), r.Close()); err != nil {
			return err
		}
	}
	return nil
}

func verifyStream(r io.Reader) error {
	if _, err := readLabel(r); err != nil {
		return err
	}
	return verifyBody(r)
}
