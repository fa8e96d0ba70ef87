// Package overload measures a cluster that receives more new keys than it can handle.
// It finds the peak throughput with a closed loop, and then sends a multiple of that at a fixed rate.
package overload

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/report"
)

const (
	standalone = "gateway"
	inLeader   = "leader"
	api        = "api"
	batches    = "batch"
)

// Entries are the ways in which payments reach the cluster.
var Entries = []string{standalone, inLeader, batches, api}

// Version is a build of onced.
type Version struct{ Name, Binary string }

// Options describe a comparison.
type Options struct {
	Versions    []Version
	Callers     []int     // of the closed loops
	Peak        float64   // payments per second; 0 = measure it
	Factors     []float64 // rates of arrivals, as multiples of each version's peak
	Duration    time.Duration
	Connections int
	Dir         string
	Disks       *disks.Pool // for the data of the nodes, or nil
	Progress    io.Writer
}

// Compare adds one run of all versions at an entry to the report.
func Compare(ctx context.Context, r *report.Report, entry string, o Options) error {
	versions := slices.Clone(o.Versions)
	if r.Run%2 == 1 {
		slices.Reverse(versions)
	}
	for _, v := range versions {
		if err := o.measure(ctx, r, entry, v); err != nil {
			return fmt.Errorf("%s, %s: %w", entry, v.Name, err)
		}
	}
	return nil
}

// measure finds the peak both before and after the overload, because the speed of a shared machine drifts.
func (o Options) measure(ctx context.Context, r *report.Report, entry string, v Version) error {
	before, err := o.closedRates(ctx, entry, v)
	if err != nil {
		return err
	}
	var results []result
	for _, factor := range o.Factors {
		f := figures{report: r, title: fmt.Sprintf("%s at %g×", entry, factor), version: v.Name}
		loop, rate := newOpenLoop(), factor*slices.Max(before)
		if err := o.withSetup(ctx, entry, v, func(s *setup) error { return o.overload(ctx, s, f, loop, rate) }); err != nil {
			return err
		}
		results = append(results, result{f, loop, rate})
	}
	after, err := o.closedRates(ctx, entry, v)
	if err != nil {
		return err
	}
	peak := 0.0
	for i := range before {
		peak = max(peak, (before[i]+after[i])/2)
	}
	r.Add(report.Metric{Name: entry + ", peak", Unit: "per second", Higher: true}, v.Name, peak)
	for _, m := range results {
		m.addOutcomes(m.loop, m.rate, peak, o.Duration.Seconds())
	}
	return nil
}

// result is an overload that has ended.
type result struct {
	figures
	loop *openLoop
	rate float64
}

// closedRates returns the successes per second for each number of callers.
func (o Options) closedRates(ctx context.Context, entry string, v Version) (rates []float64, err error) {
	if o.Peak > 0 {
		return []float64{o.Peak}, nil
	}
	err = o.withSetup(ctx, entry, v, func(s *setup) error {
		for _, callers := range o.Callers {
			began, paid := time.Now(), s.paid.Load()
			result := s.closedLoop(ctx, callers, o.Duration/8)
			rate := float64(s.paid.Load()-paid) / time.Since(began).Seconds()
			rates = append(rates, rate)
			fmt.Fprintf(o.Progress, "%s, %s: %.0f successes per second with %d callers; %d refusals or failures\n",
				entry, v.Name, rate, callers, result.Failed())
		}
		return ctx.Err()
	})
	return rates, err
}

func (o Options) overload(ctx context.Context, s *setup, f figures, loop *openLoop, rate float64) (err error) {
	fmt.Fprintf(o.Progress, "%s, %s: %.0f arrivals per second; the leader is http://%s (log: %s)\n",
		f.title, f.version, rate, s.leader.API, s.leader.Log)
	if s.gateway.Running() {
		fmt.Fprintf(o.Progress, "the gateway is process %d, with http://%s/metrics\n", s.gateway.PID(), s.gateway.API)
	}
	groups := s.groups()
	stop := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() { loop.printProgress(o.Progress, stop) })
	watching.Go(func() { err = watchUsage(groups, o.Duration, stop) })
	loop.run(ctx, &s.generator, rate, o.Duration, o.Connections)
	close(stop)
	watching.Wait()
	if err != nil {
		return err
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if loop.firstFailure != nil {
		f.note("the first failure was %q", loop.firstFailure)
	}
	if s.cluster.Leader(ctx) != s.leader {
		f.note("the leader changed")
	}
	f.addUsage(groups)
	f.add(report.Metric{Name: "keys that ran twice", IsFault: true}, float64(s.service.ranTwice()))
	// In this order, a key whose lease expires in between is not missed.
	for _, state := range []onced.State{onced.StateInProgress, onced.StateUnknown} {
		keys, err := s.countKeys(ctx, state)
		if err != nil {
			return fmt.Errorf("listing the keys: %w", err)
		}
		f.add(report.Metric{Name: fmt.Sprintf("keys left %s", state), IsFault: true}, float64(keys))
	}
	return nil
}
