package store

import (
	"sync"
	"time"
)

// Sending reports whether a snapshot is being sent to a member, or was sent so recently that the member may still
// need the log entries after it. It allows as much time for that as the transfer took. Nodes do not call it,
// because package catchup follows the progress of each member.
func (s *SnapshotStore) Sending() bool { return s.transfer.active() }

// transfers keeps track of the snapshots that are being read.
type transfers struct {
	mu    sync.Mutex
	open  int
	until time.Time // when the last member should have caught up
}

// begin starts a transfer, which lasts until the caller calls end.
func (t *transfers) begin() (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open++
	began := time.Now()
	return sync.OnceFunc(func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.open--
		now := time.Now()
		if until := now.Add(now.Sub(began)); until.After(t.until) {
			t.until = until
		}
	})
}

func (t *transfers) active() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open > 0 || time.Now().Before(t.until)
}
