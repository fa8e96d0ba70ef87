package store

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/internal/disk"
)

// guard watches the disk. It reports the first failed or stalled write to Options.Fatal, and then refuses all writes:
// after a failed fsync, the page cache cannot be trusted.
type guard struct {
	limit   time.Duration
	fatal   func(error)
	explain func(error) error                       // adds the fix to the error that is reported
	after   func(time.Duration, func()) *time.Timer // time.AfterFunc, except in tests

	broken   atomic.Pointer[error]
	lost     atomic.Bool   // a goroutine of Pebble was ended in the middle of its work
	ended    chan struct{} // closed once broken is set
	reported chan struct{} // closed once fatal has returned, if it does
}

func newGuard(limit time.Duration, fatal func(error)) *guard {
	return &guard{limit: limit, fatal: fatal, explain: disk.Explain, after: time.AfterFunc,
		ended: make(chan struct{}), reported: make(chan struct{})}
}

// err returns the error that was reported, or nil.
func (g *guard) err() error {
	if p := g.broken.Load(); p != nil {
		return *p
	}
	return nil
}

// trip reports err, unless an error was reported before. It returns only after fatal has returned. If fatal ends the
// process, no caller sees the error, and Raft cannot panic because of it.
func (g *guard) trip(err error) {
	if g.err() == nil {
		err = g.explain(err)
	}
	if g.broken.CompareAndSwap(nil, &err) {
		close(g.ended)
		g.fatal(err)
		close(g.reported)
	}
	<-g.reported
}

// do runs a write that must become durable. It is fatal if the write fails or takes longer than the limit. doing
// describes the write in messages.
func (g *guard) do(doing string, write func() error) error {
	if err := g.err(); err != nil {
		<-g.reported
		return fmt.Errorf("%s: an earlier write failed: %w", doing, err)
	}
	w := g.watch(doing)
	defer w.stop()
	if err := write(); err != nil {
		err = g.explain(fmt.Errorf("%s: %w", doing, err))
		g.trip(err)
		return err
	}
	err := g.err()
	if err != nil {
		<-g.reported // the write finished after it had been reported as stalled
	}
	return err
}

// watchdog watches one write.
type watchdog struct {
	mu    sync.Mutex
	timer *time.Timer
	done  bool
}

// watch trips the guard unless the watchdog is stopped within the limit. It waits for half of the limit, twice. If
// the process was paused (by SIGSTOP, or with its container or virtual machine), the first wait ends as soon as the
// process resumes, and the write can still finish during the second one.
func (g *guard) watch(doing string) *watchdog {
	w := &watchdog{}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = g.after(g.limit/2, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.done {
			w.timer = g.after(g.limit-g.limit/2, func() {
				g.trip(fmt.Errorf("%s: the disk has stalled for more than %s, or the node lacks CPU time", doing, g.limit))
			})
		}
	})
	return w
}

func (w *watchdog) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.done = true
	w.timer.Stop()
}

// slow is called by the file system for an operation that takes longer than the limit.
func (g *guard) slow(info vfs.DiskSlowInfo) {
	g.trip(fmt.Errorf("writing %s: the disk has stalled for more than %s, or the node lacks CPU time", info.Path, g.limit))
}

// rejoinAdvice tells an operator what to do about a data directory that has lost data. The members cannot be read from
// such a directory, so the advice covers a single node too.
const rejoinAdvice = "move this data directory aside and keep it, because it may have the only copy of some keys. " +
	"If onced status shows a leader among the other members and no lost keys, start this node with --replace and its name. " +
	"If it is the only node, run onced restore with the newest backup before you start it; see docs/backup.md"

// explain adds the fix to an error that makes the data directory at path unusable. Only lost data gets rejoinAdvice. An
// error of the operating system says nothing about the data, which is intact once the cause is gone.
func explain(path string, work Work, err error) error {
	switch {
	case !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrBehind):
		return disk.ExplainIn(path, err)
	case work == WorkRestore || work == WorkMigrate: // The damage is in their source, and they say so.
		return err
	case strings.Contains(err.Error(), rejoinAdvice):
		return err
	}
	return fmt.Errorf("%w; %s", err, rejoinAdvice)
}

// systemFailed reports whether err is an error of the operating system, other than a missing file.
func systemFailed(err error) bool { return disk.Is(err) && !errors.Is(err, fs.ErrNotExist) }

// withErrno restores the error number that a library has turned into text, as Pebble and bbolt do in places.
func withErrno(err error) error {
	if err == nil || disk.Is(err) {
		return err
	}
	const maxErrno = 133 // of Linux; macOS has fewer
	for errno := syscall.Errno(1); errno <= maxErrno; errno++ {
		if strings.HasSuffix(err.Error(), ": "+errno.Error()) {
			return errnoError{err, errno}
		}
	}
	return err
}

// errnoError is an error whose text ends with that of errno.
type errnoError struct {
	error
	errno syscall.Errno
}

func (e errnoError) Unwrap() []error { return []error{e.error, e.errno} }
