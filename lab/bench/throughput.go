package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

const (
	defaultRate = 300
	// batchCallers is the number of callers that send batches to three nodes.
	batchCallers = 16
	// replayedKeys is the number of keys that the workloads with reads use.
	replayedKeys = 2000
)

func rateName(rate float64) string { return fmt.Sprintf("Pairs at %g per second", rate) }

func pairsName(callers int) string { return fmt.Sprintf("Pairs, concurrency %d", callers) }

// throughput measures how many keys per second a load handles, and the CPU time of all servers, of the busiest one,
// and of the callers.
func (r *workloadRun) throughput(name string, keysPerOperation int, run func() (harness.LoadResult, error)) (harness.LoadResult, error) {
	before, err := r.system.CPU()
	if err != nil {
		return harness.LoadResult{}, err
	}
	ownBefore := ownCPU()
	result, err := run()
	if err != nil {
		return result, err
	}
	own := ownCPU() - ownBefore
	after, err := r.system.CPU()
	if err != nil {
		return result, err
	}
	keys := float64(keysPerOperation) * float64(result.Latency.Count())
	r.add(report.Metric{Name: name, Unit: "per second", Higher: true}, keys/result.Elapsed.Seconds())
	total, busiest := after.Since(before)
	r.add(report.Metric{Name: name + ", CPU time per 1,000", Unit: "s"}, 1000*total.Seconds()/keys)
	r.add(report.Metric{Name: name + ", CPU time of the busiest server per 1,000", Unit: "s"}, 1000*busiest.Seconds()/keys)
	r.add(report.Metric{Name: name + ", CPU time of the callers per 1,000", Unit: "s"}, 1000*own.Seconds()/keys)
	return result, nil
}

// ownCPU returns the CPU time of this process, without its children.
func ownCPU() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // fails only for invalid arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// addPairs reports the latency of a measurement of single pairs, and its expiry.
func (r *workloadRun) addPairs(name string, result harness.LoadResult, keys clients.Keys) {
	r.addLatency(name, result.Latency, 0.5, 0.99, 0.999)
	r.addExpired(name, float64(result.Latency.Count()), result, keys.Retention(0))
}

func (r *workloadRun) fixedRate(ctx context.Context) error {
	keys := clients.NewKeys(responseBytes) // they stay, because those of the fill expire at this rate
	result, work, err := r.countDiskWork(func() (harness.LoadResult, error) {
		return r.run(ctx, harness.LoadOptions{Callers: 128, Duration: r.rateDuration(), Rate: r.rate}, keys.Pair)
	})
	if err == nil {
		r.addPairs(rateName(r.rate), result, keys)
		r.addDiskWork(rateName(r.rate), result, work)
	}
	return err
}

// pairs runs the main measurement first, because the keys of the fill are timed for it.
func (r *workloadRun) pairs(ctx context.Context) error {
	order := slices.Clone(r.callers)
	if i := slices.Index(order, mainCallers); i > 0 {
		order = slices.Insert(slices.Delete(order, i, i+1), 0, mainCallers)
	}
	for _, callers := range order {
		o := harness.LoadOptions{Callers: callers, Duration: r.durationWith(callers)}
		keys := r.expiring(clients.NewKeys(responseBytes), o.Duration)
		result, work, err := r.countDiskWork(func() (harness.LoadResult, error) {
			return r.throughput(pairsName(callers), 1, func() (harness.LoadResult, error) { return r.run(ctx, o, keys.Pair) })
		})
		if err != nil {
			return err
		}
		r.addPairs(pairsName(callers), result, keys)
		r.addDiskWork(pairsName(callers), result, work)
	}
	return nil
}

func (r *workloadRun) batch(ctx context.Context) error {
	keys := r.expiring(clients.NewKeys(responseBytes), r.short)
	name := fmt.Sprintf("Pairs in batches of %d", clients.BatchSize)
	result, err := r.throughput(name, clients.BatchSize, func() (harness.LoadResult, error) {
		return r.run(ctx, harness.LoadOptions{Callers: batchCallers, Duration: r.short}, keys.Batch)
	})
	if err == nil {
		r.addExpired(name, batchedKeys(result), result, keys.Retention(0))
	}
	return err
}

func batchedKeys(result harness.LoadResult) float64 {
	return clients.BatchSize * float64(result.Latency.Count())
}

func (r *workloadRun) replays(ctx context.Context) error {
	keys := clients.NewKeys(responseBytes)
	if err := errors.Join(r.store(ctx, keys, 0, replayedKeys), r.waitReplicated(ctx, keys, replayedKeys-1)); err != nil {
		return err
	}
	name := fmt.Sprintf("Replays, concurrency %d", mainCallers)
	result, err := r.throughput(name, 1, func() (harness.LoadResult, error) {
		replay := func(c *clients.Client, i int) error { return keys.Replay(c, i%replayedKeys) }
		return r.run(ctx, harness.LoadOptions{Callers: mainCallers, Duration: r.short}, replay)
	})
	if err == nil {
		r.addLatency(name, result.Latency, 0.5)
	}
	return err
}
