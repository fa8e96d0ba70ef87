package overload

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/onced/onced/internal/harness"
)

const (
	tick      = time.Millisecond
	drainTime = 45 * time.Second // exceeds the sum of the route's wait and the request timeout
)

// generator makes payments with new keys.
type generator struct {
	addr    string
	operate operation
	size    int          // payments in an operation
	used    atomic.Int64 // number of keys
	paid    atomic.Int64
}

func (g *generator) pay(ctx context.Context, c *caller) error {
	c.refused = 0
	err := g.operate(ctx, c, int(g.used.Add(int64(g.size))))
	if err == nil {
		g.paid.Add(int64(g.size - c.refused))
	}
	return err
}

// closedLoop lets each caller start its next payment when the last one has ended.
func (g *generator) closedLoop(ctx context.Context, callers int, d time.Duration) harness.LoadResult {
	ctx, cancel := context.WithTimeout(ctx, d+drainTime)
	defer cancel()
	callers = max(callers/g.size, 1)
	all := make([]caller, callers)
	for i := range all {
		all[i].addr = g.addr
	}
	return harness.RunLoad(ctx, harness.LoadOptions{Callers: callers, Duration: d}, func(ctx context.Context, caller, _ int) error {
		return g.pay(ctx, &all[caller])
	})
}

// outcomes counts each arrival once. Latencies begin at the scheduled arrival.
type outcomes struct {
	successes, refusals, failures harness.Histogram
	unsent                        atomic.Int64
	lag                           harness.Histogram // until a caller has taken an arrival
}

func (o *outcomes) add(latency time.Duration, err error) {
	switch {
	case err == nil:
		o.successes.Add(latency)
	case errors.Is(err, errRefused):
		o.refusals.Add(latency)
	default:
		o.failures.Add(latency)
	}
}

// openLoop is one run with a fixed rate of arrivals.
type openLoop struct {
	outcomes
	recent       atomic.Pointer[outcomes] // since the last progress line
	inTime       atomic.Int64             // successes before the end of the arrivals
	firstFailure error
	failed       sync.Once

	mu      sync.Mutex
	callers int
	idle    []chan time.Time // a stack, so that as few connections as possible are in use
}

func newOpenLoop() *openLoop {
	l := &openLoop{}
	l.recent.Store(&outcomes{})
	return l
}

// run schedules the arrivals, and waits for their outcomes. An arrival is unsent if maxCallers are busy.
func (l *openLoop) run(ctx context.Context, g *generator, rate float64, d time.Duration, maxCallers int) {
	ctx, cancel := context.WithTimeout(ctx, d+drainTime)
	defer cancel()
	var running sync.WaitGroup
	var inboxes []chan time.Time
	start := time.Now()
	for i := 0; i < int(rate*d.Seconds()) && ctx.Err() == nil; i += g.size {
		due := start.Add(time.Duration(float64(i) * float64(time.Second) / rate))
		if early := time.Until(due); early > 0 {
			time.Sleep(max(early, tick))
		}
		inbox, isNew := l.take(maxCallers)
		if inbox == nil {
			l.unsent.Add(int64(g.size))
			l.recent.Load().unsent.Add(int64(g.size))
			continue
		}
		if isNew {
			inboxes = append(inboxes, inbox)
			running.Go(func() { l.call(ctx, g, inbox, start.Add(d)) })
		}
		inbox <- due
	}
	for _, inbox := range inboxes {
		close(inbox)
	}
	running.Wait()
}

// take returns the inbox of an idle caller or of a new one, or nil if all are busy.
func (l *openLoop) take(maxCallers int) (inbox chan time.Time, isNew bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := len(l.idle) - 1; last >= 0 {
		inbox, l.idle = l.idle[last], l.idle[:last]
		return inbox, false
	}
	if l.callers == maxCallers {
		return nil, false
	}
	l.callers++
	return make(chan time.Time, 1), true
}

// call makes a payment for each arrival in the inbox.
func (l *openLoop) call(ctx context.Context, g *generator, inbox chan time.Time, end time.Time) {
	c := &caller{addr: g.addr}
	for due := range inbox {
		lag := time.Since(due)
		l.lag.Add(lag)
		l.recent.Load().lag.Add(lag)
		err := g.pay(ctx, c)
		now := time.Now()
		for i := range g.size {
			latency, result := now.Sub(due), err
			if i < c.refused {
				latency, result = c.refusedAt.Sub(due), errRefused
			}
			l.add(latency, result)
			l.recent.Load().add(latency, result)
		}
		if err == nil && !now.After(end) {
			l.inTime.Add(int64(g.size - c.refused))
		}
		if err != nil && !errors.Is(err, errRefused) {
			l.failed.Do(func() { l.firstFailure = err })
		}
		l.mu.Lock()
		l.idle = append(l.idle, inbox)
		l.mu.Unlock()
	}
}

// open returns the number of payments in flight.
func (l *openLoop) open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.callers - len(l.idle)
}
