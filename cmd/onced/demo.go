package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/demo"
	"github.com/onced/onced/internal/terminal"
)

type demoCommand struct {
	Keys        int           `default:"8000" placeholder:"N" help:"Number of orders (${default})."`
	Repeats     int           `default:"4000" placeholder:"N" help:"Number of repeated requests (${default})."`
	Charge      time.Duration `default:"30ms" placeholder:"DURATION" help:"How long the payment provider takes for a charge (${default})."`
	Concurrency int           `default:"64" placeholder:"N" help:"Number of concurrent clients (${default})."`
	Kill        bool          `help:"Kill the leader of the cluster halfway."`
	Keep        bool          `help:"Keep the cluster running at the end, until Ctrl-C."`
}

// Run runs the demo. The nodes run the same binary.
func (c *demoCommand) Run(a *cli.App) error {
	binary, err := os.Executable()
	if err != nil {
		return fmt.Errorf("finding this binary: %w", err)
	}
	o := demo.Options{
		Binary: binary, Keys: c.Keys, Repeats: c.Repeats, Charge: c.Charge,
		Concurrency: c.Concurrency, Kill: c.Kill, Keep: c.Keep,
	}
	if err := o.Validate(); err != nil {
		return cli.Refuse(err)
	}
	ctx, stop := signal.NotifyContext(a.Ctx, syscall.SIGHUP) // stops the nodes if the terminal is closed
	defer stop()
	err = demo.Run(ctx, o, terminal.Raw(a.Stdout), a.Stderr) // The report has colors, and only its own texts.
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		return errors.New("interrupted; the nodes are stopped")
	}
	return err
}
