package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/onced/onced/internal/crypt"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/internal/legacy"
)

// Errors that Open and other functions return. Their messages say what to do.
var (
	// ErrLocked means that another process uses the data directory.
	ErrLocked = errors.New("another process uses the data directory")
	// ErrNotWritable means that the data directory is read-only or full, or that this process lacks permission.
	ErrNotWritable = errors.New("the data directory is not writable")
	// ErrDamaged means that data on disk, or in a received snapshot, is incomplete or has changed.
	ErrDamaged = disk.ErrDamaged
	// ErrBehind means that the table lacks entries that are no longer in Raft's log.
	ErrBehind = errors.New("the table is behind Raft's log")
	// ErrUnfinished means that a command was interrupted, and must be repeated before a node can use the directory.
	ErrUnfinished = errors.New("an earlier command was interrupted")
	// ErrNotEmpty means that a directory to be created already has content.
	ErrNotEmpty = errors.New("is not empty")
	// ErrClosed means that the data directory has been closed.
	ErrClosed = errors.New("the data directory is closed")
)

// Options are the settings of Open.
type Options struct {
	// Fatal is called once, when a write that must become durable fails or stalls. It must end the process without
	// waiting for Close or Raft, because it may run on their goroutines. Required.
	Fatal func(error)
	// StallLimit is the maximum duration of a write. The default is 10 seconds, as several nodes may share one disk.
	StallLimit time.Duration
	// CacheBytes limits the memory for the filter of keys and for blocks of the table's files. The default is 64 MiB.
	CacheBytes int64
	// Logger is optional.
	Logger *slog.Logger
	// Work is set by commands that change the directory while no node uses it.
	Work Work
	// FS is the file system for everything except LOCK and Raft's term and vote. It defaults to the operating
	// system's.
	FS vfs.FS
	// Keys decrypt the table and the log. A new directory writes with the first one, and any other with the one that it had;
	// see Dir.UseKey. Open returns a *crypt.MissingKeyError if a file needs another one.
	Keys crypt.Ring
}

// Dir is an open data directory.
type Dir struct {
	files     files
	log       *slog.Logger
	lock      io.Closer
	health    io.Closer // the file system's watchdog
	logs      *LogStore
	stable    *StableStore
	table     *Table
	snapshots *SnapshotStore
	work      Work

	segmentSize int64 // of Raft's log

	diskSize atomic.Uint64 // the largest that MemoCapacity has seen

	keysMu sync.Mutex // held while the keys change

	identityMu sync.Mutex
	identity   *Identity // nil for a new directory

	closeOnce sync.Once
	closeErr  error
}

// Open opens the data directory at path, or creates it. Errors are one line that says what is wrong and what to do.
func Open(path string, o Options) (*Dir, error) {
	if o.Fatal == nil {
		return nil, errors.New("opening a data directory: Options.Fatal is required")
	}
	lock, err := lockDir(path)
	if errors.Is(err, ErrLocked) {
		return nil, fmt.Errorf("%w: stop that process first, or check the path", err)
	}
	if err != nil {
		return nil, err
	}
	return openLocked(path, o, lock)
}

// openLocked opens a directory that the caller has locked. Closing the directory closes lock, unless it is nil.
func openLocked(path string, o Options, lock io.Closer) (*Dir, error) {
	o.StallLimit = cmp.Or(o.StallLimit, 10*time.Second)
	o.CacheBytes = cmp.Or(o.CacheBytes, 64<<20)
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.FS == nil {
		o.FS = vfs.Default
	}
	g := newGuard(o.StallLimit, o.Fatal)
	g.explain = func(err error) error { return explain(path, o.Work, err) }
	disk, health := vfs.WithDiskHealthChecks(o.FS, o.StallLimit, nil, g.slow)
	spare := &ballast{files: files{FS: o.FS, root: path}}
	d := &Dir{files: newFiles(yieldingFS{disk, spare}, path, g), log: o.Logger, lock: lock, health: health, work: o.Work, segmentSize: segmentBytes}
	d.files.ballast = spare
	d.files.crypt.SetRing(o.Keys)
	memtable := uint64(tableMemtableBytes)
	if s, _ := d.Space(); s.Total > 0 { // On a small disk, one flush could take more than the floor of free space.
		memtable = min(memtable, max(s.Total/32, 1<<20))
	}
	if err := d.open(dbOptions{o.CacheBytes, memtable, o.Logger}); err != nil {
		return nil, errors.Join(g.explain(err), d.Close())
	}
	d.keepOwner()
	return d, nil
}

func (d *Dir) open(o dbOptions) error {
	if err := checkReadable(d.files.root); err != nil {
		return err
	}
	if err := d.checkUnfinished(); err != nil {
		return err
	}
	if legacy.IsDir(d.files.root) {
		return fmt.Errorf("opening %s: %w; stop all nodes, and run onced migrate for each one", d.files.root, ErrNeedsMigration)
	}
	// This releases the ballast, so that checkWritable has room. If it fails, checkWritable or openFiles reports the cause.
	_ = d.files.removeUnfinished(d.files.root)
	if err := d.files.checkWritable(); err != nil {
		return err
	}
	if d.work == WorkRestore { // before the directory looks like that of a new node
		if err := d.Begin(); err != nil {
			return err
		}
	}
	if err := d.openFiles(o); err != nil {
		return err
	}
	var err error
	if d.stable, err = openStable(d.files); err != nil {
		return err
	}
	return d.checkConsistency()
}

// openFiles opens everything except Raft's term and vote.
func (d *Dir) openFiles(o dbOptions) (err error) {
	if err := d.files.removeUnfinished(d.files.root); err != nil {
		return err
	}
	if d.identity, err = readIdentity(d.files); err != nil {
		return err
	}
	if d.table, err = openTable(d.files, o); err != nil {
		return err
	}
	if d.snapshots, err = openSnapshots(d.files, d.table, d.log); err != nil {
		return err
	}
	if err := d.snapshots.catchUp(); err != nil {
		return err
	}
	if err := d.files.makeDir(raftDir); err != nil {
		return err
	}
	d.logs, err = openLog(d.files, d.segmentSize, d.snapshots.LastIndex)
	return err
}

// checkConsistency returns an error if parts of the directory are missing. Otherwise, Raft could panic or vote twice.
func (d *Dir) checkConsistency() error {
	first, _ := d.logs.FirstIndex()
	last, _ := d.logs.LastIndex()
	newest, applied := d.snapshots.LastIndex(), d.table.Applied()
	if first > newest+1 {
		return fmt.Errorf("opening %s: %w: Raft's log begins at entry %d and the newest snapshot ends at entry %d",
			d.files.root, ErrBehind, first, newest)
	}
	// Raft writes its term before anything else.
	if _, err := d.stable.GetUint64([]byte(currentTermKey)); errors.Is(err, errNotFound) && max(last, newest, applied) > 0 {
		return fmt.Errorf("opening %s: %w: Raft's term and vote are missing, but its log ends at entry %d, "+
			"the table at %d, and the newest snapshot at %d",
			d.files.root, ErrDamaged, last, applied, newest)
	}
	return nil
}

// Logs returns Raft's log.
func (d *Dir) Logs() *LogStore { return d.logs }

// Stable returns Raft's term and vote.
func (d *Dir) Stable() *StableStore { return d.stable }

// Snapshots returns Raft's snapshots.
func (d *Dir) Snapshots() *SnapshotStore { return d.snapshots }

// Table returns the key table. Restore changes its content, but not the returned value.
func (d *Dir) Table() *Table { return d.table }

// BytesSinceSnapshot returns about how many bytes of Raft's log follow the newest snapshot.
func (d *Dir) BytesSinceSnapshot() int64 { return d.logs.BytesAfter(d.snapshots.LastIndex()) }

// Err returns the error that was passed to Options.Fatal, or nil.
func (d *Dir) Err() error { return d.files.guard.err() }

// Empty reports whether no node has ever used the directory.
func (d *Dir) Empty() bool {
	last, _ := d.logs.LastIndex()
	_, hasIdentity := d.Identity()
	_, err := d.stable.GetUint64([]byte(currentTermKey))
	return !hasIdentity && errors.Is(err, errNotFound) && max(last, d.snapshots.LastIndex(), d.table.Applied()) == 0
}

// Close flushes and closes the directory. Raft must have been shut down. After Options.Fatal was called, Close writes
// nothing, but waits for stalled writes. Further calls return the same error.
func (d *Dir) Close() error {
	d.closeOnce.Do(func() { d.closeErr = d.close() })
	return d.closeErr
}

func (d *Dir) close() error {
	var errs []error
	if d.table != nil {
		errs = append(errs, d.table.close())
	}
	if d.stable != nil {
		errs = append(errs, d.stable.close())
	}
	if d.logs != nil {
		errs = append(errs, d.logs.close())
	}
	if d.health != nil { // not on a file system in memory
		d.keepOwner()
	}
	for _, c := range []io.Closer{d.health, d.lock} {
		if c != nil {
			errs = append(errs, c.Close())
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("closing %s: %w", d.files.root, err)
	}
	return nil
}

// lockDir creates the data directory if it is missing, and locks it until the returned file is closed.
func lockDir(path string) (_ *os.File, err error) {
	defer func() { err = disk.ExplainIn(path, err) }()
	if err := disk.MkdirAll(path); err != nil {
		return nil, fmt.Errorf("creating data directory %s: %w", path, err)
	}
	name := filepath.Join(path, lockFile)
	file, err := os.OpenFile(name, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, notWritable(path, err)
	}
	err = unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errors.Join(fmt.Errorf("opening %s: %w", path, ErrLocked), file.Close())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("locking %s: %w", name, err), file.Close())
	}
	return file, nil
}

// checkWritable writes a test file. Permissions and free space do not reliably predict whether a write succeeds.
func (f files) checkWritable() error {
	name := f.path("probe" + tmpSuffix)
	err := f.writeSynced(name, make([]byte, 64<<10)) // more than one block, to notice a full disk
	if err == nil {
		err = f.Remove(name)
	}
	if err != nil {
		_ = f.RemoveAll(name)
		return notWritable(f.root, err)
	}
	return nil
}

// notWritable returns an ErrNotWritable with the reason, in one line. If the process or the machine has reached a limit,
// the directory is not at fault, and notWritable returns only the reason.
func notWritable(path string, err error) error {
	if call, ok := errors.AsType[*fs.PathError](err); ok {
		err = call
	} else if errno, ok := errors.AsType[syscall.Errno](err); ok {
		err = errno
	}
	if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) {
		return fmt.Errorf("opening %s: %w", path, err)
	}
	return fmt.Errorf("opening %s: %w: %w", path, ErrNotWritable, err)
}

// Work is a command that changes a data directory while no node uses it.
//
// Begin creates the file UNFINISHED before the first change, and Finish removes it after the last one. While it exists,
// Open returns ErrUnfinished, unless it is called for the same work.
type Work string

const (
	WorkRestore Work = "restore" // creates the directory from a backup; Open calls Begin
	WorkRecover Work = "recover" // makes the node the only member of a new cluster
	WorkMigrate Work = "migrate" // converts the directory from feature level 1
)

const unfinishedFile = "UNFINISHED"

func (d *Dir) checkUnfinished() error {
	data, err := d.files.read(d.files.path(unfinishedFile))
	work := Work(strings.TrimSpace(string(data)))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil || work == d.work:
		return err
	case work == WorkRestore:
		return fmt.Errorf("opening %s: %w: empty it and run onced restore again", d.files.root, ErrUnfinished)
	}
	return fmt.Errorf("opening %s: %w: run onced %.20s again", d.files.root, ErrUnfinished, string(work))
}

// Begin marks the directory as unfinished.
func (d *Dir) Begin() error { return d.files.beginWork(d.work) }

func (f files) beginWork(work Work) error {
	if err := f.replace(f.path(unfinishedFile), []byte(string(work)+"\n")); err != nil {
		return fmt.Errorf("marking %s as unfinished: %w", f.root, err)
	}
	return nil
}

// Finish removes the mark. From now on, a node can use the directory.
func (d *Dir) Finish() error { return d.files.finishWork() }

func (f files) finishWork() error {
	if err := errors.Join(f.Remove(f.path(unfinishedFile)), f.syncDir(f.root)); err != nil {
		return fmt.Errorf("marking %s as finished: %w", f.root, err)
	}
	return nil
}
