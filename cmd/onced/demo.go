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
	Kill        bool          `help:"Kill the leader of the cluster halfway through, and restart it."`
	Keep        bool          `help:"Continue with about 100 payments per second until Ctrl-C. A node that you kill restarts after 10 seconds."`
}

// Help returns the details for --help.
func (*demoCommand) Help() string {
	return "The demo runs three nodes with gateways as processes on loopback. The exit code is 1 if a payment through onced was charged twice."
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
