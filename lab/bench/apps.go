package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/internal/apps"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/testenv"
)

// appsCommand is the command lab/bench/run apps.
type appsCommand struct {
	apps.Options
	names            []string
	memory           int
	disks            disks.Options
	commit, out, dir string
}

func parseApps(args []string) (*appsCommand, error) {
	c := &appsCommand{Options: apps.Options{Callers: []int{1, 32}, Progress: terminal.NewBar(os.Stderr)}}
	f := flag.NewFlagSet("lab/bench/run apps", flag.ContinueOnError)
	names := f.String("only", strings.Join(apps.Names, ","), "`applications` to measure")
	f.StringVar(&c.commit, "baseline-commit", "", "also measure the clients of this `commit`, with the same nodes")
	f.Var((*numbers)(&c.Callers), "callers", "`numbers` of callers; --memory uses the highest, and the gateway always has one")
	f.IntVar(&c.Runs, "runs", 5, "number of runs; the report has their medians")
	f.DurationVar(&c.Duration, "duration", 2*time.Second, "how long a run measures each variant")
	f.IntVar(&c.WarmUp, "warm-up", 0, "number of concurrent `requests` before the first run; 0 selects enough for each framework")
	f.IntVar(&c.Nodes, "nodes", 3, "number of onced nodes")
	f.IntVar(&c.memory, "memory", 0, "instead of comparing, send this number of `requests`, and print the application's memory")
	f.StringVar(&c.out, "out", "bench-results", "`directory` for apps.md and apps.json")
	f.StringVar(&c.dir, "dir", os.TempDir(), "`directory` for the data, on the disk to measure")
	c.disks.AddFlags(f)
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	if f.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q; select applications with --only, separated by commas", f.Arg(0))
	}
	c.names = strings.Split(*names, ",")
	return c, c.validate()
}

func (c *appsCommand) validate() error {
	for _, name := range c.names {
		if !slices.Contains(apps.Names, name) {
			return fmt.Errorf("--only: unknown application %q; use one or more of %s", name, strings.Join(apps.Names, ","))
		}
	}
	switch {
	case c.Runs < 1 || c.Nodes < 1:
		return errors.New("--runs and --nodes must be at least 1")
	case c.WarmUp < 0 || c.memory < 0:
		return errors.New("--warm-up and --memory must not be negative")
	case c.Duration < 100*time.Millisecond:
		return errors.New("--duration is too small; use at least 100ms")
	case c.memory > 0 && c.commit != "":
		return errors.New("use either --memory or --baseline-commit")
	case c.memory > 0 && slices.ContainsFunc(c.names, isOwnComparison):
		return errors.New("--memory measures a middleware; select express, fastapi, or flask with --only")
	}
	return c.disks.Validate()
}

// isOwnComparison reports whether a name has its own variants, instead of one application with Redis and with onced.
func isOwnComparison(name string) bool { return name == apps.Gateway || name == apps.Wrapper }

// runApps measures what protection costs an application.
func runApps(ctx context.Context, args []string) error {
	c, err := parseApps(args)
	if err != nil {
		return err
	}
	if err := disks.Isolate(c.disks); err != nil {
		return err
	}
	if c.dir, err = filepath.Abs(c.dir); err != nil { // the build and the applications have other working directories
		return err
	}
	scratch, err := os.MkdirTemp(c.dir, "onced-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	if c.Disks, err = disks.NewPool(c.disks, scratch); err != nil {
		return err
	}
	defer c.Disks.Close()
	if c.commit != "" {
		c.Baseline = filepath.Join(scratch, "baseline")
		if err := apps.ExtractClients(ctx, c.commit, c.Baseline); err != nil {
			return err
		}
	}
	c.Progress.Printf("preparing onced")
	if c.Onced, err = testenv.Binary(scratch); err != nil {
		return err
	}
	reports := map[string]*report.Report{}
	for _, name := range c.names {
		if c.Dir, err = os.MkdirTemp(scratch, name); err != nil {
			return err
		}
		if c.memory > 0 {
			err = apps.WatchMemory(ctx, os.Stdout, name, c.memory, slices.Max(c.Callers), c.Options)
		} else {
			err = c.compare(ctx, name, reports)
		}
		if err := errors.Join(err, c.Disks.UnmountAll()); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// compare measures an application, prints its report, and saves it with the earlier reports.
func (c *appsCommand) compare(ctx context.Context, name string, reports map[string]*report.Report) error {
	machine, err := describeMachine(c.Dir, c.Disks, 0)
	if err != nil {
		return err
	}
	r, err := apps.Compare(ctx, name, c.Options)
	if err != nil {
		return err
	}
	r.Info = slices.Concat(machine, r.Info, c.describe(name))
	reports[name] = r
	fmt.Print(section(name, r))
	return c.save(reports)
}

// describe returns the settings of a measurement.
func (c *appsCommand) describe(name string) []string {
	lines := []string{
		fmt.Sprintf("Runs: %d of %s for each variant; the figures are medians (lowest–highest)", c.Runs, c.Duration),
		fmt.Sprintf("onced: a cluster of %d without TLS; a majority syncs each write to disk before the response", c.Nodes),
	}
	if isOwnComparison(name) {
		return lines
	}
	lines = append(lines, "Redis: one server without a replica or a disk, which loses all keys in a crash")
	if c.commit != "" {
		lines = append(lines, "Baseline: the middleware of commit "+c.commit+", with the same nodes")
	}
	return lines
}

func section(name string, r *report.Report) string {
	return "## " + name + "\n\n" + r.Markdown() + "\n"
}

func (c *appsCommand) save(reports map[string]*report.Report) error {
	raw, err := json.MarshalIndent(reports, "", "  ")
	if err != nil {
		return err
	}
	var markdown []byte
	for _, name := range apps.Names {
		if r := reports[name]; r != nil {
			markdown = append(markdown, section(name, r)...)
		}
	}
	return writeFiles(c.out, map[string][]byte{"apps.md": markdown, "apps.json": append(raw, '\n')})
}
