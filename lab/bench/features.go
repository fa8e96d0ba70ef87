package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/terminal"
	"github.com/onced/onced/lab/bench/internal/apps"
	"github.com/onced/onced/lab/testenv"
)

// featuresCommand is the command lab/bench/run features.
type featuresCommand struct {
	apps.Options
	features         []apps.Feature
	commit, out, dir string
}

func parseFeatures(args []string) (*featuresCommand, error) {
	c := &featuresCommand{Options: apps.Options{Progress: terminal.NewBar(os.Stderr)}}
	f := flag.NewFlagSet("lab/bench/run features", flag.ContinueOnError)
	only := f.String("only", "", "measure the features whose names match this regular `expression`")
	targets := f.Bool("targets", false, "measure only the features that have a target")
	f.StringVar(&c.commit, "baseline-commit", "", "also measure the nodes, the gateway, and the clients of this `commit`")
	f.IntVar(&c.Runs, "runs", 3, "number of runs; the report has their medians")
	f.DurationVar(&c.Duration, "duration", 1500*time.Millisecond, "how long a run measures each side")
	f.IntVar(&c.Nodes, "nodes", 3, "number of onced nodes")
	f.StringVar(&c.out, "out", "bench-results", "`directory` for features.md")
	f.StringVar(&c.dir, "dir", os.TempDir(), "`directory` for the data")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	pattern, err := regexp.Compile("(?i)" + *only)
	if err != nil {
		return nil, fmt.Errorf("--only: %w", err)
	}
	c.features = slices.DeleteFunc(apps.Features(), func(f apps.Feature) bool {
		lacksTarget := *targets && f.Target == 0
		return lacksTarget || !pattern.MatchString(f.Name)
	})
	switch {
	case f.NArg() > 0:
		return nil, fmt.Errorf("unexpected argument %q; select features with --only", f.Arg(0))
	case len(c.features) == 0:
		return nil, fmt.Errorf("--only: no feature matches %q", *only)
	case c.Runs < 1 || c.Nodes < 1:
		return nil, errors.New("--runs and --nodes must be at least 1")
	case c.Duration < 100*time.Millisecond:
		return nil, errors.New("--duration is too small; use at least 100ms")
	}
	return c, nil
}

// runFeatures compares the CPU time of each feature with that of its peer.
func runFeatures(ctx context.Context, args []string) error {
	c, err := parseFeatures(args)
	if err != nil {
		return err
	}
	if c.dir, err = filepath.Abs(c.dir); err != nil { // the build and the applications have other working directories
		return err
	}
	if c.Dir, err = os.MkdirTemp(c.dir, "onced-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(c.Dir)
	c.Builds = &apps.Builds{Dir: c.Dir}

	c.Progress.Printf("preparing onced")
	if c.Onced, err = testenv.Binary(c.Dir); err != nil {
		return err
	}
	var baseline *apps.Version
	if c.commit != "" {
		if baseline, err = apps.BuildCommit(ctx, c.commit, c.Dir); err != nil {
			return err
		}
	}
	machine, err := describeMachine(c.Dir, nil, 0)
	if err != nil {
		return err
	}
	settings := fmt.Sprintf("Runs: %d of %s for each side; the figures are medians (lowest–highest)", c.Runs, c.Duration)
	table := "- " + strings.Join(append(machine, settings), "\n- ") + "\n\n" + apps.RatiosHead
	fmt.Print(table)
	for _, f := range c.features {
		ratios, err := f.Measure(ctx, c.Options, baseline)
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
		fmt.Print(ratios.Row())
		table += ratios.Row()
		if err := writeFiles(c.out, map[string][]byte{"features.md": []byte(table)}); err != nil {
			return err
		}
	}
	return nil
}
