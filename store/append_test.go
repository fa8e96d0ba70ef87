package store

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/lab/faultfs"
	"github.com/onced/onced/lab/testenv"
)

// duringSync appends the entries 3 and 4, and calls f after they are written. Their sync lasts until it gets its result
// from end. touched counts the changes to the disk after that sync has begun.
func duringSync(t *testing.T, fatal func(error), f func(l *testLog, touched *atomic.Int32, end func(error) error)) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		var written, syncing atomic.Bool
		var touched atomic.Int32
		result, appended := make(chan error), make(chan error)
		l := newTestLog(t, faultfs.New(vfs.NewMem(), func(op faultfs.Op) error {
			if written.Load() && faultfs.IsSync(op) && !syncing.Swap(true) {
				return <-result
			}
			if syncing.Load() && faultfs.IsWrite(op) {
				touched.Add(1)
			}
			return nil
		}))
		l.fatal = fatal
		l.mustOpen()
		l.mustStore(makeEntries(1, 2, 1, 100))
		go func() { appended <- l.Append(makeEntries(3, 4, 1, 100), func() { written.Store(true) }) }()
		synctest.Wait()
		checkLog(t, l.LogStore, makeEntries(1, 4, 1, 100))
		f(l, &touched, func(err error) error {
			result <- err
			return <-appended
		})
	})
}

// TestChangesWaitForTheSync checks that at most one frame is unsynced, as recovery assumes.
func TestChangesWaitForTheSync(t *testing.T) {
	for name, change := range map[string]func(*testLog) error{
		"append":                func(l *testLog) error { return l.StoreLogs(makeEntries(5, 5, 1, 100)) },
		"append with a seal":    func(l *testLog) error { return l.StoreLogs(makeEntries(5, 5, 1, int(l.segment))) },
		"deletion at the start": func(l *testLog) error { return l.DeleteRange(1, 1) },
		"deletion at the end":   func(l *testLog) error { return l.DeleteRange(4, 4) },
		"new segment":           func(l *testLog) error { _, err := l.StartSegment(); return err },
		"close":                 func(l *testLog) error { return l.close() },
	} {
		duringSync(t, noFatal(t), func(l *testLog, touched *atomic.Int32, end func(error) error) {
			changed := make(chan error, 1)
			go func() { changed <- change(l) }()
			synctest.Wait()
			if len(changed) > 0 || touched.Load() > 0 {
				t.Errorf("%s has not waited for the sync", name)
			}
			if err := errors.Join(end(nil), <-changed, l.close()); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}

func TestFailedSyncAfterTheWriteIsFatal(t *testing.T) {
	for _, tc := range []struct {
		takes time.Duration
		err   error
		want  string
	}{{0, errPowerLost, "the power is lost"}, {2 * time.Minute, nil, "the disk has stalled"}} {
		var dead fatalErrors
		duringSync(t, dead.fatal, func(l *testLog, _ *atomic.Int32, end func(error) error) {
			time.Sleep(tc.takes)
			if err, all := end(tc.err), dead.all(); err == nil || len(all) != 1 || !strings.Contains(all[0].Error(), tc.want) {
				t.Errorf("Append returned %v, and Fatal got %v; want %q", err, all, tc.want)
			}
		})
	}
}
