package authorize

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	maxEntries = 10_000
	maxCalls   = 1024 // in flight
)

var errBusy = fmt.Errorf("%d calls are already waiting for the service", maxCalls)

// cache contains the calls in flight and their recent results. The zero value is ready to use.
type cache struct {
	mu      sync.Mutex
	entries map[[sha256.Size]byte]*entry
	calls   int
}

// entry is a call. Its result is immutable once done is closed.
type entry struct {
	expires time.Time // counts from the start of the call, because the service can decide at any time after that
	done    chan struct{}
	result  Result
	err     error
}

// do returns the result of the call with this digest that began within the last lifetime, and otherwise performs it. After
// an error or a refusal, the next request performs it again.
func (c *cache) do(ctx context.Context, digest [sha256.Size]byte, lifetime time.Duration, call func() (Result, error)) (Result, error) {
	e, first := c.join(digest, lifetime)
	switch {
	case e == nil:
		return Result{}, errBusy
	case first:
		defer c.end(digest, e)
		e.result, e.err = call()
		return e.result, e.err
	}
	select {
	case <-e.done:
		return e.result, e.err
	case <-ctx.Done():
		return Result{}, ctx.Err()
	}
}

// join returns nil if there are too many calls. If first is true, the caller must perform the call, and then call end.
func (c *cache) join(digest [sha256.Size]byte, lifetime time.Duration) (e *entry, first bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if e = c.entries[digest]; e != nil && now.Before(e.expires) {
		return e, false
	}
	if c.calls >= maxCalls {
		return nil, false
	}
	if c.entries == nil {
		c.entries = map[[sha256.Size]byte]*entry{}
	}
	if e == nil && len(c.entries) >= maxEntries {
		for other := range c.entries { // any of them
			delete(c.entries, other)
			break
		}
	}
	e = &entry{expires: now.Add(lifetime), done: make(chan struct{}), err: errors.New("the call ended in a panic")}
	c.entries[digest] = e
	c.calls++
	return e, true
}

func (c *cache) end(digest [sha256.Size]byte, e *entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls--
	if (e.err != nil || e.result.Refusal != nil) && c.entries[digest] == e {
		delete(c.entries, digest)
	}
	close(e.done)
}
