package store

import (
	"fmt"
	"sync"
	"sync/atomic"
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
