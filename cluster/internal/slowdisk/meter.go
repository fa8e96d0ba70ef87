package slowdisk

import (
	"slices"
	"sync"
	"time"
)

// A disk is slow once consecutive slow writes have taken streak times the limit, and fast again after streak fast ones.
const streak = 3

// Meter times the durable writes to a disk. It is safe for concurrent use.
type Meter struct {
	limit time.Duration

	mu        sync.Mutex
	pending   []time.Time           // when the writes in progress began, oldest first
	last      [streak]time.Duration // of the finished writes, newest first
	lastBegan time.Time
	slowSince time.Time // zero while the disk is fast
}

// NewMeter returns a Meter for which a write is slow if it takes longer than limit.
func NewMeter(limit time.Duration) *Meter { return &Meter{limit: limit} }

// Time calls write, and records how long it takes.
func (m *Meter) Time(write func() error) error {
	m.mu.Lock()
	began := time.Now()
	m.pending = append(m.pending, began)
	m.mu.Unlock()

	err := write()

	m.mu.Lock()
	defer m.mu.Unlock()
	i := slices.Index(m.pending, began)
	m.pending = slices.Delete(m.pending, i, i+1)
	if err == nil { // A failure says nothing about the speed.
		copy(m.last[1:], m.last[:])
		m.last[0], m.lastBegan = time.Since(began), began
		m.judge()
	}
	return err
}

// judge updates slowSince. It returns the duration of the last write, or of one in progress if that is longer.
func (m *Meter) judge() time.Duration {
	var running, slowTime time.Duration
	if len(m.pending) > 0 {
		running = time.Since(m.pending[0])
	}
	if running > m.limit {
		slowTime = running
	}
	for i := 0; i < streak && m.last[i] > m.limit; i++ {
		slowTime += m.last[i]
	}
	current := max(m.last[0], running)
	switch {
	case max(current, slices.Max(m.last[:])) <= m.limit:
		m.slowSince = time.Time{}
	case m.slowSince.IsZero() && slowTime > streak*m.limit:
		m.slowSince = time.Now()
	}
	return current
}

// Reading describes a disk at one moment.
type Reading struct {
	Slow    bool          `json:"slow"`
	SlowFor time.Duration `json:"slow_for"`
	Writing bool          `json:"writing"` // a write is in progress
	Current time.Duration `json:"current"` // the duration of the last write, or of one in progress if that is longer
	Worst   time.Duration `json:"worst"`   // like Current, but for a slow disk the longest of the last few writes
	Age     time.Duration `json:"age"`     // since the last finished write began
}

// Read returns the state of the disk.
func (m *Meter) Read() Reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	current := m.judge()
	r := Reading{Writing: len(m.pending) > 0, Current: current, Worst: current, Age: time.Since(m.lastBegan)}
	if !m.slowSince.IsZero() {
		r.Slow, r.SlowFor, r.Worst = true, time.Since(m.slowSince), max(current, slices.Max(m.last[:]))
	}
	return r
}
