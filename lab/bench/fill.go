package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

// minRetention keeps a key from expiring before it is completed, even on a busy machine.
const minRetention = 5 * time.Second

// retentionFor returns the retention of the keys that a measurement writes. In its second half, they expire as fast as
// they arrive. In its first half, the keys of the fill or of the previous measurement expire.
func retentionFor(duration time.Duration) time.Duration { return max(duration/2, minRetention) }

// expiring returns the keys with the retention for a measurement.
func (o options) expiring(keys clients.Keys, duration time.Duration) clients.Keys {
	keys.Tombstone = o.tombstone
	return keys.Keep(retentionFor(duration))
}

// fillOffset returns how long after the end of the fill its key i expires. During the light workloads, the keys expire
// at the rate of the rate workload. The others expire while the main measurement has no expiring keys of its own.
func (o options) fillOffset(i int, light time.Duration) time.Duration {
	slow := min(int(o.rate*light.Seconds()), o.fill/2)
	if i < slow {
		return light / time.Duration(slow) * time.Duration(i)
	}
	return light + retentionFor(o.duration)/time.Duration(o.fill-slow)*time.Duration(i-slow)
}

// fillTable gives every system the same number of keys, and opens all connections to the store. PostgreSQL starts a
// process for each of them.
func (r *workloadRun) fillTable(ctx context.Context, light time.Duration) error {
	batches, start := r.fill/clients.BatchSize, time.Now()
	r.fillKeys, r.fillDue = r.expiring(clients.NewKeys(responseBytes), 0), make([]time.Time, batches)
	warmUp := min(time.Second, r.short)
	_, err := r.run(ctx, harness.LoadOptions{Callers: 8, Count: batches}, func(c *clients.Client, batch int) error {
		left := timeToFill(r.fill)
		if batch >= batches/20+8 { // enough to know the speed of this system
			left = time.Since(start) / time.Duration(batch) * time.Duration(batches-batch)
		}
		keys := r.fillKeys
		keys.Retention = func(i int) time.Duration { return max(left+warmUp+r.fillOffset(i, light), minRetention) }
		err := keys.Batch(c, batch)
		r.fillDue[batch] = time.Now().Add(keys.Retention(batch * clients.BatchSize))
		return err
	})
	if err != nil && batches > 0 {
		return err
	}
	for _, due := range r.fillDue {
		r.expiries = append(r.expiries, expiry{clients.BatchSize, due, time.Millisecond})
	}
	fmt.Fprintf(os.Stderr, "  filled with %s keys in %.1f s\n", report.Number(float64(r.fill)), time.Since(start).Seconds())
	_, err = r.run(ctx, harness.LoadOptions{Callers: 256, Duration: warmUp}, clients.NewKeys(responseBytes).Pair)
	return err
}

// verifyExpiry verifies that the system has let the keys of the fill expire, by using the latest one again.
func (r *workloadRun) verifyExpiry(ctx context.Context) error {
	for batch, due := range slices.Backward(r.fillDue) {
		if due.IsZero() || time.Since(due) < r.tombstone {
			continue
		}
		fmt.Fprintln(os.Stderr, "  verifying the expiry")
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		group := clients.New(r.system.APIs, 1, callTimeout)
		defer group.Close()
		return harness.Poll(ctx, func() error { return r.fillKeys.Reuse(group[0], batch*clients.BatchSize) })
	}
	return nil
}

// expiry is a number of keys that expire evenly during a period.
type expiry struct {
	keys   float64
	start  time.Time
	length time.Duration
}

type expiries []expiry

// during returns the number of keys that expire in a period.
func (all expiries) during(start time.Time, length time.Duration) (keys float64) {
	for _, e := range all {
		offset := e.start.Sub(start)
		overlap := min(offset+e.length, length) - max(offset, 0)
		keys += e.keys * max(overlap.Seconds(), 0) / e.length.Seconds()
	}
	return keys
}

// wrote records that a measurement has just written keys. It returns how many keys expired for each of them.
func (r *workloadRun) wrote(keys float64, result harness.LoadResult, retention time.Duration) float64 {
	start := time.Now().Add(-result.Elapsed)
	r.expiries = append(r.expiries, expiry{keys, start.Add(retention), result.Elapsed})
	return r.expiries.during(start, result.Elapsed) / keys
}

// addExpired is like wrote, and reports the result.
func (r *workloadRun) addExpired(name string, keys float64, result harness.LoadResult, retention time.Duration) {
	r.add(report.Metric{Name: name + ", expired keys per new key", IsContext: true}, r.wrote(keys, result, retention))
}

// countPurges returns a function that reports how many commands other than those of its pairs a node has applied since
// this call. Nearly all of them delete expired keys, so their number shows whether the node keeps up with that.
func (r *workloadRun) countPurges(ctx context.Context, n *harness.Node) func(name string, pairs float64) error {
	const applied = "onced_applied_commands_total"
	before, beforeErr := n.Metrics(ctx)
	return func(name string, pairs float64) error {
		after, err := n.Metrics(ctx)
		if err := errors.Join(beforeErr, err); err != nil {
			return err
		}
		others := max(after[applied]-before[applied]-2*pairs, 0)
		r.add(report.Metric{Name: name + ", other commands per 1,000 pairs", IsContext: true}, 1000*others/pairs)
		return nil
	}
}
