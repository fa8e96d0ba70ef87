package main

import (
	"context"
	"errors"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

// entries counts the log entries and the lookups of a pair. It has one caller, because the leader combines concurrent
// commands into one entry.
func (r *workloadRun) entries(ctx context.Context) error {
	const written = "onced_log_entries_total"
	leader := r.system.Cluster.Leader(ctx)
	if leader == nil {
		return errors.New("the cluster has no leader")
	}
	keys, lookups := clients.NewKeys(responseBytes), 0
	before, beforeErr := leader.Metrics(ctx)
	result, err := r.run(ctx, harness.LoadOptions{Callers: 1, Duration: r.short}, func(c *clients.Client, i int) error {
		defer func() { lookups = c.Lookups }()
		return keys.Pair(c, i)
	})
	after, afterErr := leader.Metrics(ctx)
	if err := errors.Join(beforeErr, err, afterErr); err != nil {
		return err
	}
	if after["onced_term"] != before["onced_term"] {
		return errors.New("the leader changed during the count")
	}
	pairs := float64(result.Latency.Count())
	r.add(report.Metric{Name: "Log entries per pair, one caller", IsContext: true}, (after[written]-before[written])/pairs)
	r.add(report.Metric{Name: "Lookups per pair, one caller", IsContext: true}, float64(lookups)/pairs)
	return nil
}
