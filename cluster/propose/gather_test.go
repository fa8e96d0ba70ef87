package propose

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/onced/onced/internal/watchable"
)

// serialLog is a Log that needs a millisecond for each entry and 10 µs for each command.
type serialLog struct {
	parallel bool // the time of an entry can overlap with half of the time of the entry before

	mu   sync.Mutex
	free time.Time // when the last entry is finished
}

func (l *serialLog) Append(data []byte) Future {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := benchFuture{data: data}
	results, _ := f.Wait() // never fails
	needed := time.Millisecond + time.Duration(len(results.Results))*10*time.Microsecond
	blocked := needed
	if l.parallel {
		blocked /= 2
	}
	now := time.Now()
	l.free = now.Add(max(needed, l.free.Sub(now)+blocked))
	f.wait = l.free.Sub(now)
	return f
}

// traffic describes who calls a leader.
type traffic struct {
	callers  int           // make one call after the other
	pause    time.Duration // their mean pause between two calls
	rate     float64       // other calls per second, at random
	parallel bool          // see serialLog
}

// run lets the callers call for a second. It returns the mean latency and the number of commands
// for each entry. Without gather, no entry waits.
func (c traffic) run(t *testing.T, gather bool) (latency time.Duration, perEntry float64) {
	synctest.Test(t, func(t *testing.T) {
		leader := new(watchable.Value[Leader])
		leader.Set(Leader{Name: "n1", Term: 1, Self: true})
		counters := &Counters{}
		p := New(Config{Log: &serialLog{parallel: c.parallel}, Clock: benchClock{}, Leader: leader, Counters: counters})
		defer p.Close()
		if !gather {
			p.gatherer.skip = 1 << 30
		}
		var mu sync.Mutex // guards total
		var total time.Duration
		random := func(rng *rand.Rand, mean time.Duration) time.Duration {
			return time.Duration(rng.ExpFloat64() * float64(mean))
		}
		call := func() {
			start := time.Now()
			if _, err := p.Do(context.Background(), reserve("k", "o")); err != nil {
				t.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			total += time.Since(start)
		}
		var running sync.WaitGroup
		end := time.Now().Add(time.Second)
		for i := range c.callers {
			running.Go(func() {
				// Each caller has its own random source and start time, so the order of goroutines does not matter.
				rng := rand.New(rand.NewPCG(2, uint64(i)))
				for time.Now().Before(end) {
					time.Sleep(random(rng, c.pause))
					call()
				}
			})
		}
		rng := rand.New(rand.NewPCG(1, 1))
		for c.rate > 0 && time.Now().Before(end) {
			time.Sleep(random(rng, time.Duration(float64(time.Second)/c.rate)))
			running.Go(call)
		}
		running.Wait()
		commands := counters.EntryCommands.Load()
		latency, perEntry = total/time.Duration(commands), float64(commands)/float64(counters.Entries.Load())
	})
	return latency, perEntry
}

// TestGather checks that callers who return immediately share entries if the log is the bottleneck.
func TestGather(t *testing.T) {
	for _, callers := range []int{1, 2, 16} {
		c := traffic{callers: callers, pause: 200 * time.Microsecond}
		latency, perEntry := c.run(t, true)
		before, perEntryBefore := c.run(t, false)
		t.Logf("%d callers: %.1f commands for each entry in %s; without waiting, %.1f in %s", callers, perEntry, latency, perEntryBefore, before)
		if perEntry < 0.8*float64(callers) {
			t.Errorf("%d callers: got %.1f commands for each entry", callers, perEntry)
		}
	}
}

// TestGatherHarmless checks that the mean latency hardly grows if waiting does not help: if calls
// arrive at random, if callers do something else between two calls, or if the log can process two
// entries at the same time.
func TestGatherHarmless(t *testing.T) {
	for _, c := range []traffic{
		{rate: 100}, {rate: 600}, {rate: 2000}, {rate: 600, parallel: true}, {rate: 5000, parallel: true},
		{callers: 64, pause: 30 * time.Millisecond}, {callers: 8, pause: 3 * time.Millisecond},
		{callers: 4, pause: 200 * time.Microsecond, rate: 3000},
		{callers: 8, pause: 200 * time.Microsecond, parallel: true}, {callers: 48, pause: 200 * time.Microsecond, parallel: true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			latency, perEntry := c.run(t, true)
			before, perEntryBefore := c.run(t, false)
			t.Logf("%.1f commands for each entry in %s; without waiting, %.1f in %s", perEntry, latency, perEntryBefore, before)
			if latency > before*115/100 {
				t.Errorf("got a mean latency of %s, but %s without waiting", latency, before)
			}
		})
	}
}

// TestGatherAcrossNodes checks that the callers of all nodes share entries, and those of a follower also share frames.
// It ignores the warmup, because the time that the gatherers need to settle varies from run to run.
func TestGatherAcrossNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counters := &Counters{}
		s := newSim(t, 2, func(c *Config) { c.Counters = counters })
		defer s.close()
		s.commitDelay = 2 * time.Millisecond
		s.elect(0)
		const callers = 20              // on each node
		const warmup = decisionTime / 2 // ends between the first two comparisons
		end := time.Now().Add(warmup + 100*time.Millisecond)
		var running sync.WaitGroup
		for _, n := range s.nodes {
			for i := range callers {
				running.Go(func() {
					for time.Now().Before(end) {
						if _, err := n.Do(t.Context(), reserve("k", "o")); err != nil {
							t.Error(err)
						}
						time.Sleep(time.Duration(10*i) * time.Microsecond)
					}
				})
			}
		}
		time.Sleep(warmup)
		synctest.Wait()
		counters.Frames.Store(0)
		counters.FrameCommands.Store(0)
		counters.Entries.Store(0)
		counters.EntryCommands.Store(0)
		running.Wait()
		perFrame := float64(counters.FrameCommands.Load()) / float64(counters.Frames.Load())
		perEntry := float64(counters.EntryCommands.Load()) / float64(counters.Entries.Load())
		t.Logf("%.1f commands for each frame, %.1f for each entry", perFrame, perEntry)
		if perFrame < 0.9*callers || perEntry < 0.9*2*callers {
			t.Errorf("got %.1f commands for each frame and %.1f for each entry, with %d callers on each node", perFrame, perEntry, callers)
		}
	})
}
