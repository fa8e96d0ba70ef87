package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/onced/onced/internal/disk"
)

var _ raft.StableStore = (*StableStore)(nil)

// errNotFound has the text that Raft expects for a missing key.
var errNotFound = errors.New("not found")

// Raft's keys. To record a vote, Raft writes voteTermKey and then voteCandidate.
const (
	voteTermKey    = "LastVoteTerm"
	voteCandidate  = "LastVoteCand"
	currentTermKey = "CurrentTerm"
)

// stableKey is the only key in the file. Its value is all of Raft's values, sealed with a checksum.
var stableKey = []byte("stable")

// StableStore stores Raft's term and vote in a bbolt file.
//
// It keeps the term of a vote in memory until Raft writes the candidate, and then writes both at once. If a node
// crashed after writing only the term, it would combine that term with the candidate of its previous vote, and could
// vote twice (raft#661).
type StableStore struct {
	bolt  stableStorage
	guard *guard

	mu       sync.Mutex
	values   map[string][]byte // the durable values; their bytes never change
	voteTerm []byte            // the term of a vote whose candidate is not known yet, or nil
}

// stableStorage is the part of raftboltdb.BoltStore that StableStore uses.
type stableStorage interface {
	Get(key []byte) ([]byte, error)
	Set(key, value []byte) error
	Close() error
}

// openStable opens stable.db, or creates it. A new file gets its name once it is complete.
func openStable(f files) (*StableStore, error) {
	path := f.path(stableFile)
	s := &StableStore{guard: f.guard, values: map[string][]byte{}}
	exists, err := f.exists(path)
	if err != nil {
		return nil, err
	}
	if !exists {
		if err := s.create(f, path); err != nil {
			return nil, fmt.Errorf("creating %s: %w", path, withErrno(err))
		}
	}
	if err := s.open(path); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *StableStore) create(f files, path string) error {
	bolt, err := raftboltdb.New(raftboltdb.Options{Path: path + tmpSuffix})
	if err != nil {
		return err
	}
	s.bolt = bolt
	if err := errors.Join(s.write(s.values), bolt.Close()); err != nil {
		return err
	}
	return f.publish(path)
}

// open opens the file and verifies its content.
func (s *StableStore) open(path string) error {
	err := withErrno(disk.ReadBolt(path, func() error { return s.read(path) }))
	switch {
	case err == nil:
		return nil
	case errors.Is(err, bolterrors.ErrTimeout):
		err = fmt.Errorf("%w: stop the process that has locked this file", ErrLocked)
	case !disk.Is(err) && !errors.Is(err, ErrDamaged): // bbolt has rejected the content.
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return fmt.Errorf("opening %s: %w", path, err)
}

func (s *StableStore) read(path string) error {
	bolt, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{Timeout: time.Second}})
	if err != nil {
		return err
	}
	s.bolt = bolt
	data, err := bolt.Get(stableKey)
	switch {
	case errors.Is(err, raftboltdb.ErrKeyNotFound):
		err = fmt.Errorf("%w: Raft's term and vote are missing", ErrDamaged)
	case err == nil:
		err = disk.Unseal(data, &s.values)
	}
	if err == nil {
		// If an earlier process failed to sync these values, they are only in the page cache.
		err = s.write(s.values)
	}
	if err != nil {
		return errors.Join(err, bolt.Close())
	}
	return nil
}

// write replaces all values in one transaction.
func (s *StableStore) write(values map[string][]byte) error {
	data, err := disk.Seal(values)
	if err != nil {
		return err
	}
	return withErrno(s.bolt.Set(stableKey, data))
}

// Set implements raft.StableStore. The value is durable when it returns nil.
func (s *StableStore) Set(key, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	values := maps.Clone(s.values)
	if s.voteTerm != nil && string(key) == voteCandidate {
		values[voteTermKey] = s.voteTerm
	}
	values[string(key)] = append([]byte{}, value...)
	err := s.guard.do("writing Raft's term and vote", func() error { return s.write(values) })
	if err != nil {
		return err
	}
	s.values = values
	if string(key) == voteCandidate {
		s.voteTerm = nil
	}
	return nil
}

// Get implements raft.StableStore. For a missing key it returns the error "not found".
func (s *StableStore) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok := s.values[string(key)]
	if !ok {
		return nil, errNotFound
	}
	return append([]byte{}, value...), nil
}

// SetUint64 implements raft.StableStore. The value is durable when it returns nil, except for LastVoteTerm, which
// becomes durable together with the next LastVoteCand.
func (s *StableStore) SetUint64(key []byte, value uint64) error {
	encoded := binary.BigEndian.AppendUint64(nil, value)
	if string(key) != voteTermKey {
		return s.Set(key, encoded)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.voteTerm = encoded
	return s.guard.err()
}

// GetUint64 implements raft.StableStore. For a missing key it returns the error "not found".
func (s *StableStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("reading %s: %w: it is %d bytes long, expected 8", key, ErrDamaged, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}

func (s *StableStore) close() error {
	if err := s.bolt.Close(); err != nil {
		return fmt.Errorf("closing Raft's term and vote: %w", err)
	}
	return nil
}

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
