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
	Progress    io.Writer
}

// Compare adds one run of all versions at an entry to the report.
func Compare(ctx context.Context, r *report.Report, entry string, o Options) error {
	versions := slices.Clone(o.Versions)
	if r.Run%2 == 1 {
		slices.Reverse(versions)
	}
	var peaks []float64
	for _, v := range versions {
		peak, err := o.findPeak(ctx, entry, v)
		if err != nil {
			return fmt.Errorf("%s, %s: %w", entry, v.Name, err)
		}
		peaks = append(peaks, peak)
		r.Add(report.Metric{Name: entry + ", peak", Unit: "per second", Higher: true}, v.Name, peak)
	}
	for _, factor := range o.Factors {
		for i, v := range versions {
			f := figures{report: r, title: fmt.Sprintf("%s at %g×", entry, factor), version: v.Name}
			err := o.withSetup(ctx, entry, v, func(s *setup) error {
				return o.overload(ctx, s, f, factor*peaks[i], peaks[i])
			})
			if err != nil {
				return fmt.Errorf("%s, %s: %w", f.title, v.Name, err)
			}
		}
	}
	return nil
}

func (o Options) findPeak(ctx context.Context, entry string, v Version) (peak float64, err error) {
	if o.Peak > 0 {
		return o.Peak, nil
	}
	err = o.withSetup(ctx, entry, v, func(s *setup) error {
		for _, callers := range o.Callers {
			began, paid := time.Now(), s.paid.Load()
			result := s.closedLoop(ctx, callers, o.Duration/4)
			rate := float64(s.paid.Load()-paid) / time.Since(began).Seconds()
			peak = max(peak, rate)
			fmt.Fprintf(o.Progress, "%s, %s: %.0f successes per second with %d callers; %d refusals or failures\n",
				entry, v.Name, rate, callers, result.Failed())
		}
		return ctx.Err()
	})
	return peak, err
}

func (o Options) overload(ctx context.Context, s *setup, f figures, rate, peak float64) (err error) {
	fmt.Fprintf(o.Progress, "%s, %s: %.0f arrivals per second; the leader is http://%s (log: %s)\n",
		f.title, f.version, rate, s.leader.API, s.leader.Log)
	if s.gateway.Running() {
		fmt.Fprintf(o.Progress, "the gateway is process %d, with http://%s/metrics\n", s.gateway.PID(), s.gateway.API)
	}
	loop, groups := newOpenLoop(), s.groups()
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
	f.addOutcomes(loop, rate, peak, o.Duration.Seconds())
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
