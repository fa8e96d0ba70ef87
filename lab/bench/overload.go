package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/internal/apps"
	"github.com/onced/onced/lab/bench/internal/overload"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/testenv"
)

// overloadCommand is the command lab/bench/run overload.
type overloadCommand struct {
	overload.Options
	entries                       []string
	runs                          int
	binary, baseline, commit, out string
	disks                         disks.Options
}

func parseOverload(args []string) (*overloadCommand, error) {
	c := &overloadCommand{Options: overload.Options{Callers: []int{64, 256, 1024}, Progress: os.Stderr}}
	f := flag.NewFlagSet("lab/bench/run overload", flag.ContinueOnError)
	entries := f.String("only", strings.Join(overload.Entries, ","), "`entries` to measure")
	factors := f.String("factors", "3", "rates of arrivals, as `multiples` of the peak, separated by commas")
	f.StringVar(&c.binary, "onced", "", "measure this `binary` instead of building one")
	f.StringVar(&c.baseline, "baseline", "", "also measure this `binary`")
	f.StringVar(&c.commit, "baseline-commit", "", "also build and measure this `commit`")
	f.Var((*numbers)(&c.Callers), "callers", "`numbers` of callers with which to find the peak")
	f.Float64Var(&c.Peak, "peak", 0, "assume a peak of this number of `payments` per second instead of measuring it")
	f.DurationVar(&c.Duration, "duration", 40*time.Second, "how long payments arrive")
	f.IntVar(&c.runs, "runs", 3, "number of runs; the report has their medians")
	f.IntVar(&c.Connections, "connections", 8000, "most open requests; further arrivals are reported as unsent")
	f.StringVar(&c.out, "out", "bench-results", "`directory` for overload.md and overload.json")
	f.StringVar(&c.Dir, "dir", os.TempDir(), "`directory` for the data, on the disk to measure")
	c.disks.AddFlags(f)
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	if f.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q; select entries with --only, separated by commas", f.Arg(0))
	}
	for text := range strings.SplitSeq(*factors, ",") {
		factor, err := strconv.ParseFloat(text, 64)
		if err != nil || !(factor > 0 && factor <= 100) {
			return nil, fmt.Errorf("--factors: %q is not a positive number of at most 100", text)
		}
		c.Factors = append(c.Factors, factor)
	}
	c.entries = strings.Split(*entries, ",")
	return c, c.validate()
}

func (c *overloadCommand) validate() error {
	for _, entry := range c.entries {
		if !slices.Contains(overload.Entries, entry) {
			return fmt.Errorf("--only: unknown entry %q; use one or more of %s", entry, strings.Join(overload.Entries, ","))
		}
	}
	switch {
	case c.runs < 1 || c.Connections < 1:
		return errors.New("--runs and --connections must be at least 1")
	case c.Peak < 0:
		return errors.New("--peak must not be negative")
	case c.Duration < time.Second:
		return errors.New("--duration is too small; use at least 1s")
	case c.baseline != "" && c.commit != "":
		return errors.New("use either --baseline or --baseline-commit")
	}
	return c.disks.Validate()
}

// runOverload measures a cluster that receives more than it can handle.
func runOverload(ctx context.Context, args []string) error {
	c, err := parseOverload(args)
	if err != nil {
		return err
	}
	if err := disks.Isolate(c.disks); err != nil {
		return err
	}
	if c.Dir, err = filepath.Abs(c.Dir); err != nil { // the builds have other working directories
		return err
	}
	if c.Dir, err = os.MkdirTemp(c.Dir, "onced-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(c.Dir)
	if c.Disks, err = disks.NewPool(c.disks, c.Dir); err != nil {
		return err
	}
	defer c.Disks.Close()
	if err := c.build(ctx); err != nil {
		return err
	}
	defer debug.SetGCPercent(debug.SetGCPercent(1000)) // each collection scans the stacks of thousands of callers
	r := &report.Report{}
	if r.Info, err = describeMachine(c.Dir, c.Disks, 0); err != nil {
		return err
	}
	r.Info = append(r.Info, fmt.Sprintf("Runs: %d of %s, with at most %d connections", c.runs, c.Duration, c.Connections))
	if c.commit != "" {
		r.Info = append(r.Info, "Baseline: commit "+c.commit)
	}
	for _, v := range c.Versions {
		r.Systems = append(r.Systems, v.Name)
	}
	for r.Run = range c.runs {
		for _, entry := range c.entries {
			if ctx.Err() != nil {
				break // the report has what was measured before the interruption
			}
			if err := overload.Compare(ctx, r, entry, c.Options); err != nil {
				r.Failures = append(r.Failures, err.Error())
			}
		}
	}
	fmt.Print(r.Markdown())
	raw, err := r.JSON()
	if err != nil {
		return err
	}
	files := map[string][]byte{"overload.md": []byte(r.Markdown()), "overload.json": append(raw, '\n')}
	return errors.Join(writeFiles(c.out, files), r.Err())
}

// build builds the binaries that the flags do not name, and sets the versions.
func (c *overloadCommand) build(ctx context.Context) (err error) {
	fmt.Fprintln(c.Progress, "preparing onced")
	if c.commit != "" {
		built, err := apps.BuildCommit(ctx, c.commit, c.Dir)
		if err != nil {
			return err
		}
		c.baseline = built.Onced
	}
	if c.binary == "" {
		if c.binary, err = testenv.Binary(c.Dir); err != nil {
			return err
		}
	}
	c.Versions = []overload.Version{{Name: "onced", Binary: c.binary}}
	if c.baseline != "" {
		c.Versions = append(c.Versions, overload.Version{Name: "baseline", Binary: c.baseline})
	}
	return nil
}
