package demo

import (
	"context"
	"slices"
	"time"
)

const (
	idleRounds = 25              // requests to each target
	idleTime   = 2 * time.Second // no further round starts after this time
)

// idleLatencies returns the median latency of new payments at each target, or 0 if none succeeded. It sends one
// request at a time, and takes the targets in turn, so that a slow moment of the machine affects all of them.
func idleLatencies(ctx context.Context, limit time.Duration, targets ...*customers) []time.Duration {
	w, samples, begin := workload{prefix: "idle"}, make([][]time.Duration, len(targets)), time.Now()
	for round := range idleRounds {
		for i, c := range targets {
			order, start := round*len(targets)+i, time.Now()
			if c.send(ctx, round, w.key(order), w.order(order), notLost, func() {}).response != nil {
				samples[i] = append(samples[i], time.Since(start))
			}
		}
		if time.Since(begin) >= limit {
			break
		}
	}
	medians := make([]time.Duration, len(targets))
	for i, c := range targets {
		c.http.CloseIdleConnections()
		medians[i] = median(samples[i])
	}
	return medians
}

// median returns the median of samples, or 0 if there are none. It rounds to the precision of the report, so that
// the printed figures add up.
func median(samples []time.Duration) time.Duration {
	if len(samples) == 0 {
		return 0
	}
	slices.Sort(samples)
	return samples[len(samples)/2].Round(100 * time.Microsecond)
}
