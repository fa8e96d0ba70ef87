package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/bench/system"
)

const (
	responseBytes = 300
	// mainCallers is the number of callers in the main comparison.
	mainCallers = 64
	// callTimeout is longer than any call takes while all nodes are running.
	callTimeout = 15 * time.Second
)

// workloadRun runs workloads with one instance of a system.
type workloadRun struct {
	*benchmark
	name   string
	system *system.System

	fillKeys clients.Keys
	fillDue  []time.Time // when each batch of fillKeys has expired
	expiries expiries
}

// do runs one workload and saves the results. A system that does not support a workload has no result in the report.
func (r *workloadRun) do(ctx context.Context, w workload) {
	if ctx.Err() != nil {
		return
	}
	if err := w.run(r, ctx); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		r.fail(ctx, w.name, err)
	}
	if err := r.save(); err != nil {
		r.fail(ctx, "saving the results", err)
	}
}

func (r *workloadRun) fail(ctx context.Context, what string, err error) {
	if ctx.Err() == nil { // an interrupted workload is not a failure
		r.report.Failures = append(r.report.Failures, fmt.Sprintf("%s: %s: %v", r.name, what, err))
		fmt.Fprintf(os.Stderr, "  FAILED: %s: %v\n", what, err)
	}
}

func (r *workloadRun) add(m report.Metric, value float64) {
	r.report.Add(m, r.name, value)
	fmt.Fprintf(os.Stderr, "  %-85s %s %s\n", m.Name, report.Number(value), m.Unit)
}

func (r *workloadRun) addLatency(name string, h *harness.Histogram, quantiles ...float64) {
	for _, q := range quantiles {
		r.add(report.Metric{Name: fmt.Sprintf("%s, p%g", name, 100*q), Unit: "ms"}, milliseconds(h.Quantile(q)))
	}
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

// operation runs operation i with a client, such as [clients.Keys.Pair].
type operation func(c *clients.Client, i int) error

// run runs an operation from many clients.
func (r *workloadRun) run(ctx context.Context, o harness.LoadOptions, operate operation) (harness.LoadResult, error) {
	group := clients.New(r.system.APIs, o.Callers, callTimeout)
	defer group.Close()
	for _, c := range group {
		c.Pays = strings.HasSuffix(r.name, system.Paying)
		c.Guarded = strings.HasSuffix(r.name, system.Guarded) || c.Pays // Both get the same fill.
	}
	return runLoad(ctx, o, func(_ context.Context, caller, i int) error { return operate(group[caller], i) })
}

// runLoad is like harness.RunLoad, but returns an error if more than 1 percent of the operations fail.
func runLoad(ctx context.Context, o harness.LoadOptions, operate harness.Operation) (harness.LoadResult, error) {
	result := harness.RunLoad(ctx, o, operate)
	if succeeded := int(result.Latency.Count()); ctx.Err() == nil && (succeeded == 0 || 100*result.Failed() > succeeded) {
		return result, fmt.Errorf("%d operations succeeded, %d failed: %w", succeeded, result.Failed(), result.LastError)
	}
	return result, ctx.Err()
}

// store stores the keys from first up to end. Both must be multiples of the batch size.
func (r *workloadRun) store(ctx context.Context, keys clients.Keys, first, end int) error {
	batches := harness.LoadOptions{Callers: 8, Count: (end - first) / clients.BatchSize}
	_, err := r.run(ctx, batches, func(c *clients.Client, i int) error { return keys.Batch(c, first/clients.BatchSize+i) })
	return err
}

// waitReplicated waits until every node replays key i from its own table.
func (r *workloadRun) waitReplicated(ctx context.Context, keys clients.Keys, i int) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	group := clients.New(r.system.APIs, len(r.system.APIs), callTimeout)
	defer group.Close()
	for _, c := range group {
		if err := harness.Poll(ctx, func() error { return keys.Replay(c, i) }); err != nil {
			return err
		}
	}
	return nil
}
