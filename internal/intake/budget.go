package intake

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
)

// This file limits the memory that a process holds for its callers.
//
// Each use of memory has its own Budget, so that slow readers of replays cannot take what a running operation needs. A
// caller waits only while it has nothing in that Budget.

// Small is the size up to which a caller never waits. Its connection costs about as much.
const Small = 16 << 10

// ConnectionBytes is the usable memory for which an HTTP port can have one connection. That is about twice what a
// connection needs while the longest possible headers arrive.
const ConnectionBytes = 128 << 10

// The usable memory must be this many times the largest request or response, because onced copies each several times.
const (
	RequestFactor  = 16
	ResponseFactor = 112 // allows 8 MiB on a machine with 1 GiB, of which the kernel takes a part
)

// CheckSize returns an error if one body of that size could exhaust the usable memory, which can be 0.
// It always accepts the default of 1 MiB.
func CheckSize(size, factor, memory int64) error {
	limit := max(memory/factor>>20, 1)
	if memory == 0 || size <= limit<<20 {
		return nil
	}
	return fmt.Errorf("%d bytes are more than 1/%d of the usable memory; use at most %dMiB, or give this process more memory",
		size, factor, limit)
}

// ErrNoMemory is the problem for a caller that has waited in vain. The key may have been used, so it must not change.
var ErrNoMemory error = &onced.Problem{
	Code: onced.CodeUnavailable, RetryAfter: time.Second,
	Detail: "too many large requests or responses are in flight; try again with the same key",
}

// Budget counts bytes in memory. A tenant can use half of them, so that it cannot block all others.
// It is safe for concurrent use. The zero value has no limit.
type Budget struct {
	Meter func(change int64) // can be nil

	sizes [1 << 12]atomic.Uint64 // half of a key's hash, and its size; keys displace each other

	mu          sync.Mutex
	limit, used int64
	shared      bool
	byTenant    map[string]int64
	duplicates  map[onced.ID]int // see Join
	joined      int64            // the calls in Join, for all keys
	waiting     []*Hold          // in the order of their arrival
}

// SetLimit sets the limit in bytes. shared lets one tenant use all of it.
func (b *Budget) SetLimit(limit int64, shared bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit, b.shared = limit, shared
}

// Used returns the number of bytes that are counted.
func (b *Budget) Used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// Hold is what one caller has in a Budget. Its methods must not be called concurrently, except for Add and TryAdd.
type Hold struct {
	Budget *Budget
	Tenant string // must not change while the Hold has bytes

	bytes   int64
	wanted  int64         // while it waits
	granted chan struct{} // closed when it has what it wanted
	credit  time.Duration // how far its client is ahead of the slowest allowed rate
}

// Bytes returns the number of bytes that h counts.
func (h *Hold) Bytes() int64 { return h.bytes }

// fits reports whether there is room for n more bytes, if h then has total bytes. It requires the Budget's lock.
func (h *Hold) fits(n, total int64) bool {
	b := h.Budget
	limit, small := b.limit, min(Small, b.limit>>10)
	if limit == 0 || total <= small {
		return true
	}
	if total <= 8*small { // Large callers leave room for ordinary ones.
		limit += limit / 4
	}
	others := b.byTenant[h.Tenant] - h.bytes
	withinShare := b.shared || others == 0 || 2*(others+h.bytes+n) <= limit
	return withinShare && b.used+n <= limit
}

// count requires the Budget's lock.
func (h *Hold) count(n int64) {
	b := h.Budget
	if b.byTenant == nil {
		b.byTenant = map[string]int64{}
	}
	h.bytes += n
	b.used += n
	b.byTenant[h.Tenant] += n
	if b.byTenant[h.Tenant] == 0 {
		delete(b.byTenant, h.Tenant)
	}
	if b.Meter != nil {
		b.Meter(n)
	}
}

// Fits reports whether TryAdd would count n more bytes now.
func (h *Hold) Fits(n int64) bool {
	h.Budget.mu.Lock()
	defer h.Budget.mu.Unlock()
	return h.fits(n, h.bytes+n)
}

// TryAdd counts n more bytes, and reports whether they fit. Otherwise, it counts nothing.
func (h *Hold) TryAdd(n int64) bool {
	h.Budget.mu.Lock()
	defer h.Budget.mu.Unlock()
	ok := h.fits(n, h.bytes+n)
	if ok {
		h.count(n)
	}
	return ok
}

// Add counts n more bytes, even if they do not fit. n can be negative.
func (h *Hold) Add(n int64) {
	if n == 0 {
		return
	}
	b := h.Budget
	b.mu.Lock()
	defer b.mu.Unlock()
	h.count(n)
	if n < 0 {
		b.waiting = slices.DeleteFunc(b.waiting, (*Hold).grant)
	}
}

// Release frees the bytes of h, which can be used again.
func (h *Hold) Release() { h.Set(0) }

// grant gives h what it wants if any room is left, and reports whether it did. If all of it had to fit, smaller
// callers could overtake it forever. One caller counts for at most half, so that other tenants do not wait for it.
func (h *Hold) grant() bool {
	ok := h.fits(1, h.wanted)
	if ok {
		n := h.wanted
		if !h.Budget.shared {
			n = min(n, h.Budget.limit/2)
		}
		h.count(n)
		close(h.granted)
	}
	return ok
}

// Await replaces the bytes of h with n, but does not count a Small number. It waits for room, and returns ErrNoMemory
// if patience or ctx ends first, or if too many callers wait already.
func (h *Hold) Await(ctx context.Context, patience time.Duration, n int64) error {
	h.Release()
	if n <= Small {
		return nil
	}
	h.wanted, h.granted = n, make(chan struct{})
	b := h.Budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if h.grant() {
		return nil
	}
	if patience != forever && int64(len(b.waiting)) > b.limit/waiterBytes {
		return ErrNoMemory
	}
	b.waiting = append(b.waiting, h)
	b.mu.Unlock()
	select {
	case <-h.granted:
	case <-ctx.Done():
	case <-time.After(patience):
	}
	b.mu.Lock()
	if i := slices.Index(b.waiting, h); i >= 0 {
		b.waiting = slices.Delete(b.waiting, i, i+1)
		return ErrNoMemory
	}
	return nil
}

const (
	waiterBytes = 32 << 10 // about what the connection and the goroutines of a waiting caller take
	forever     = math.MaxInt64
)

// Take is Await for work that must not fail. Another limit must bound the number of its callers.
func (h *Hold) Take(n int64) { _ = h.Await(context.Background(), forever, n) }

// Set replaces the bytes of h with n, even if they do not fit.
func (h *Hold) Set(n int) { h.Add(int64(n) - h.bytes) }
