package main

import (
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/report"
)

// countDiskWork runs a load of single pairs, and returns the work that all servers' disks did in the meantime.
func (r *workloadRun) countDiskWork(run func() (harness.LoadResult, error)) (harness.LoadResult, disks.Counts, error) {
	before, err := r.programs.Disks.Counts()
	if err != nil {
		return harness.LoadResult{}, disks.Counts{}, err
	}
	result, err := run()
	if err != nil {
		return result, disks.Counts{}, err
	}
	after, err := r.programs.Disks.Counts()
	return result, after.Since(before), err
}

// addDiskWork reports the work of the disks. It reports nothing without --fs, or for the memory system.
func (r *workloadRun) addDiskWork(name string, result harness.LoadResult, work disks.Counts) {
	if work == (disks.Counts{}) {
		return
	}
	pairs := float64(result.Latency.Count())
	syncs, flushes := float64(work.Syncs), float64(work.Flushes)
	r.add(report.Metric{Name: name + ", syncs per pair"}, syncs/pairs)
	if syncs > 0 {
		r.add(report.Metric{Name: name + ", flushes per sync"}, flushes/syncs)
	}
	r.add(report.Metric{Name: name + ", flushes per pair"}, flushes/pairs)
	r.add(report.Metric{Name: name + ", written to the devices per pair", Unit: "KB"}, float64(work.Written)/1000/pairs)
}
