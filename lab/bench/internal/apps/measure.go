package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/report"
)

const (
	turnsPerRun   = 2
	warmUpCallers = 32
)

// warmUps has the number of requests after which an application's cost is stable. Node.js needs that many to compile its
// code. The variants of the gateway share one process.
var warmUps = map[string]int{"express": 12_000, "fastapi": 1000, "flask": 1000, Wrapper: 12_000, Gateway: 4000}

// warmUp sends concurrent requests, and then single ones, which can take another path through a client.
func (s *setup) warmUp(ctx context.Context, v *variant) error {
	concurrent := cmp.Or(s.WarmUp, warmUps[s.name])
	single := concurrent / 4
	s.Progress.Begin(fmt.Sprintf("%s, %s, warm-up", s.name, v.name), "requests")
	for _, o := range []harness.LoadOptions{{Callers: warmUpCallers, Count: concurrent}, {Callers: 1, Count: single}} {
		o.Progress = func(done int) { s.Progress.Step(v.sent+done, concurrent+single) }
		if err := v.exercise(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// compare measures the variants under one load, and adds the rows that begin with title to the report.
func (s *setup) compare(ctx context.Context, r *report.Report, title string, variants []*variant, o harness.LoadOptions) error {
	s.Progress.Begin(s.name+", "+strings.ToLower(title), "rounds")
	o.Duration = s.Duration / turnsPerRun
	order := slices.Clone(variants)
	for run := range s.Runs {
		samples := map[string]*sample{}
		for _, v := range variants {
			samples[v.name] = &sample{}
		}
		for turn := range turnsPerRun {
			for _, v := range order {
				if err := v.measure(ctx, o, samples[v.name]); err != nil {
					return err
				}
			}
			slices.Reverse(order)
			s.Progress.Step(run*turnsPerRun+turn+1, s.Runs*turnsPerRun)
		}
		order = append(order[1:], order[0]) // so that no variant always has two turns in a row
		if err := checkSamples(samples); err != nil {
			return err
		}
		r.Run = run
		if s.name == Wrapper {
			addCosts(r, title, samples)
		} else {
			addRun(r, title, samples)
		}
	}
	for _, v := range variants {
		if err := v.verifyRetries(); err != nil {
			return err
		}
	}
	return nil
}

// measure adds one turn to a sample.
func (v *variant) measure(ctx context.Context, o harness.LoadOptions, s *sample) error {
	// These requests open the connections, also those that the application has closed since its last turn.
	if _, err := v.send(ctx, harness.LoadOptions{Callers: o.Callers, Count: 2 * o.Callers}); err != nil {
		return err
	}
	appBefore, storesBefore, err := v.cpuTimes()
	if err != nil {
		return err
	}
	start := time.Now()
	latencies, err := v.send(ctx, o)
	if err != nil {
		return err
	}
	s.elapsed += time.Since(start)
	app, stores, err := v.cpuTimes()
	if err != nil {
		return err
	}
	s.app += app - appBefore
	s.stores += stores - storesBefore
	s.latencies = append(s.latencies, latencies...)
	return v.endTurn()
}

func (v *variant) cpuTimes() (app, stores time.Duration, err error) {
	app, appErr := cpuTime(v.shop.pids())
	stores, storesErr := cpuTime(v.stores)
	return app, stores, errors.Join(appErr, storesErr)
}

// cpuTime returns the CPU time of all threads of the processes, including threads that have ended. It reads their CPU
// clocks, because the ticks in /proc are too coarse for a short turn.
func cpuTime(pids []int) (sum time.Duration, err error) {
	for _, pid := range pids {
		clock := int32(^pid<<3 | 2) // what clock_getcpuclockid(3) returns on Linux
		var used unix.Timespec
		if err := unix.ClockGettime(clock, &used); err != nil {
			return 0, fmt.Errorf("reading the CPU time of process %d: %w", pid, err)
		}
		sum += time.Duration(used.Nano())
	}
	return sum, nil
}
