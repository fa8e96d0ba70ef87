package main

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/bench/system"
)

const (
	// oneNodeCallers is the number of callers that send batches to a single node.
	oneNodeCallers = 4
	// growthSteps is a multiple of 10, so that one step ends at a tenth of the keys.
	growthSteps = 30

	growthRatioName  = "Growth, CPU time per pair in the last step ÷ at a tenth of the keys"
	growthMemoryName = "Growth, highest memory"
)

func steadyName(bytes int) string {
	return fmt.Sprintf("One node with expiry, responses of %d bytes", bytes)
}

// steady measures what a pair costs a single node whose keys expire as fast as they arrive.
func (r *workloadRun) steady(ctx context.Context, bytes int) error {
	keys := r.expiring(clients.NewNoiseKeys(bytes), r.duration)
	untilSteady := harness.LoadOptions{Callers: oneNodeCallers, Duration: keys.Retention(0) + r.tombstone}
	result, err := r.run(ctx, untilSteady, keys.Batch)
	if err != nil {
		return err
	}
	r.wrote(batchedKeys(result), result, keys.Retention(0))
	keys = r.expiring(clients.NewNoiseKeys(bytes), r.duration)
	addPurges := r.countPurges(ctx, r.system.Cluster.Nodes[0])
	step, result, err := r.step(ctx, harness.LoadOptions{Callers: oneNodeCallers, Duration: r.duration}, keys)
	if err != nil {
		return err
	}
	name := steadyName(bytes)
	r.add(report.Metric{Name: name, Unit: "per second", Higher: true}, step.PerSecond)
	r.add(report.Metric{Name: name + ", CPU time per pair", Unit: "µs"}, step.CPU)
	r.add(report.Metric{Name: name + ", written per pair", Unit: "KB"}, step.Written)
	r.add(report.Metric{Name: name + ", disk space at the end", Unit: "MiB", IsContext: true}, step.Disk)
	r.addExpired(name, batchedKeys(result), result, keys.Retention(0))
	return addPurges(name, batchedKeys(result))
}

// growth fills a single node and measures what a pair costs in each step.
func (r *workloadRun) growth(ctx context.Context) error {
	if r.report.Growth == nil {
		r.report.Growth = map[string][]report.Step{}
	}
	batches := r.growthKeys / growthSteps / clients.BatchSize
	for i := range growthSteps {
		keys := clients.NewKeys(responseBytes)
		step, _, err := r.step(ctx, harness.LoadOptions{Callers: oneNodeCallers, Count: batches}, keys)
		if err != nil {
			return err
		}
		step.Keys = (i + 1) * batches * clients.BatchSize
		r.report.Growth[r.name] = append(r.report.Growth[r.name], step)
		fmt.Fprintf(os.Stderr, "  step %d of %d: %s keys, %.0f per second, %.1f µs and %.2f KB per pair, %.0f MiB on disk, %.0f MiB of memory\n",
			i+1, growthSteps, report.Number(float64(step.Keys)), step.PerSecond, step.CPU, step.Written, step.Disk, step.Memory)
		if err := r.save(); err != nil {
			return err
		}
	}
	usage, err := system.UsageOf(r.system.Cluster.Nodes[0].PID())
	if err != nil {
		return err
	}
	steps := r.report.Growth[r.name]
	if tenth := steps[growthSteps/10-1].CPU; tenth > 0 { // a tiny step can be shorter than a tick of the kernel's clock
		r.add(report.Metric{Name: growthRatioName}, steps[growthSteps-1].CPU/tenth)
	}
	r.add(report.Metric{Name: growthMemoryName, Unit: "MiB"}, float64(usage.Peak)/(1<<20))
	return nil
}

// step sends batches to the single node and returns their cost.
func (r *workloadRun) step(ctx context.Context, o harness.LoadOptions, keys clients.Keys) (report.Step, harness.LoadResult, error) {
	pid := r.system.Cluster.Nodes[0].PID()
	before, beforeErr := system.UsageOf(pid)
	result, err := r.run(ctx, o, keys.Batch)
	after, afterErr := system.UsageOf(pid)
	_, disk, diskErr := r.system.DiskPerCopy()
	pairs := batchedKeys(result)
	return report.Step{
		PerSecond: pairs / result.Elapsed.Seconds(), CPU: float64((after.CPU - before.CPU).Microseconds()) / pairs,
		Written: float64(after.Written-before.Written) / 1000 / pairs, Disk: float64(disk) / (1 << 20), Memory: float64(after.Resident) / (1 << 20),
	}, result, cmp.Or(err, beforeErr, afterErr, diskErr)
}
