package harness

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// This file measures latencies in constant memory.

const (
	longest = 150 * time.Hour // Longer durations count as this one in quantiles.
	digits  = 2               // significant ones, so that the error is below 1 percent
)

// Histogram counts durations. Its quantiles have an error of at most 1 percent. The zero value is
// empty. Unlike the library's, a Histogram is safe for concurrent use.
type Histogram struct {
	mu     sync.Mutex
	counts *hdrhistogram.Histogram // of microseconds; nil if empty
	max    time.Duration           // exact, unlike the library's
}

// Add counts d. Negative durations count as 0.
func (h *Histogram) Add(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.counts == nil {
		h.counts = hdrhistogram.New(1, longest.Microseconds(), digits)
	}
	_ = h.counts.RecordValue(min(max(d, 0), longest).Microseconds()) // It fails only outside the range.
	h.max = max(h.max, d)
}

// Quantile returns the duration that a fraction q, from 0 to 1, of all durations does not exceed.
func (h *Histogram) Quantile(q float64) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.counts == nil {
		return 0
	}
	return min(time.Duration(h.counts.ValueAtPercentile(100*q))*time.Microsecond, h.max)
}

// Count returns the number of durations.
func (h *Histogram) Count() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.counts == nil {
		return 0
	}
	return uint64(h.counts.TotalCount())
}

// Max returns the longest duration.
func (h *Histogram) Max() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.max
}
