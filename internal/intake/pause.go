package intake

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"syscall"
	"time"
)

// This file finds the calls that have waited in a paused process until their callers gave up.
//
// While a process is frozen, its kernel still accepts connections and requests. A caller times out and hangs up, and a
// retry stores its result on another node. If the process then executed the old request, and that removed a key without
// a token, the operation would run again.
//
// A server drops such a request only if a [PauseDetector] reports a pause and the caller has hung up. Without a
// pause, a caller may hang up because it needs no reply. And a busy machine looks paused, so a pause alone must not
// affect a caller that still waits.

const (
	// interval is the time between two readings of the clock.
	interval = 100 * time.Millisecond
	// maxGap is the longest time between two readings that is not a pause.
	maxGap = 3 * interval
	// backlogTime is how long a process may take after a pause to accept the waiting connections and read from them.
	backlogTime = 2 * time.Second
)

// PauseDetector reports whether a request that was read at the given time may have waited during a pause, before or after that
// time. It is safe for concurrent use.
type PauseDetector func(read time.Time) bool

// DetectPauses returns a PauseDetector for this process, which works until ctx ends.
func DetectPauses(ctx context.Context) PauseDetector {
	var mu sync.Mutex
	var resumed time.Time // when the last pause ended
	last := time.Now()    // of the readings
	paused := func(read time.Time) bool {
		mu.Lock()
		defer mu.Unlock()
		// Each call reads the clock, because after a pause, a request can run before the timer does.
		now := time.Now()
		if now.Sub(last) > maxGap {
			resumed = now
		}
		last = now
		return read.Sub(resumed) < backlogTime
	}
	PollPauses(ctx, func() { paused(time.Time{}) })
	return paused
}

// PollPauses calls f ten times a second until ctx ends. After a pause, the next call is due at once.
func PollPauses(ctx context.Context, f func()) {
	time.AfterFunc(interval, func() {
		if ctx.Err() == nil {
			f()
			PollPauses(ctx, f)
		}
	})
}

// HungUp reports whether the peer of a TCP connection has closed it, or only its own half, which looks the same. It asks the
// kernel, because a read would find the end only after all data.
func HungUp(conn net.Conn) (ended bool) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if socket, ok := conn.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { ended = hasEnded(int(fd)) }) // It fails only after Close.
		}
	}
	return ended
}
