package main

import (
	"fmt"
	"time"

	"github.com/onced/onced/cmd/onced/internal/cli"
	"github.com/onced/onced/internal/harness"
)

type providerCommand struct {
	Addr   string        `default:"127.0.0.1:3000" placeholder:"HOST:PORT" help:"Listen address (${default})."`
	Charge time.Duration `default:"30ms" placeholder:"DURATION" help:"How long a charge takes (${default})."`
}

// Run runs a payment provider until a signal arrives.
func (c *providerCommand) Run(a *cli.App) error {
	p, err := harness.NewProvider(c.Addr, c.Charge)
	if err != nil {
		return cli.Refuse(err)
	}
	defer p.Close()
	fmt.Fprintf(a.Stdout, "POST %s/charge charges a customer, GET %s/charges counts the charges\n", p.URL(), p.URL())
	fmt.Fprintln(a.Stdout, "POST /orders/{order}/pay charges for an order, GET /orders/{order}/payment says whether it is paid")
	<-a.Ctx.Done()
	return nil
}
