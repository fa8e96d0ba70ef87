// Package month measures one node that has a month of keys, as records or as remembered requests.
// docs/internals/benchmark.md describes the method.
package month

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/report"
)

const (
	callTimeout      = 15 * time.Second
	progressInterval = 10 * time.Second
)

// Options describe the measurement.
type Options struct {
	Binary   string
	Dir      string // for the data; a table that an earlier run has left there is used again
	Keys     int
	Steps    []string
	Duration time.Duration // of each load that is not counted in keys
	Rate     float64       // pairs per second during a backup, a purge, a copy, and midnight
	WarmUp   time.Duration // in which a node with remembered keys must build its filters
	Disks    *disks.Pool   // for the node that receives the copy
	Progress io.Writer
}

// Steps lists the measurements in their order. The copy is last, because it adds a member to the cluster.
var Steps = []string{"size", "start", "cost", "replays", "backup", "purge", "copy"}

// measurement is a running measurement.
type measurement struct {
	Options
	report *report.Report
	large  *node
}

// Measure fills a table, runs the steps, and adds the results to a report.
func Measure(ctx context.Context, r *report.Report, o Options) (err error) {
	m := &measurement{Options: o, report: r}
	if m.large, err = o.newNode(ctx, fmt.Sprint("keys-", o.Keys), history{o.Keys, month}); err != nil {
		return fmt.Errorf("filling the table: %w", err)
	}
	defer func() { err = errors.Join(err, m.large.cluster.Stop()) }()
	if _, err := m.large.start(ctx); err != nil {
		return err
	}
	steps := map[string]func(context.Context) error{
		"size": m.size, "start": m.restart, "cost": m.cost, "replays": m.replays, "backup": m.backup, "purge": m.purge, "copy": m.copy,
	}
	for i, name := range o.Steps {
		fmt.Fprintf(o.Progress, "%s: step %d of %d, which begins when the node is idle\n", name, i+1, len(o.Steps))
		if _, err := m.large.settle(ctx); err != nil {
			return err
		}
		if err := steps[name](ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

func (m *measurement) add(name, unit string, value float64) {
	m.report.Add(report.Metric{Name: name, Unit: unit}, "onced", value)
	fmt.Fprintf(m.Progress, "  %-70s %s %s\n", name, report.Number(value), unit)
}
