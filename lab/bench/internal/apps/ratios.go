package apps

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/report"
)

const (
	featureCallers = 32
	// workerCallers is lower, because more concurrent calls let a client combine them, which plain calls cannot.
	workerCallers = 4
)

// Version is a build of onced, and the source tree of its clients.
type Version struct{ Onced, Source string }

// Ratios has a sample of each figure for each run.
type Ratios struct {
	Feature
	Before, After []float64 // CPU time per request, divided by the peer's
	Micros        []float64 // CPU time per request of the current version
}

// contestant is a side that is running.
type contestant struct {
	*variant
	callers  int
	counted  []int         // IDs of processes
	used     time.Duration // their CPU time at the end of the last turn
	cpu      time.Duration // of this run
	requests int           // of this run
}

// Measure compares a feature with its peer in the current version and, unless baseline is nil, in that one.
// Each side has its own processes, so that its work in the background counts too.
func (f Feature) Measure(ctx context.Context, o Options, baseline *Version) (r Ratios, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.Feature = f
	now := Version{o.Onced, root()}
	type entry struct {
		name    string
		side    side
		version *Version
	}
	entries := []entry{{"subject", f.subject, &now}, {"peer", f.peer, &now}}
	switch {
	case f.versusBaseline && baseline == nil:
		return r, nil
	case f.versusBaseline:
		entries[1] = entry{"peer", f.subject, baseline}
	case baseline != nil && !f.isNew:
		entries = append(entries, entry{"old subject", f.subject, baseline}, entry{"old peer", f.peer, baseline})
	}

	var all []*contestant
	o.Progress.Begin(f.Name+", warm-up", "sides")
	for i, e := range entries {
		s := &setup{Options: o}
		if s.Dir, err = os.MkdirTemp(o.Dir, "side"); err != nil {
			return r, err
		}
		defer os.RemoveAll(s.Dir)
		defer s.close()
		s.Onced = e.version.Onced
		c := &contestant{callers: cmp.Or(e.side.callers, featureCallers)}
		if c.variant, c.counted, err = s.startSide(ctx, e.name, e.side, e.version.Source); err != nil {
			return r, fmt.Errorf("starting the %s: %w", e.name, err)
		}
		warmUp := harness.LoadOptions{Callers: c.callers, Duration: o.Duration * warmUpRuns(e.side.app)}
		if err := c.exercise(ctx, warmUp); err != nil {
			return r, err
		}
		all = append(all, c)
		o.Progress.Step(i+1, len(entries))
	}
	if err := r.takeTurns(ctx, o, all); err != nil {
		return r, err
	}
	for _, c := range all {
		if err := c.verifyRetries(); err != nil {
			return r, err
		}
	}
	return r, nil
}

// warmUpRuns returns the length of a warm-up in runs. Node.js and Java must first compile their code.
func warmUpRuns(app string) time.Duration {
	switch app {
	case javaWorker:
		return 8
	case "express", "hono", "handler", nodeWorker:
		return 3
	}
	return 1
}

// takeTurns measures pairs of a subject and its peer.
func (r *Ratios) takeTurns(ctx context.Context, o Options, all []*contestant) (err error) {
	o.Progress.Begin(r.Name, "runs")
	for _, c := range all {
		if c.used, err = cpuTime(c.counted); err != nil {
			return err
		}
	}
	order := slices.Clone(all)
	for run := range o.Runs {
		for _, c := range order {
			if err := c.takeTurn(ctx, o.Duration); err != nil {
				return err
			}
		}
		slices.Reverse(order)
		r.Micros = append(r.Micros, all[0].micros())
		r.After = append(r.After, all[0].micros()/all[1].micros())
		if len(all) > 2 {
			r.Before = append(r.Before, all[2].micros()/all[3].micros())
		}
		o.Progress.Step(run+1, o.Runs)
	}
	return nil
}

// takeTurn sends requests, and counts the CPU time since the end of the last turn.
func (c *contestant) takeTurn(ctx context.Context, d time.Duration) error {
	latencies, err := c.send(ctx, harness.LoadOptions{Callers: c.callers, Duration: d})
	if err != nil {
		return err
	}
	used, err := cpuTime(c.counted)
	if err != nil {
		return err
	}
	c.cpu, c.used, c.requests = used-c.used, used, len(latencies)
	if c.requests == 0 {
		return fmt.Errorf("%s: the run ended before its first request; use a longer --duration", c.name)
	}
	return c.endTurn()
}

func (c *contestant) micros() float64 { return float64(c.cpu.Microseconds()) / float64(c.requests) }

// RatiosHead is the head of the table whose rows Row returns.
const RatiosHead = "| Feature | Peer | Baseline | Now | Target | µs per request |\n|---|---|---:|---:|---:|---:|\n"

// Row returns a row of a table in Markdown.
func (r Ratios) Row() string {
	cells := []string{r.Name, r.Peer, report.Spread(r.Before), report.Spread(r.After), "", ""}
	if r.Target > 0 {
		cells[4] = fmt.Sprint(r.Target)
	}
	if len(r.After) > 0 {
		if r.Target > 0 && report.Median(r.After) > r.Target {
			cells[4] += " (missed)"
		}
		cells[5] = report.Number(report.Median(r.Micros) / float64(r.subject.callsPerRequest()))
	}
	return "| " + strings.Join(cells, " | ") + " |\n"
}
