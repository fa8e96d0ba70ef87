package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"runtime"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/disk"
)

// pebbleFormat is pinned, so that an upgraded node can be downgraded again.
const pebbleFormat = pebble.FormatTableFormatV6

// dbOptions are the settings of the table's database that differ in tests.
type dbOptions struct {
	cacheBytes    int64
	memtableBytes uint64
	log           *slog.Logger
}

// blockBytes returns the part of the cache that always keeps blocks of the table's files. It is small, because new keys need none.
func (o dbOptions) blockBytes() int64 { return max(o.cacheBytes/32, min(o.cacheBytes/2, 16<<20)) }

// filterBytes returns the largest size of the filter of keys. The cache has room for two.
func (o dbOptions) filterBytes() int64 { return (o.cacheBytes - o.blockBytes()) / 2 }

// pebbleOptions returns settings that limit memory to the cache and four memtables, regardless of the number of keys.
func pebbleOptions(f files, d dbOptions) *pebble.Options {
	o := &pebble.Options{
		FS:                          compactionFS{f.tableFS(), f.ballast},
		FormatMajorVersion:          pebbleFormat,
		CacheSize:                   d.blockBytes() + 2*int64(d.memtableBytes), // Pebble counts its memtables, of which it keeps two
		MaxOpenFiles:                512,
		MemTableSize:                d.memtableBytes,
		MemTableStopWritesThreshold: 4,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		BytesPerSync:                1 << 20,
		Logger:                      pebbleLogger{f.guard, d},
		EventListener: &pebble.EventListener{
			DataCorruption: func(pebble.DataCorruptionInfo) {}, // the reader gets an error; the default is Fatalf
			BackgroundError: func(err error) {
				if !errors.Is(err, ErrNoSpace) { // Pebble discards the output of that compaction, and tries again later.
					f.guard.trip(fmt.Errorf("writing the table: %w", pebbleError(err)))
				}
			},
			WriteStallBegin: func(i pebble.WriteStallBeginInfo) {
				d.log.Warn("writes are delayed until the table catches up", "reason", i.Reason)
			},
		},
	}
	return o
}

// openPebble opens or creates a database. It uses a separate goroutine, which Fatalf may end. Pebble may panic, and
// may wait forever if one of its background goroutines fails.
func openPebble(g *guard, path string, o *pebble.Options) (*pebble.DB, error) {
	if err := g.err(); err != nil {
		return nil, err
	}
	o.FS = fatalDirSyncFS{o.FS, path, o.Logger}
	type result struct {
		db  *pebble.DB
		err error
	}
	done := make(chan result, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				err, ok := p.(error)
				if !ok {
					err = fmt.Errorf("%v", p)
				}
				g.lost.Store(true)
				g.trip(fmt.Errorf("opening %s: %w", path, pebbleError(err)))
			}
		}()
		if !o.ReadOnly {
			if err := o.FS.MkdirAll(path, 0o700); err != nil { // Pebble would make the directory readable for all users
				done <- result{nil, err}
				return
			}
		}
		db, err := pebble.Open(path, o)
		done <- result{db, err}
	}()
	select {
	case r := <-done:
		return r.db, r.err
	case <-g.ended:
		go func() {
			if r := <-done; r.db != nil {
				_ = closePebble(g, r.db)
			}
		}()
		return nil, g.err()
	}
}

// closePebble closes a database, unless one of its goroutines has ended in the middle of its work: Pebble would wait
// for it forever.
func closePebble(g *guard, db *pebble.DB) error {
	if g.lost.Load() {
		return nil
	}
	return db.Close()
}

// fatalDirSyncFS calls Fatalf if syncing the directory of a database fails. Pebble would panic, possibly on a goroutine of
// its own, and the process would end with a stack trace instead of the cause.
type fatalDirSyncFS struct {
	vfs.FS
	dir string
	log pebble.Logger
}

func (f fatalDirSyncFS) OpenDir(name string) (vfs.File, error) {
	dir, err := f.FS.OpenDir(name)
	if err != nil || name != f.dir {
		return dir, err
	}
	return fatalSyncDir{dir, f.log}, nil
}

func (f fatalDirSyncFS) Unwrap() vfs.FS { return f.FS }

type fatalSyncDir struct {
	vfs.File
	log pebble.Logger
}

func (d fatalSyncDir) Sync() error {
	if err := d.File.Sync(); err != nil {
		d.log.Fatalf("syncing its directory: %w", err)
	}
	return nil
}

// pebbleError adds ErrDamaged to an error of Pebble if a file is missing or has changed. A file that could not be read
// is not damaged, even if Pebble says so.
func pebbleError(err error) error {
	if errors.Is(err, ErrDamaged) {
		return err
	}
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil { // The text of err has several lines.
		err = info.Details
	}
	switch err = withErrno(err); {
	case errors.Is(err, syscall.EAGAIN): // Pebble's own lock, which matters if someone has removed LOCK.
		return fmt.Errorf("%w: stop that process first: %w", ErrLocked, err)
	case systemFailed(err):
		return err
	case pebble.IsCorruptionError(err), errors.Is(err, fs.ErrNotExist), errors.Is(err, io.ErrUnexpectedEOF),
		strings.Contains(err.Error(), "size mismatch"): // Pebble has no error value for a truncated file.
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	return err
}

// pebbleLogger writes Pebble's messages to the node's log.
type pebbleLogger struct {
	guard *guard
	dbOptions
}

func (l pebbleLogger) Infof(format string, args ...any) {
	l.log.Debug(fmt.Sprintf(format, args...))
}

func (l pebbleLogger) Errorf(format string, args ...any) {
	l.log.Error(fmt.Sprintf(format, args...))
}

// Fatalf must not return, because Pebble cannot continue, for example after it could not write a manifest.
// Options.Fatal normally ends the process. If it returns, only this goroutine ends, and nothing may wait for it.
func (l pebbleLogger) Fatalf(format string, args ...any) {
	l.guard.lost.Store(true)
	err := fmt.Errorf(format, args...)
	for _, arg := range args {
		if cause, ok := arg.(error); ok && disk.Is(cause) { // The format would drop its path, or add a stack trace.
			err = cause
		}
	}
	l.guard.trip(fmt.Errorf("writing the table: %w", pebbleError(err)))
	runtime.Goexit()
}
