package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/internal/disk"
)

var _ raft.SnapshotStore = (*SnapshotStore)(nil)

const (
	snapshotsDir = "snapshots"
	metaFile     = "meta.json"
	maxSnapshots = 2
)

// SnapshotStore stores Raft's snapshots.
//
// A snapshot that this node takes contains no data. Its meta.json records that the table on disk contains all entries
// up to an index, and Open streams the current table. A snapshot received from another node keeps its data until it
// is restored.
type SnapshotStore struct {
	files    files
	table    *Table
	log      *slog.Logger
	transfer transfers

	mu   sync.Mutex
	list []snapshot // newest first
	seq  uint64     // of the newest ID
}

// snapshot is the content of meta.json.
type snapshot struct {
	FormatVersion      int                  `json:"format_version"`
	ID                 string               `json:"id"`
	Seq                uint64               `json:"seq"` // orders snapshots with the same index
	Index              uint64               `json:"index"`
	Term               uint64               `json:"term"`
	Version            raft.SnapshotVersion `json:"raft_version"`
	Configuration      raft.Configuration   `json:"configuration"`
	ConfigurationIndex uint64               `json:"configuration_index"`
	StateBytes         int64                `json:"state_bytes"` // the size of the received body; 0 for a snapshot of this node
	Rebase             bool                 `json:"rebase"`      // whether the body comes from another log, see labelRebase

	received string // the name of the received data in the snapshot's directory; "" if it does not exist
}

// label returns the label of the received data.
func (s snapshot) label() label {
	if s.Rebase {
		return label{labelRebase, s.Index, s.Term}
	}
	return label{labelSnapshot, s.Index, s.Term}
}

func (s snapshot) raftMeta() *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version: s.Version, ID: s.ID, Index: s.Index, Term: s.Term,
		Configuration: s.Configuration.Clone(), ConfigurationIndex: s.ConfigurationIndex,
	}
}

// openSnapshots reads all snapshots, and removes unfinished ones.
func openSnapshots(f files, t *Table, log *slog.Logger) (*SnapshotStore, error) {
	s := &SnapshotStore{files: f, table: t, log: log}
	if err := f.makeDir(snapshotsDir); err != nil {
		return nil, err
	}
	dir := f.path(snapshotsDir)
	names, err := f.List(dir)
	if err != nil {
		return nil, fmt.Errorf("listing %s: %w", dir, err)
	}
	for _, name := range names {
		snap, err := readSnapshot(f, f.PathJoin(dir, name))
		if err != nil {
			return nil, err
		}
		s.insert(snap)
	}
	return s, nil
}

func readSnapshot(f files, dir string) (snapshot, error) {
	var s snapshot
	data, err := f.read(f.PathJoin(dir, metaFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, fmt.Errorf("reading snapshot %s: %w: %s is missing", dir, ErrDamaged, metaFile)
	}
	if err != nil {
		return s, err
	}
	if err := disk.Unseal(data, &s); err != nil {
		return s, fmt.Errorf("reading %s: %w", f.PathJoin(dir, metaFile), err)
	}
	switch {
	case s.FormatVersion != FormatVersion:
		return s, fmt.Errorf("snapshot %s has format version %d; this release reads version %d", dir, s.FormatVersion, FormatVersion)
	case s.ID != f.PathBase(dir) || s.Index == 0:
		return s, fmt.Errorf("reading snapshot %s: %w: its ID is %q and its index %d", dir, ErrDamaged, s.ID, s.Index)
	}
	s.received, err = f.findReceived(dir)
	return s, err
}

// insert adds a snapshot to the sorted list. The caller holds mu, or has the only reference.
func (s *SnapshotStore) insert(snap snapshot) {
	s.list = append(s.list, snap)
	slices.SortFunc(s.list, func(a, b snapshot) int {
		return cmp.Or(cmp.Compare(b.Index, a.Index), cmp.Compare(b.Seq, a.Seq))
	})
	s.seq = max(s.seq, snap.Seq)
}

func (s *SnapshotStore) dir(id string) string { return s.files.path(snapshotsDir, id) }

// newest returns the newest snapshot, or false if there is none.
func (s *SnapshotStore) newest() (snapshot, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.list) == 0 {
		return snapshot{}, false
	}
	return s.list[0], true
}

// LastIndex returns the index of the newest snapshot, or 0.
func (s *SnapshotStore) LastIndex() uint64 {
	newest, _ := s.newest()
	return newest.Index
}

// List implements raft.SnapshotStore. It returns the newest snapshot first, without sizes.
func (s *SnapshotStore) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var metas []*raft.SnapshotMeta
	for _, snap := range s.list {
		metas = append(metas, snap.raftMeta())
	}
	return metas, nil
}

// Open implements raft.SnapshotStore. The stream may include entries after the snapshot's index.
func (s *SnapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, st, err := s.open(id)
	if err != nil {
		return nil, nil, fmt.Errorf("opening snapshot %s: %w", id, err)
	}
	meta.Size = st.size
	end, closeStream := s.transfer.begin(), st.close
	st.close = func() error { end(); return closeStream() }
	return meta, st, nil
}

func (s *SnapshotStore) open(id string) (*raft.SnapshotMeta, *stream, error) {
	snap, received, err := s.find(id)
	if err != nil || received != nil {
		return snap.raftMeta(), received, err
	}
	if applied := s.table.Applied(); applied < snap.Index {
		return nil, nil, fmt.Errorf("%w: it ends at entry %d, but the snapshot ends at entry %d", ErrBehind, applied, snap.Index)
	}
	// Not labelRebase, even if the snapshot was received as one: the table may have later entries of this node's log.
	st, err := s.table.stream(label{labelSnapshot, snap.Index, snap.Term})
	return snap.raftMeta(), st, err
}

// find returns a snapshot, and its received data if that still exists.
func (s *SnapshotStore) find(id string) (snapshot, *stream, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.list, func(snap snapshot) bool { return snap.ID == id })
	if i < 0 {
		return snapshot{}, nil, errors.New("it does not exist")
	}
	snap := s.list[i]
	if snap.received == "" {
		return snap, nil, nil
	}
	received, err := s.openReceived(snap)
	return snap, received, err
}

// add adds a durable snapshot, and removes the oldest ones.
func (s *SnapshotStore) add(snap snapshot) {
	if snap.received == "" {
		s.removeReceived(snap.Index)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.insert(snap)
	for i := len(s.list) - 1; i >= maxSnapshots; i-- {
		old := s.list[i]
		if old.ID == snap.ID {
			continue // Raft opens it next, even if it is older than the others
		}
		if err := s.remove(old.ID); err != nil {
			s.log.Warn("could not remove an old snapshot", "id", old.ID, "error", err)
		}
		s.list = slices.Delete(s.list, i, i+1)
	}
}

// remove removes a snapshot. It renames the directory first, since a partly removed snapshot would look damaged.
func (s *SnapshotStore) remove(id string) error {
	dir := s.dir(id)
	if err := s.files.Rename(dir, dir+tmpSuffix); err != nil {
		return err
	}
	return errors.Join(s.files.syncDir(s.files.path(snapshotsDir)), s.files.RemoveAll(dir+tmpSuffix))
}
