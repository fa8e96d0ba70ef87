package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

const (
	commitMarkFile = "COMMITTED"
	commitMarkSize = 24 // index, term, and checksum
)

// CommitMark records the last log entry that is known to be committed. The table knows it too, but loses its latest
// changes when the process is killed.
//
// Set does not sync, so the mark survives the end of the process, but after a power failure it is only as new as the last
// Sync. A mark that is missing, torn, or from another cluster reads as zero. It does not use Options.FS, whose files do
// not allow a write during a sync.
type CommitMark struct {
	file    *os.File
	cluster string
	dirty   atomic.Bool
}

// OpenCommitMark opens or creates the mark of the directory's cluster. The caller must close it.
func (d *Dir) OpenCommitMark() (*CommitMark, error) {
	file, err := os.OpenFile(d.files.path(commitMarkFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening the commit mark: %w", err)
	}
	id, _ := d.Identity()
	return &CommitMark{file: file, cluster: id.ClusterID}, nil
}

func (m *CommitMark) encode(index, term uint64) (b [commitMarkSize]byte) {
	binary.BigEndian.PutUint64(b[0:], index)
	binary.BigEndian.PutUint64(b[8:], term)
	var sum xxhash.Digest
	sum.Reset()
	_, _ = sum.Write(b[:16])
	_, _ = sum.WriteString(m.cluster)
	binary.BigEndian.PutUint64(b[16:], sum.Sum64())
	return b
}

// Get returns the entry's index and term, or zeros.
func (m *CommitMark) Get() (index, term uint64) {
	var b [commitMarkSize]byte
	_, err := m.file.ReadAt(b[:], 0)
	index, term = binary.BigEndian.Uint64(b[0:]), binary.BigEndian.Uint64(b[8:])
	if err != nil || b != m.encode(index, term) {
		return 0, 0
	}
	return index, term
}

// Set replaces the mark.
func (m *CommitMark) Set(index, term uint64) error {
	b := m.encode(index, term)
	if _, err := m.file.WriteAt(b[:], 0); err != nil {
		return fmt.Errorf("writing the commit mark: %w", err)
	}
	m.dirty.Store(true)
	return nil
}

// Sync makes the mark durable if it has changed. It may be called during Set.
func (m *CommitMark) Sync() error {
	if !m.dirty.Swap(false) {
		return nil
	}
	return m.file.Sync()
}

// Close syncs and closes the mark.
func (m *CommitMark) Close() error { return errors.Join(m.Sync(), m.file.Close()) }

// LastApplied returns Applied and AppliedTerm of the same moment.
func (t *Table) LastApplied() (index, term uint64) {
	s := t.state.Load()
	return s.applied, s.term
}
