package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/lab/bench/disks"
	"github.com/onced/onced/lab/bench/internal/month"
	"github.com/onced/onced/lab/bench/report"
	"github.com/onced/onced/lab/testenv"
)

// monthCommand is the command lab/bench/run month.
type monthCommand struct {
	month.Options
	disks disks.Options
	out   string
	keep  bool
}

func parseMonth(args []string) (*monthCommand, error) {
	const fewestKeys = 10_000
	c := &monthCommand{Options: month.Options{Progress: os.Stderr}}
	f := flag.NewFlagSet("lab/bench/run month", flag.ContinueOnError)
	only := f.String("only", strings.Join(month.Steps, ","), "`steps` to measure")
	f.IntVar(&c.Keys, "keys", 100_000_000, "number of keys; each needs about 750 bytes of disk space")
	f.StringVar(&c.Binary, "onced", "", "measure this `binary` instead of building one")
	f.DurationVar(&c.Duration, "duration", time.Minute, "duration of each load after the start, and of the replays")
	f.Float64Var(&c.Rate, "rate", 500, "pairs per second during the backup, the purge, and the copy")
	f.BoolVar(&c.keep, "keep", false, "keep the table in --dir, and use one that is already there")
	f.StringVar(&c.out, "out", "bench-results", "`directory` for month.md and month.json")
	f.StringVar(&c.Dir, "dir", os.TempDir(), "`directory` for the data, on the disk to measure")
	c.disks.AddFlags(f)
	f.Lookup("fs").Usage = "give the new node of the copy a file system of this `type`, ext4 or xfs; needs root"
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	selected := strings.Split(*only, ",")
	for _, step := range selected {
		if !slices.Contains(month.Steps, step) {
			return nil, fmt.Errorf("--only: unknown step %q; use one or more of %s", step, strings.Join(month.Steps, ","))
		}
	}
	c.Steps = slices.DeleteFunc(slices.Clone(month.Steps), func(step string) bool { return !slices.Contains(selected, step) })
	switch {
	case f.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q; select steps with --only, separated by commas", f.Arg(0))
	case c.Keys < fewestKeys:
		return nil, fmt.Errorf("--keys is too small; use at least %d", fewestKeys)
	case c.Duration <= 0 || c.Rate <= 0:
		return nil, errors.New("--duration and --rate must be positive")
	}
	return c, c.disks.Validate()
}

// runMonth measures one node that has a month of keys.
func runMonth(ctx context.Context, args []string) error {
	c, err := parseMonth(args)
	if err != nil {
		return err
	}
	if err := disks.Isolate(c.disks); err != nil {
		return err
	}
	if c.Dir, err = filepath.Abs(c.Dir); err != nil { // the build has another working directory
		return err
	}
	scratch, err := os.MkdirTemp(c.Dir, "onced-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(scratch)
	if c.Disks, err = disks.NewPool(c.disks, scratch); err != nil {
		return err
	}
	defer c.Disks.Close()
	if !c.keep {
		c.Dir = scratch
	}
	if c.Binary == "" {
		fmt.Fprintln(c.Progress, "building onced")
		if c.Binary, err = testenv.Binary(scratch); err != nil {
			return err
		}
	}
	if err := errors.Join(exec.CommandContext(ctx, c.Binary, "version").Run(), os.MkdirAll(c.out, 0o755)); err != nil {
		return fmt.Errorf("checking --onced and --out: %w", err)
	}
	r := &report.Report{Systems: []string{"onced"}}
	if r.Info, err = describeMachine(scratch, nil, 0); err != nil {
		return err
	}
	r.Info = append(r.Info, report.Number(float64(c.Keys))+" keys")
	if err := month.Measure(ctx, r, c.Options); err != nil {
		r.Failures = append(r.Failures, err.Error())
	}
	fmt.Print(r.Markdown())
	raw, err := r.JSON()
	if err != nil {
		return err
	}
	files := map[string][]byte{"month.md": []byte(r.Markdown()), "month.json": append(raw, '\n')}
	return errors.Join(writeFiles(c.out, files), r.Err())
}
