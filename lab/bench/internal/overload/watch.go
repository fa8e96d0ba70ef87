package overload

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/system"
)

// group is a set of processes, and what they have used during the arrivals.
type group struct {
	name     string
	pids     []int
	startCPU time.Duration
	cores    float64  // average use
	resident [2]int64 // most bytes in each half
}

func (s *setup) groups() []*group {
	followers := s.cluster.Except(s.leader)
	groups := []*group{
		{name: "generator and service", pids: []int{os.Getpid()}},
		{name: "followers", pids: []int{followers[0].PID(), followers[1].PID()}},
		{name: "leader", pids: []int{s.leader.PID()}},
	}
	if pid := s.gateway.PID(); pid != 0 {
		groups = append(groups, &group{name: "gateway", pids: []int{pid}})
	}
	return groups
}

// sample updates the figures of the groups. The first call must have an elapsed time of 0.
func sample(groups []*group, elapsed time.Duration, half int) error {
	for _, g := range groups {
		var sum system.Usage
		for _, pid := range g.pids {
			usage, err := system.OwnUsage(pid)
			if err != nil {
				return fmt.Errorf("%s: %w", g.name, err)
			}
			sum.CPU += usage.CPU
			sum.Resident += usage.Resident
		}
		g.resident[half] = max(g.resident[half], sum.Resident)
		if elapsed == 0 {
			g.startCPU = sum.CPU
		} else {
			g.cores = float64(sum.CPU-g.startCPU) / float64(elapsed)
		}
	}
	return nil
}

// watchUsage samples the groups ten times within d.
func watchUsage(groups []*group, d time.Duration, stop <-chan struct{}) error {
	const samples = 10
	start := time.Now()
	err := sample(groups, 0, 0)
	for i := 0; i < samples && err == nil; i++ {
		select {
		case <-stop:
		case <-time.After(d*time.Duration(i+1)/samples - time.Since(start)):
		}
		err = sample(groups, time.Since(start), 2*i/samples)
	}
	return err
}

// printProgress writes a line for each second until stop is closed.
func (l *openLoop) printProgress(w io.Writer, stop <-chan struct{}) {
	start, seconds := time.Now(), time.Tick(time.Second)
	for {
		select {
		case <-stop:
			return
		case <-seconds:
		}
		o := l.recent.Swap(&outcomes{})
		fmt.Fprintf(w, "%5.1fs %6d successes (p50 %4.0f ms) %6d refusals (p50 %4.0f ms) "+
			"%4d failures %6d unsent %5d open, lag %.0f ms\n",
			time.Since(start).Seconds(),
			o.successes.Count(), milliseconds(&o.successes, 0.5),
			o.refusals.Count(), milliseconds(&o.refusals, 0.5),
			o.failures.Count(), o.unsent.Load(), l.open(), milliseconds(&o.lag, 0.5))
	}
}

func milliseconds(h *harness.Histogram, quantile float64) float64 {
	return h.Quantile(quantile).Seconds() * 1000
}
