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

// monthCommand is the command lab/bench/run month, or lab/bench/run remembered.
type monthCommand struct {
	month.Options
	name    string
	measure func(context.Context, *report.Report, month.Options) error
	disks   disks.Options
	out     string
	keep    bool
}

func parseMonth(args []string) (*monthCommand, error) {
	c := &monthCommand{name: "month", measure: month.Measure}
	f := flag.NewFlagSet("lab/bench/run month", flag.ContinueOnError)
	f.IntVar(&c.Keys, "keys", 100_000_000, "number of keys; each needs about 750 bytes of disk space")
	f.DurationVar(&c.Duration, "duration", time.Minute, "duration of each load after the start, and of the replays")
	f.Float64Var(&c.Rate, "rate", 500, "pairs per second during the backup, the purge, and the copy")
	c.disks.AddFlags(f)
	f.Lookup("fs").Usage = "give the new node of the copy a file system of this `type`, ext4 or xfs; needs root"
	if err := c.parse(f, args, month.Steps); err != nil {
		return nil, err
	}
	return c, c.disks.Validate()
}

// parse adds the flags that both commands share, and parses the arguments.
func (c *monthCommand) parse(f *flag.FlagSet, args, steps []string) error {
	const fewestKeys = 10_000
	c.Progress = os.Stderr
	only := f.String("only", strings.Join(steps, ","), "`steps` to measure")
	f.StringVar(&c.Binary, "onced", "", "measure this `binary` instead of building one")
	f.BoolVar(&c.keep, "keep", false, "keep the table in --dir, and use one that is already there")
	f.StringVar(&c.out, "out", "bench-results", fmt.Sprintf("`directory` for %s.md and %[1]s.json", c.name))
	f.StringVar(&c.Dir, "dir", os.TempDir(), "`directory` for the data, on the disk to measure")
	if err := f.Parse(args); err != nil {
		return err
	}
	selected := strings.Split(*only, ",")
	for _, step := range selected {
		if !slices.Contains(steps, step) {
			return fmt.Errorf("--only: unknown step %q; use one or more of %s", step, strings.Join(steps, ","))
		}
	}
	c.Steps = slices.DeleteFunc(slices.Clone(steps), func(step string) bool { return !slices.Contains(selected, step) })
	switch {
	case f.NArg() > 0:
		return fmt.Errorf("unexpected argument %q; select steps with --only, separated by commas", f.Arg(0))
	case c.Keys < fewestKeys:
		return fmt.Errorf("--keys is too small; use at least %d", fewestKeys)
	case c.Duration <= 0 || c.Rate <= 0:
		return errors.New("--duration and --rate must be positive")
	}
	return nil
}

// runMonth measures one node that has a month of keys.
func runMonth(ctx context.Context, args []string) error {
	c, err := parseMonth(args)
	if err != nil {
		return err
	}
	return c.run(ctx)
}

func (c *monthCommand) run(ctx context.Context) (err error) {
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
	if err := c.measure(ctx, r, c.Options); err != nil {
		r.Failures = append(r.Failures, err.Error())
	}
	fmt.Print(r.Markdown())
	raw, err := r.JSON()
	if err != nil {
		return err
	}
	files := map[string][]byte{c.name + ".md": []byte(r.Markdown()), c.name + ".json": append(raw, '\n')}
	return errors.Join(writeFiles(c.out, files), r.Err())
}
