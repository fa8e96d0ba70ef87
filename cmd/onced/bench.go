package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/cmd/onced/internal/config"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/terminal"
)

type benchCommand struct {
	cli.ClusterFlags
	Mode        string        `enum:"pairs,replays,mixed" default:"pairs" placeholder:"MODE" help:"pairs: reserve and complete new keys. replays: reserve completed keys. mixed: both in turn (${default})."`
	Duration    time.Duration `default:"10s" placeholder:"DURATION" help:"Length of the run (${default})."`
	Concurrency int           `default:"64" placeholder:"N" help:"Number of concurrent callers (${default})."`
	BodyBytes   config.Bytes  `default:"300" placeholder:"SIZE" help:"Size of each stored response's body (${default})."`
	Retention   time.Duration `default:"10m" placeholder:"DURATION" help:"How long the cluster keeps the keys (${default})."`
}

// Run puts load on the cluster and prints the result, even if it is interrupted.
func (c *benchCommand) Run(a *cli.App) error {
	b := &harness.Bench{
		Tenant: c.Tenant, Mode: c.Mode, Duration: c.Duration, Callers: c.Concurrency, BodyBytes: int(c.BodyBytes), Retention: c.Retention,
	}
	if err := b.Validate(); err != nil {
		return cli.Refuse(err)
	}
	// A single call reports an unreachable cluster or a wrong token at once.
	err := c.WithClient(a, func(ctx context.Context, k cli.KeyClient) error {
		_, err := k.List(ctx, onced.ListRequest{Tenant: c.Tenant, Limit: 1})
		return err
	})
	if err != nil {
		return err
	}
	closeClient, err := c.connect(b)
	if err != nil {
		return cli.Refuse(err)
	}
	defer closeClient()
	report, err := b.Run(a.Ctx, terminal.NewBar(a.Stderr))
	interrupted := errors.Is(err, context.Canceled) && a.Ctx.Err() != nil
	if err != nil && !interrupted {
		return a.CallError(err)
	}
	write := report.WriteTable
	if c.JSON() {
		write = report.WriteJSON
	}
	if err := write(a.Stdout); err != nil {
		return err
	}
	if interrupted {
		return fmt.Errorf("interrupted after %.1f s", report.Seconds)
	}
	return a.CallError(report.Err())
}

// connect sets the client of b. It is a normal client, so that b measures what applications get.
func (c *benchCommand) connect(b *harness.Bench) (closeClient func(), err error) {
	cfg, err := c.ClientConfig()
	if err != nil {
		return nil, err
	}
	transport := remote.NewTransport(cfg.RootCAs)
	transport.MaxIdleConnsPerHost = max(transport.MaxIdleConnsPerHost, c.Concurrency)
	cfg.RootCAs, cfg.Transport, cfg.Rounds = nil, transport, 0
	k, err := remote.New(cfg)
	if err != nil {
		return nil, err
	}
	b.Keeper, b.Nodes = k, len(cfg.Nodes)
	return func() {
		ctx, cancel := context.WithTimeout(context.Background(), cli.ReadTimeout)
		defer cancel()
		_ = k.Close(ctx) // a reservation that could not be canceled expires
		transport.CloseIdleConnections()
	}, nil
}
