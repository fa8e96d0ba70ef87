package main

import (
	"context"
	"errors"
	"flag"
	"time"

	"github.com/onced/onced/lab/bench/internal/month"
)

func parseRemembered(args []string) (*monthCommand, error) {
	c := &monthCommand{name: "remembered", measure: month.MeasureRemembered}
	f := flag.NewFlagSet("lab/bench/run remembered", flag.ContinueOnError)
	f.IntVar(&c.Keys, "keys", 100_000_000, "number of remembered keys in 29 days; each needs about 130 bytes of disk space")
	f.DurationVar(&c.Duration, "duration", 40*time.Second, "duration of the windows before and across midnight")
	f.Float64Var(&c.Rate, "rate", 1000, "pairs per second in those windows")
	f.DurationVar(&c.WarmUp, "warm-up", 150*time.Second, "time in which a node must build its filters")
	if err := c.parse(f, args, month.RememberedSteps); err != nil {
		return nil, err
	}
	if c.WarmUp <= 0 || c.WarmUp > time.Hour || c.Duration > time.Hour {
		return nil, errors.New("--warm-up and --duration must be positive, and at most 1h")
	}
	return c, nil
}

// runRemembered measures one node that remembers a month of requests.
func runRemembered(ctx context.Context, args []string) error {
	c, err := parseRemembered(args)
	if err != nil {
		return err
	}
	return c.run(ctx)
}
