package harness

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced"
)

// This file runs an operation many times from concurrent callers and measures it. The `onced
// bench` command, the demo, the end-to-end tests, and the benchmark use it.
//
// In a closed loop, a caller starts its next operation when the previous one has ended. That
// measures throughput. In an open loop, operations are due at a fixed rate, and the latency of an
// operation counts from the time it was due. A stall therefore affects every operation that was due
// during it.

// LoadOptions describe the load. Callers and either Duration or Count are required.
type LoadOptions struct {
	Callers  int
	Duration time.Duration
	Count    int     // number of operations
	Rate     float64 // operations per second of an open loop; 0 selects a closed loop
	// Progress is called periodically with the number of operations that have ended. It may be nil.
	Progress func(done int)
}

// Operation runs operation i, counted from 0, for one of the callers. The context is the one that
// RunLoad received. It does not end when the duration is over, so that the last operations can
// complete.
type Operation func(ctx context.Context, caller, i int) error

// LoadResult is what RunLoad measured.
type LoadResult struct {
	Latency   *Histogram // of the operations that succeeded
	Elapsed   time.Duration
	Errors    map[string]int // failed operations by problem code
	LastError error
	Stall     time.Duration // longest time in which no operation succeeded
}

// PerSecond returns the number of successful operations per second.
func (r LoadResult) PerSecond() float64 {
	return float64(r.Latency.Count()) / max(r.Elapsed.Seconds(), 1e-9)
}

// Failed returns the number of failed operations.
func (r LoadResult) Failed() (n int) {
	for _, count := range r.Errors {
		n += count
	}
	return n
}

const progressInterval = 100 * time.Millisecond

// delayAfter returns how long a caller pauses after an error: at least 5 ms, so that errors do not
// cause a busy loop.
func delayAfter(err error) time.Duration {
	delay := 5 * time.Millisecond
	if problem := (*onced.Problem)(nil); errors.As(err, &problem) {
		return max(delay, problem.RetryAfter)
	}
	return delay
}

// RunLoad runs the operation until the duration or the count is reached, or until ctx ends.
func RunLoad(ctx context.Context, o LoadOptions, run Operation) LoadResult {
	r := &recorder{start: time.Now(), errors: map[string]int{}}
	r.lastSuccess = r.start
	limited, cancel := context.WithCancel(ctx)
	if o.Duration > 0 {
		limited, cancel = context.WithTimeout(ctx, o.Duration)
	}
	defer cancel()
	var next, done atomic.Int64
	var callers sync.WaitGroup
	for caller := range o.Callers {
		callers.Go(func() {
			for {
				i := int(next.Add(1)) - 1
				if (o.Count > 0 || o.Duration == 0) && i >= o.Count {
					return
				}
				due := time.Now()
				if o.Rate > 0 {
					due = r.start.Add(time.Duration(float64(i) / o.Rate * float64(time.Second)))
					Sleep(limited, time.Until(due))
				}
				if limited.Err() != nil {
					return
				}
				err := run(ctx, caller, i)
				done.Add(1)
				r.record(due, err)
				if err != nil {
					Sleep(limited, delayAfter(err))
				}
			}
		})
	}
	finished := make(chan struct{})
	go func() { callers.Wait(); close(finished) }()
	ticker := time.NewTicker(progressInterval)
	defer ticker.Stop()
	for running := true; running; {
		select {
		case <-ticker.C:
		case <-finished:
			running = false
		}
		if o.Progress != nil {
			o.Progress(int(done.Load()))
		}
	}
	return r.result()
}

// recorder collects the results of the callers.
type recorder struct {
	start   time.Time
	latency Histogram

	mu          sync.Mutex
	errors      map[string]int
	lastError   error
	lastSuccess time.Time
	stall       time.Duration
}

func (r *recorder) record(due time.Time, err error) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.errors[string(onced.CodeOf(err))]++
		r.lastError = err
		return
	}
	r.latency.Add(now.Sub(due))
	r.stall, r.lastSuccess = max(r.stall, now.Sub(r.lastSuccess)), now
}

func (r *recorder) result() LoadResult {
	end := time.Now()
	return LoadResult{
		Latency: &r.latency, Elapsed: end.Sub(r.start), Errors: r.errors, LastError: r.lastError,
		Stall: max(r.stall, end.Sub(r.lastSuccess)),
	}
}

// Sleep waits for d, or until ctx ends. It returns the error of ctx.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
