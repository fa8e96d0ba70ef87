package intake

import (
	"context"
	"hash/maphash"
	"math/rand/v2"
	"time"

	"github.com/onced/onced"
)

// This file counts stored responses, whose size is known only after they have been read.

// Load calls load for a key, and counts the size that it returns. If the key is known to be large, it first waits for
// room, for up to patience. If it turns out not to fit, Load drops the result, waits, and calls load again. So load
// must be safe to repeat unless its size is small.
func (h *Hold) Load[T any](
	ctx context.Context, patience time.Duration, id onced.ID, load func() (T, int, error),
) (T, error) {
	for wanted := h.Budget.Expected(id); ; {
		if wanted > 0 {
			if err := h.Await(ctx, patience, wanted); err != nil {
				return *new(T), err
			}
		}
		result, size, err := load()
		h.Budget.Expect(id, size)
		if wanted > 0 {
			h.Set(size)
			return result, err
		}
		wanted = int64(size)
		if size <= Small || h.TryAdd(wanted) {
			return result, err
		}
	}
}

// Join admits a call that can wait for the operation of a key, and returns the rest of its wait. The caller must call
// leave when it has its result. All such calls read the response when the operation ends, before its size is known.
// So only a few wait in the table, and the others wait here.
//
// If too many calls have joined, a call gets no wait. They could take the connection that the operation needs to end.
func (b *Budget) Join(ctx context.Context, id onced.ID, wait time.Duration) (left time.Duration, leave func()) {
	const maxDuplicates = 32
	if wait <= 0 {
		return 0, func() {}
	}
	if !b.countJoined(1) {
		wait = 0
	}
	for wait > 0 && ctx.Err() == nil {
		if b.countDuplicates(id, 1) <= maxDuplicates {
			return wait, func() {
				b.countDuplicates(id, -1)
				b.countJoined(-1)
			}
		}
		b.countDuplicates(id, -1)
		pause := min(wait, time.Duration(10+rand.N(40))*time.Millisecond)
		time.Sleep(pause)
		wait -= pause
	}
	b.countJoined(-1)
	return 0, func() {}
}

// countJoined reports whether the calls in Join are within their limit, which amounts to half of a port's connections.
func (b *Budget) countJoined(change int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.joined += change
	return b.limit == 0 || b.joined*Small <= b.limit
}

func (b *Budget) countDuplicates(id onced.ID, change int) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.duplicates == nil {
		b.duplicates = map[onced.ID]int{}
	}
	n := b.duplicates[id] + change
	b.duplicates[id] = n
	if n == 0 {
		delete(b.duplicates, id)
	}
	return n
}

// Expect remembers the size of a key if it is large, so that a crowd of callers does not read it before they have
// room.
func (b *Budget) Expect(id onced.ID, size int) {
	if size > Small {
		hash := maphash.Comparable(seed, id)
		b.sizes[hash%uint64(len(b.sizes))].Store(hash>>32<<32 | uint64(size))
	}
}

// Expected returns the size of a key from Expect, or 0.
func (b *Budget) Expected(id onced.ID) int64 {
	hash := maphash.Comparable(seed, id)
	if entry := b.sizes[hash%uint64(len(b.sizes))].Load(); entry>>32 == hash>>32 {
		return int64(uint32(entry))
	}
	return 0
}

var seed = maphash.MakeSeed()

// ResponseSize returns about how much memory a stored response takes. r can be nil.
func ResponseSize(r *onced.Response) (size int) {
	if r == nil {
		return 0
	}
	for _, h := range r.Headers {
		size += len(h.Name) + len(h.Value)
	}
	return size + len(r.Body)
}
