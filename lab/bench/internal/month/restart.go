package month

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/system"
)

// restart kills the node under load, and measures its start and its speed without the kernel's cache, as after a power cut.
func (m *measurement) restart(ctx context.Context) error {
	// Write some keys first, so that the node has log entries to apply again.
	beforeKill := harness.LoadOptions{Duration: m.Duration / 6}
	if _, err := inBatches.send(ctx, m.large, beforeKill); err != nil {
		return err
	}
	m.large.Kill()
	if err := m.large.dropPageCache(); err != nil {
		return err
	}
	took, err := m.large.start(ctx)
	if err != nil {
		return err
	}
	m.add("Start after a kill, until the first pair", "s", took.Seconds())
	for _, period := range []struct {
		name     string
		duration time.Duration
	}{{"first", m.Duration / 6}, {"next", m.Duration - m.Duration/6}} {
		if err := m.pairs(ctx, fmt.Sprintf("Pairs in the %s %s", period.name, period.duration.Round(time.Millisecond)), period.duration); err != nil {
			return err
		}
	}
	if _, err := m.large.settle(ctx); err != nil {
		return err
	}
	if err := m.pairs(ctx, "Pairs later", m.Duration); err != nil {
		return err
	}
	return m.addMemory("Highest memory since the start", m.large)
}

func (m *measurement) pairs(ctx context.Context, name string, duration time.Duration) error {
	return m.throughput(name, func() (harness.LoadResult, error) {
		return singly.send(ctx, m.large, harness.LoadOptions{Duration: duration})
	})
}

// replays repeats random keys of the month, which no cache of the node has.
func (m *measurement) replays(ctx context.Context) error {
	keys := newKeys().From(filled)
	return m.throughput("Replays of old keys", func() (harness.LoadResult, error) {
		return m.large.run(ctx, harness.LoadOptions{Callers: 16, Duration: m.Duration / 3}, func(c *clients.Client, _ int) error {
			return keys.Replay(c, m.Keys-1-rand.N(m.Keys/10*9)) // The oldest ones are expiring.
		})
	})
}

// throughput measures a load on the large table.
func (m *measurement) throughput(name string, run func() (harness.LoadResult, error)) error {
	before, beforeErr := system.UsageOf(m.large.PID())
	result, err := run()
	after, afterErr := system.UsageOf(m.large.PID())
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return err
	}
	m.add(name, "per second", result.PerSecond())
	m.add(name+", CPU time of each", "µs", float64((after.CPU-before.CPU).Microseconds())/float64(result.Latency.Count()))
	m.addLatency(name+", p99", result.Latency.Quantile(0.99))
	return nil
}

func (m *measurement) addLatency(name string, d time.Duration) { m.add(name, "ms", 1000*d.Seconds()) }

func (m *measurement) addMemory(name string, n *node) error {
	usage, err := system.UsageOf(n.PID())
	if err == nil {
		m.add(name, "MiB", float64(usage.Peak)/(1<<20))
	}
	return err
}
