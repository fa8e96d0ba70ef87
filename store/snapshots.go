package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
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

// Sending reports whether a snapshot is being sent to a member, or was sent so recently that the member may still
// need the log entries after it. It allows as much time for that as the transfer took. Nodes do not call it,
// because package catchup follows the progress of each member.
func (s *SnapshotStore) Sending() bool { return s.transfer.active() }

// transfers keeps track of the snapshots that are being read.
type transfers struct {
	mu    sync.Mutex
	open  int
	until time.Time // when the last member should have caught up
}

// begin starts a transfer, which lasts until the caller calls end.
func (t *transfers) begin() (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open++
	began := time.Now()
	return sync.OnceFunc(func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.open--
		now := time.Now()
		if until := now.Add(now.Sub(began)); until.After(t.until) {
			t.until = until
		}
	})
}

func (t *transfers) active() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open > 0 || time.Now().Before(t.until)
}

// The data of a received snapshot, in its directory. The files are unpacked as they arrive, and become those of the new
// table, so that the node needs space for only one copy.
const (
	unpackedDir  = "files"
	checksumFile = "checksum" // of the body that the files come from
	stateFile    = "state"    // the whole body; earlier releases wrote it instead of the other two
)

// unpacker unpacks the body that is written to it.
type unpacker struct {
	*io.PipeWriter
	done chan struct{}
	err  error // valid after done is closed
}

// startUnpacker returns an unpacker for the directory of a snapshot. The caller must call finish.
func (f files) startUnpacker(dir string) *unpacker {
	r, w := io.Pipe()
	u := &unpacker{PipeWriter: w, done: make(chan struct{})}
	go func() {
		defer close(u.done)
		u.err = f.unpackReceived(r, dir)
		r.CloseWithError(u.err)
	}()
	return u
}

// finish ends the body. The files are complete and durable if it returns nil.
func (u *unpacker) finish() error {
	_ = u.Close() // It cannot fail.
	<-u.done
	return u.err
}

func (f files) unpackReceived(r io.Reader, dir string) error {
	var tail lastBytes
	if err := f.unpack(io.TeeReader(r, &tail), f.PathJoin(dir, unpackedDir)); err != nil {
		return err
	}
	if err := checkStreamEnd(r); err != nil {
		return err
	}
	return f.writeSynced(f.PathJoin(dir, checksumFile), tail)
}

// lastBytes keeps the end of a body, which is its checksum.
type lastBytes []byte

func (l *lastBytes) Write(p []byte) (int, error) {
	b := append(*l, p[max(0, len(p)-sumSize):]...)
	*l = append(b[:0], b[max(0, len(b)-sumSize):]...)
	return len(p), nil
}

// findReceived looks for received data in a snapshot's directory. It returns unpackedDir, stateFile, or "".
func (f files) findReceived(dir string) (string, error) {
	for _, name := range []string{unpackedDir, stateFile} {
		if exists, err := f.exists(f.PathJoin(dir, name)); exists || err != nil {
			return name, err
		}
	}
	return "", nil
}

// openReceived returns the received data of a snapshot as a stream, with the checksum that it arrived with.
func (s *SnapshotStore) openReceived(snap snapshot) (*stream, error) {
	path := s.files.PathJoin(s.dir(snap.ID), snap.received)
	if snap.received == stateFile {
		file, err := s.files.Open(path)
		if err != nil {
			return nil, err
		}
		return &stream{
			Reader: io.MultiReader(bytes.NewReader(snap.label().encode()), io.LimitReader(file, snap.StateBytes)),
			size:   int64(labelSize) + snap.StateBytes,
			close:  file.Close,
		}, nil
	}
	sum, err := s.files.read(s.files.PathJoin(s.dir(snap.ID), checksumFile))
	if err != nil {
		return nil, err
	}
	st, err := newStream(s.files, snap.label(), path, func() error { return nil })
	if err != nil {
		return nil, err
	}
	st.Reader = io.MultiReader(io.LimitReader(st.Reader, st.size-sumSize), bytes.NewReader(sum))
	return st, nil
}

// receivedFiles returns the directory into which the stream labeled l was unpacked. It returns "" for any other stream.
func (s *SnapshotStore) receivedFiles(l label) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, snap := range s.list {
		if snap.received == unpackedDir && snap.label() == l {
			return s.files.PathJoin(s.dir(snap.ID), unpackedDir)
		}
	}
	return ""
}

// linkTable durably creates the directory to with the files of the table in from, which stays as it is. It links the
// large files, which Pebble never changes.
func (f files) linkTable(from, to string) error {
	list, err := f.listFiles(from)
	if err != nil {
		return err
	}
	if err := errors.Join(f.RemoveAll(to), f.MkdirAll(to, 0o700)); err != nil {
		return fmt.Errorf("creating %s: %w", to, err)
	}
	for _, file := range list {
		create := vfs.Copy
		if strings.HasSuffix(file.name, ".sst") {
			create = vfs.LinkOrCopy
		}
		if err := create(f.FS, f.PathJoin(from, file.name), f.PathJoin(to, file.name)); err != nil {
			return fmt.Errorf("adding %s to %s: %w", file.name, to, err)
		}
	}
	return f.syncDir(to)
}

// removeReceived removes the received data that the table on disk already contains.
func (s *SnapshotStore) removeReceived(applied uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.list {
		snap := &s.list[i]
		if snap.received == "" || snap.Index > applied {
			continue
		}
		for _, name := range []string{snap.received, checksumFile} {
			if err := s.files.RemoveAll(s.files.PathJoin(s.dir(snap.ID), name)); err != nil {
				s.log.Warn("could not remove the data of a restored snapshot", "id", snap.ID, "error", err)
			}
		}
		snap.received = ""
	}
}
