//go:build race

package cluster_test

import (
	"runtime"
	"sync"
	"time"
)

// The race detector makes the nodes ten times as slow, so tests in virtual time use shorter leases
// and fewer seeds.
var (
	hour         = 20 * time.Minute
	defaultSeeds = 2
)

var oneThread sync.Mutex

// protectTimers runs Go code on one thread until restore is called. The race detector crashes if
// two threads run timers in virtual time at once (golang/go#78156).
func protectTimers() (restore func()) {
	oneThread.Lock()
	previous := runtime.GOMAXPROCS(1)
	return func() {
		runtime.GOMAXPROCS(previous)
		oneThread.Unlock()
	}
}
