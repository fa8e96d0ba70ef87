package testenv

import (
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

// InVirtualTime runs f like [synctest.Test]. The race detector crashes if two threads run timers in virtual time at
// once (golang/go#78156), so with the detector, all Go code runs on one thread meanwhile.
func InVirtualTime(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if HasRaceDetector() {
		defer useOneThread()()
	}
	synctest.Test(t, f)
}

// HasRaceDetector reports whether the tests were built with -race.
func HasRaceDetector() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

var oneThread struct {
	sync.Mutex
	users    int // parallel tests share the setting
	previous int // GOMAXPROCS before the first of them
}

// useOneThread sets GOMAXPROCS to 1, until each caller has called restore.
func useOneThread() (restore func()) {
	oneThread.Lock()
	defer oneThread.Unlock()
	if oneThread.users++; oneThread.users == 1 {
		oneThread.previous = runtime.GOMAXPROCS(1)
	}
	return func() {
		oneThread.Lock()
		defer oneThread.Unlock()
		if oneThread.users--; oneThread.users == 0 {
			runtime.GOMAXPROCS(oneThread.previous)
		}
	}
}
