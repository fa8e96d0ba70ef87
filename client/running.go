package client

import (
	"context"
	"fmt"
	"sync"
)

// running counts the protected requests that use a Client, so that Close can wait for them.
type running struct {
	mu    sync.Mutex
	count int
	idle  chan struct{} // closed when count returns to 0; nil before the first request
}

func (r *running) begin() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count++; r.count == 1 {
		r.idle = make(chan struct{})
	}
}

func (r *running) end() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count--; r.count == 0 {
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
