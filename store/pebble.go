package store

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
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

// filterBytes returns the largest size of the filter of keys. The cache has room for two. The filters of memos can take that of one.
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

// tuneCompactions sets the options that decide how often Pebble rewrites the table. clock is the table's time.
// BenchmarkSteady shows their effect.
func tuneCompactions(o *pebble.Options, clock *atomic.Int64) {
	// A compaction out of L0 rewrites the random keys of the level below, even if it adds few. Waiting for twelve flushes
	// slows down only retries, because keyFilter answers for new keys.
	o.L0CompactionThreshold = 24
	o.L0StopWritesThreshold = 64 // A purge or a burst must not block writes.
	o.L0CompactionFileThreshold = 200
	o.LBaseMaxBytes = 32 << 20
	// These heuristics would rewrite rows that are about to expire, or that no compaction has to touch.
	o.Experimental.TombstoneDenseCompactionThreshold = -1
	o.Experimental.ReadSamplingMultiplier = -1
	o.Experimental.MultiLevelCompactionHeuristic = pebble.NoMultiLevel{}
	// A file that is only partly in use would keep deleted responses that no compaction of their keys removes.
	o.Experimental.EnableDeleteOnlyCompactionExcises = func() bool { return false }
	o.Experimental.SpanPolicyFunc = func(start []byte) (pebble.SpanPolicy, []byte, error) {
		return pebble.SpanPolicy{}, fileEnd(start, clock.Load()), nil
	}
	for i := range o.Levels {
		o.Levels[i].BlockSize = 8 << 10
		o.Levels[i].IndexBlockSize = 64 << 10
		o.TargetFileSizes[i] = 16 << 20
	}
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionFastest })
}

// minFileSpan is the time, in milliseconds, that the keys of a file may always span.
const minFileSpan = 10_000

// fileEnd returns the key before which a file that begins with start must end, or nil.
//
// Pebble moves a file to the next level without rewriting it only if it overlaps no file there. So rows in the order of
// time must not share a file with random keys, with the deletions of expired rows, or with rows of a much longer retention.
// Each day of memos has its own files, too.
func fileEnd(start []byte, now int64) []byte {
	space := start[0]
	if space >= spaceMemo {
		if len(start) < dayKeyBytes {
			return nil
		}
		return dayKey(nil, decodeDay(start)+1)
	}
	if space > spaceDue {
		return []byte{spaceMemo}
	}
	if space == spaceDecision {
		return spaceEnd(space)
	}
	at := int64(math.MinInt64) // A range that dropPast has deleted begins without a time.
	if len(start) >= timeKeyBytes {
		at = decodeTime(start)
	}
	end := now + 1
	if at > now {
		end = at + max(at-now, minFileSpan)
	}
	if key := appendTime(nil, space, end); bytes.Compare(key, start) > 0 { // Otherwise, the time has overflowed.
		return key
	}
	return spaceEnd(space)
}

// mover takes flushed files of rows in the order of time, and of imported memos, out of L0, one by one. Pebble moves a single file without
// rewriting it, but it would take many at once, and so write every response a second time.
//
// The mover changes no content. Whatever it skips is left to Pebble's own compactions.
type mover struct {
	flushes chan []pebble.TableInfo // the files of each flush
	ctx     context.Context         // ends when the database is closed
	stop    context.CancelFunc
	running sync.WaitGroup
}

// newMover returns a mover that learns of the flushes of a database with the given options.
func newMover(o *pebble.Options) *mover {
	m := &mover{flushes: make(chan []pebble.TableInfo, 16), stop: func() {}}
	o.EventListener.FlushEnd = func(i pebble.FlushInfo) {
		select {
		case m.flushes <- i.Output:
		default: // It must not wait, because Pebble holds its lock.
		}
	}
	return m
}

// start moves files of at least minBytes until stop is called. Smaller ones are better merged.
func (m *mover) start(d *db, minBytes uint64) {
	var ctx context.Context
	ctx, m.stop = context.WithCancel(context.Background())
	m.ctx = ctx
	m.running.Go(func() {
		// A file waits for the next flush. If it overlaps the memtable, moving it would force that flush early.
		var waiting []pebble.TableInfo
		for {
			select {
			case <-ctx.Done():
				return
			case flushed := <-m.flushes:
				for _, file := range waiting {
					if file.Size >= minBytes && ctx.Err() == nil {
						d.move(ctx, file)
					}
				}
				waiting = flushed
			}
		}
	})
}

// move moves a file out of L0 if it has memos or rows that are due in the future, and no other file overlaps it.
// Imported memos would otherwise stay in L0, where their number alone would start a compaction after each flush.
func (d *db) move(ctx context.Context, file pebble.TableInfo) {
	first, last := file.Smallest.UserKey, file.Largest.UserKey
	inOrder := len(first) >= timeKeyBytes && (first[0] == spaceDue || first[0] == spaceResponse)
	isDueLater := inOrder && decodeTime(first) > d.clock.Load()
	if !isDueLater && !isMemoKey(first) {
		return
	}
	size, err := d.EstimateDiskUsage(first, last)
	if err == nil && size <= file.Size {
		err = d.Compact(ctx, first, last, false)
	}
	if err != nil && ctx.Err() == nil { // A failure of the disk also reaches BackgroundError.
		d.log.Debug("could not move a file of the table", "error", err)
	}
}

// yieldingFS lets other goroutines run before each write to a new file. Flushes, compactions, and transfers keep a
// processor busy for long, and Go's scheduler interrupts them only every 10 ms. On a node with GOMAXPROCS=1, each step
// of a request would have to wait for that.
//
// It also makes room for each write on a full disk.
type yieldingFS struct {
	vfs.FS
	ballast *ballast
}

func (f yieldingFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	yielding := yieldingFile{file, f.ballast}
	if strings.HasSuffix(name, ".sst") {
		return &bufferedFile{file, bufio.NewWriterSize(yielding, tableWriteBytes)}, nil
	}
	return yielding, nil
}

type yieldingFile struct {
	vfs.File
	ballast *ballast
}

func (f yieldingFile) Write(p []byte) (int, error) {
	runtime.Gosched()
	defer f.ballast.claim(int64(len(p)))()
	return f.File.Write(p)
}

// tableWriteBytes is the size of a write to one of Pebble's tables. Compressing that much takes about 0.1 ms.
const tableWriteBytes = 64 << 10

// bufferedFile combines the writes to one of Pebble's tables, which come a block at a time. Nothing reads such a file
// before it is closed.
type bufferedFile struct {
	vfs.File
	buffer *bufio.Writer
}

func (f *bufferedFile) Write(p []byte) (int, error) { return f.buffer.Write(p) }

func (f *bufferedFile) Sync() error { return f.flushAnd(f.File.Sync) }

func (f *bufferedFile) SyncData() error { return f.flushAnd(f.File.SyncData) }

func (f *bufferedFile) SyncTo(length int64) (full bool, err error) {
	if err := f.buffer.Flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

func (f *bufferedFile) Close() error { return errors.Join(f.buffer.Flush(), f.File.Close()) }

func (f *bufferedFile) flushAnd(sync func() error) error {
	if err := f.buffer.Flush(); err != nil {
		return err
	}
	return sync()
}
