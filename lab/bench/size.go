package main

import (
	"context"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

// sizeUnit divides the number of keys, so that a fifth of them are whole batches.
const sizeUnit = 5 * clients.BatchSize

// size measures the space that completed keys need, and how long a restart and a new node take with
// them.
func (r *workloadRun) size(ctx context.Context, count int) error {
	name, keys := report.Number(float64(count))+" keys", clients.NewKeys(responseBytes)
	// Each node reads some of the keys before a measurement, so that its caches are filled.
	fill := func(from, to int) (memory int64, err error) {
		if err := r.store(ctx, keys, from, to); err != nil {
			return 0, err
		}
		if err := r.waitReplicated(ctx, keys, to-1); err != nil {
			return 0, err
		}
		reads := min(to, 60_000) // fills the caches of all nodes
		readSome := func(c *clients.Client, i int) error { return keys.Replay(c, i*(to/reads)) }
		if _, err := r.run(ctx, harness.LoadOptions{Callers: 3, Count: reads}, readSome); err != nil {
			return 0, err
		}
		return r.system.Memory()
	}
	memoryBefore, err := fill(0, count/5)
	if err != nil {
		return err
	}
	memory, err := fill(count/5, count)
	if err != nil {
		return err
	}
	r.add(report.Metric{Name: name + ", memory of all stores", Unit: "MiB"}, float64(memory)/(1<<20))
	growth := float64(memory-memoryBefore) / float64(count-count/5)
	r.add(report.Metric{Name: name + ", growth of the memory per key", Unit: "bytes"}, growth)
	if len(r.system.Data) == 0 {
		return nil
	}
	if err := r.compact(ctx); err != nil {
		return err
	}
	tables, total, err := r.system.DiskPerCopy()
	if err != nil {
		return err
	}
	r.add(report.Metric{Name: name + ", disk space per key and copy", Unit: "bytes"}, float64(tables)/float64(count))
	r.add(report.Metric{Name: name + ", disk space with logs", Unit: "bytes"}, float64(total)/float64(count))
	if err := r.system.Restart(); err != nil {
		return err
	}
	start := time.Now()
	if err := r.system.WaitReady(ctx); err != nil {
		return err
	}
	r.add(report.Metric{Name: name + ", restart", Unit: "s"}, time.Since(start).Seconds())
	return r.replace(ctx, name)
}

// compact performs the maintenance that an operator would do regularly. A node of onced does its
// own.
func (r *workloadRun) compact(ctx context.Context) error {
	if r.system.Cluster != nil {
		return harness.Sleep(ctx, 5*time.Second)
	}
	group := clients.New(r.system.APIs, 1, 5*time.Minute)
	defer group.Close()
	return group[0].Compact()
}

// replace measures how long a new node with an empty directory needs to replace another one.
func (r *workloadRun) replace(ctx context.Context, name string) error {
	cluster := r.system.Cluster
	if cluster == nil {
		return nil
	}
	old := cluster.Except(cluster.Leader(ctx))[0]
	if err := old.Stop(harness.StopTimeout); err != nil {
		return err
	}
	if err := r.programs.Disks.Unmount(old.Data); err != nil { // the new node gets this disk, formatted in advance
		return err
	}
	start := time.Now()
	n, err := r.system.Replace(ctx, old)
	if err != nil {
		return err
	}
	if err := r.waitCaughtUp(ctx, n); err != nil {
		return err
	}
	r.add(report.Metric{Name: name + ", new node", Unit: "s"}, time.Since(start).Seconds())
	return nil
}
