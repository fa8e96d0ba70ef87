package client

import (
	"context"
	"fmt"
	"sync"
)

// running counts the protected requests that use a Client or an Operation, so that Close can wait for them.
type running struct {
	mu    sync.Mutex
	count int
	idle  chan struct{} // closed when count returns to 0; nil before the first request
}

// add changes the count by 1 or -1. It does nothing if r is nil.
func (r *running) add(n int) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count == 0 {
		r.idle = make(chan struct{})
	}
	if r.count += n; r.count == 0 {
		close(r.idle)
	}
}

// wait waits until no request is running, or until ctx ends.
func (r *running) wait(ctx context.Context) error {
	r.mu.Lock()
	count, idle := r.count, r.idle
	r.mu.Unlock()
	if count == 0 {
		return nil
	}
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("waiting for protected requests: %w", ctx.Err())
	}
}
