package store

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/legacy"
)

// Errors of migrations.
var (
	// ErrNeedsMigration means that the first release, whose feature level is 1, has written the data.
	ErrNeedsMigration = errors.New("it was written by onced 0.1.0 and must be migrated")
	// ErrNoData means that a directory is not the data directory of a node.
	ErrNoData = errors.New("is not the data directory of a node")
)

// Directories that exist during a migration.
const (
	// stagedDir is the new data directory. Until UNFINISHED exists, every release removes it when it starts.
	stagedDir = "migration" + tmpSuffix
	// replacedDir has the old files from then on.
	replacedDir = "before-migration"
)

// MigrateOptions are the settings of PlanMigration. All are optional.
type MigrateOptions struct {
	Logger   *slog.Logger
	Progress Progress
	FS       vfs.FS // see Options; the old log is read without it
}

// MigrationState says what remains to be done with a data directory.
type MigrationState int

// The states of a data directory.
const (
	MigrationUnneeded    MigrationState = iota // the directory never had feature level 1
	MigrationPending                           // it has level 1
	MigrationInterrupted                       // the new files are complete, but not all are in their place
	MigrationDone
)

// Migration converts a data directory of feature level 1 to today's format. The node keeps its cluster, its log, and its
// vote. These are the steps:
//
//  1. A new data directory is written to migration.tmp, and verified. The old files are only read.
//  2. UNFINISHED is created. From then on, no release starts on the directory.
//  3. The old files move to before-migration, and the new ones take their place.
//  4. The directory is opened once. Then the old files and UNFINISHED are removed.
//
// After an interruption in step 1, the migration starts again. Later, it continues with step 3.
type Migration struct {
	State MigrationState

	files files
	opts  MigrateOptions
	lock  *os.File
}

// PlanMigration locks a data directory and determines its state. The caller must close the Migration.
func PlanMigration(path string, o MigrateOptions) (_ *Migration, err error) {
	defer func() { err = explain(path, WorkMigrate, err) }()
	if o.FS == nil {
		o.FS = vfs.Default
	}
	o.Progress = cmp.Or[Progress](o.Progress, noProgress{})
	m := &Migration{files: newFiles(o.FS, path, nil), opts: o}
	_, err = os.Stat(m.files.path(unfinishedFile))
	if errors.Is(err, fs.ErrNotExist) {
		_, err = os.Stat(m.files.path(raftDir))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s %w: %s does not exist", path, ErrNoData, m.files.path(raftDir))
	}
	if err != nil {
		return nil, err
	}
	if m.lock, err = lockDir(path); err != nil {
		return nil, err
	}
	if m.State, err = m.state(); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

func (m *Migration) state() (MigrationState, error) {
	work, err := m.files.read(m.files.path(unfinishedFile))
	switch name := strings.TrimSpace(string(work)); {
	case err == nil && Work(name) == WorkMigrate:
		return MigrationInterrupted, nil
	case err == nil:
		return 0, fmt.Errorf("opening %s: %w: finish onced %.20s with the release that started it", m.files.root, ErrUnfinished, name)
	case !errors.Is(err, fs.ErrNotExist):
		return 0, err
	case legacy.IsDir(m.files.root):
		return MigrationPending, nil
	}
	id, err := readIdentity(m.files)
	if id != nil && id.FormatVersion >= migratedFormat {
		return MigrationDone, nil
	}
	return MigrationUnneeded, err
}

// Close unlocks the directory.
func (m *Migration) Close() error { return m.lock.Close() }

// Run migrates the directory, unless its state says that nothing remains to be done.
func (m *Migration) Run() (err error) {
	defer func() { err = explain(m.files.root, WorkMigrate, err) }()
	if m.State == MigrationPending {
		staged := m.files.path(stagedDir)
		if err := m.stage(staged); err != nil {
			if errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrBehind) {
				err = fmt.Errorf("%w: %w", ErrDamaged, err)
			}
			return errors.Join(err, m.files.RemoveAll(staged))
		}
		if err := m.files.beginWork(WorkMigrate); err != nil {
			return err
		}
		m.State = MigrationInterrupted
	}
	if m.State == MigrationInterrupted {
		if err := m.install(); err != nil {
			return err
		}
		m.State = MigrationDone
	}
	return nil
}

func (m *Migration) openOptions() Options {
	return Options{
		Fatal:      func(error) {}, // each write also returns its error
		StallLimit: offlineStallLimit, Logger: m.opts.Logger, FS: m.opts.FS, Work: WorkMigrate,
	}
}

// stage writes the new data directory to path, and verifies it.
func (m *Migration) stage(path string) error {
	if err := m.files.RemoveAll(path); err != nil {
		return err
	}
	old, err := legacy.ReadDir(m.files.root)
	if err != nil {
		return err
	}
	if err := m.files.reserveSpace(sizeOf(m.files.root)); err != nil {
		return err
	}
	for _, step := range []func(*Dir) error{
		func(d *Dir) error { return d.migrateFrom(old, m.opts.Progress) },
		func(d *Dir) error { _, err := d.table.verify(m.opts.Progress); return err },
	} {
		d, err := Open(path, m.openOptions())
		if err != nil {
			return err
		}
		if err := errors.Join(step(d), d.Close()); err != nil {
			return err
		}
	}
	return m.files.syncDir(m.files.root)
}

// sizeOf returns the size of the files that can be read in a directory tree.
func sizeOf(dir string) (size int64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			size += info.Size()
		}
		return nil
	})
	return size
}

// migrateFrom fills a new directory with the content of an old one.
func (d *Dir) migrateFrom(old *legacy.Dir, p Progress) error {
	if err := d.migrateTable(old, p); err != nil {
		return err
	}
	if s := old.Snapshot; s.Index != 0 {
		sink, err := d.snapshots.Create(1, s.Index, s.Term, s.Configuration, s.ConfigurationIndex, nil)
		if err != nil {
			return err
		}
		if err := d.table.Snapshot().Persist(sink); err != nil {
			return err
		}
	}
	if err := d.migrateLog(old); err != nil {
		return err
	}
	for _, key := range []string{currentTermKey, voteTermKey, voteCandidate} {
		if value, ok := old.Stable[key]; ok {
			if err := d.stable.Set([]byte(key), value); err != nil {
				return err
			}
		}
	}
	if old.NodeID == "" {
		return nil
	}
	return d.SetIdentity(Identity{
		FormatVersion: migratedFormat, ClusterID: old.ClusterID, NodeID: old.NodeID, ServerID: legacy.ServerID(old.NodeID), Phase: Phase(old.Phase),
	})
}

// migrateTable converts the old table, or the one that the node had received and not restored yet.
func (d *Dir) migrateTable(old *legacy.Dir, p Progress) error {
	convert := func(t *legacy.Table) error {
		if t.Applied < old.Snapshot.Index {
			return fmt.Errorf("%w: it ends at entry %d and the newest snapshot at entry %d", ErrBehind, t.Applied, old.Snapshot.Index)
		}
		return d.table.convert(t, p)
	}
	err := d.table.readLegacyTable(old.Table, convert)
	if !errors.Is(err, ErrBehind) || old.Snapshot.Received == "" {
		return err
	}
	body, err := os.Open(old.Snapshot.Received)
	if err != nil {
		return err
	}
	defer body.Close()
	dir := d.files.path("received" + tmpSuffix) // The next Open removes it.
	if err := d.files.unpack(body, dir); err != nil {
		return err
	}
	return d.table.readLegacyTable(dir, convert)
}

func (d *Dir) migrateLog(old *legacy.Dir) error {
	var batch []*raft.Log
	size := 0
	err := old.ReadLog(func(entry *raft.Log) (err error) {
		batch = append(batch, entry)
		if size += len(entry.Data); size >= convertBatchBytes {
			err, batch, size = d.logs.StoreLogs(batch), nil, 0
		}
		return err
	})
	if err != nil {
		return err
	}
	return d.logs.StoreLogs(batch)
}

// install replaces the old files with those in stagedDir. It can be repeated after an interruption at any point: a file in
// the data directory is old for as long as stagedDir has one with its name.
func (m *Migration) install() error {
	f := m.files
	if err := f.MkdirAll(f.path(replacedDir), 0o700); err != nil {
		return err
	}
	names, err := f.List(f.root)
	if err != nil {
		return err
	}
	for _, name := range names {
		if n, ok := tableNumber(name); ok && n != 1 { // The new table is the first one.
			if err := f.move(name, f.root, f.path(replacedDir)); err != nil {
				return err
			}
		}
	}
	for _, name := range []string{tableName(1), currentFile, snapshotsDir, raftDir, identityFile} {
		staged, err := f.exists(f.path(stagedDir, name))
		if staged {
			err = f.move(name, f.root, f.path(replacedDir))
		}
		if staged && err == nil {
			err = f.move(name, f.path(stagedDir), f.root)
		}
		if err != nil {
			return err
		}
	}
	d, err := openLocked(f.root, m.openOptions(), nil)
	if err != nil {
		return err
	}
	if err := d.Close(); err != nil {
		return err
	}
	if err := f.RemoveAll(f.path(replacedDir)); err != nil {
		return err
	}
	if err := keepOwner(f.root, WorkMigrate); err != nil {
		return fmt.Errorf("setting the owner of the new files: %w", err)
	}
	return f.finishWork()
}

// move durably moves a file to another directory, if it exists.
func (f files) move(name, from, to string) error {
	if err := f.Rename(f.PathJoin(from, name), f.PathJoin(to, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(f.syncDir(to), f.syncDir(from))
}

// convertBatchBytes is the size of the writes that fill a converted table.
const convertBatchBytes = 1 << 20

// readLegacyTable calls read with the table of feature level 1 in a directory, which it does not change. It returns
// legacy.ErrOtherLevel for any other table.
func (t *Table) readLegacyTable(dir string, read func(*legacy.Table) error) error {
	if _, err := t.files.Stat(dir); err != nil {
		return err
	}
	options := pebbleOptions(t.files, t.opts)
	options.ReadOnly = true
	db, err := openPebble(t.files.guard, dir, options)
	if err == nil {
		var old *legacy.Table
		if old, err = legacy.ReadTable(db); err == nil {
			err = read(old)
		}
		err = errors.Join(err, closePebble(t.files.guard, db))
	}
	if pebble.IsCorruptionError(err) {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		return fmt.Errorf("reading table %s: %w: %s", dir, ErrDamaged, reason)
	}
	return err
}

// convert durably fills an empty table with the content of one of feature level 1.
func (t *Table) convert(old *legacy.Table, p Progress) error {
	t.writes.Lock()
	defer t.writes.Unlock()
	return t.use(func(d *db) error {
		w := &batchWriter{dueFloor: d.dueFloor}
		commit := func(limit int) error {
			if w.err != nil || len(w.data) < limit {
				return w.err
			}
			return t.write(w, tableState{applied: old.Applied, term: old.Term, meta: old.Meta})
		}
		p.Begin("convert", "records")
		done := 0
		err := old.EachRow(func(id onced.ID, row *fsm.Row) error {
			w.putRow(&txRow{id: id, row: row})
			done++
			if err := commit(convertBatchBytes); err != nil {
				return err
			}
			return p.Advance(done, old.Rows)
		})
		if err != nil {
			return err
		}
		err = old.EachCancel(func(id onced.ID, owner string, until int64) error {
			w.putCancel(&txCancel{txOwner: txOwner{id, owner}, until: until})
			return commit(convertBatchBytes)
		})
		for tenant, counts := range old.Counts {
			w.putCounts(&txCounts{tenant: tenant, counts: counts})
		}
		if err := errors.Join(err, commit(0)); err != nil {
			return err
		}
		return d.flush()
	})
}
