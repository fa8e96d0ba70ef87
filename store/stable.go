package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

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
