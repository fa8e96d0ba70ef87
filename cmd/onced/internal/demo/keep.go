package demo

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/onced/onced"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
)

const (
	keptRate     = 100              // requests per second, in addition to the clients' retries
	keptDowntime = 10 * time.Second // how long a killed node stays down
	keptOrders   = 100_000          // the provider forgets older ones, to limit its memory
	lostRefund   = "refund-1"       // the key of a refund whose outcome stays unknown
)

// keep sends payments to the cluster until ctx ends, so that there is something to watch. It restarts killed nodes.
func (d *demo) keep(ctx context.Context) {
	fmt.Fprint(d.out, keepText(d.cluster, d.dir))
	if err := d.loseRefund(ctx); err != nil && ctx.Err() == nil {
		d.event("%v", err)
	}
	d.provider.LoseResponses()
	var running sync.WaitGroup
	running.Go(func() { d.pay(ctx) })
	running.Go(func() { d.reportLeaders(ctx) })
	for _, n := range d.cluster.Nodes {
		running.Go(func() { d.restart(ctx, n) })
	}
	running.Wait()
}

// loseRefund acts as an application that loses the connection to its bank during a refund. No lookup settles the
// outcome, so that users can try to settle it themselves.
func (d *demo) loseRefund(ctx context.Context) error {
	cluster, err := remote.New(remote.Config{Nodes: d.cluster.URLs()})
	if err != nil {
		return err
	}
	defer cluster.Close(ctx)
	id := onced.ID{Tenant: Account, Key: lostRefund}
	reserved, err := cluster.Reserve(ctx, onced.ReserveRequest{ID: id, Fingerprint: "12.99", Route: "refund"})
	if err == nil {
		_, err = cluster.Complete(ctx, onced.CompleteRequest{ID: id, Token: reserved.Record.Token, Unknown: true, Reason: "the connection to the bank broke"})
	}
	return err
}

// pay sends payments. Every third request repeats an earlier one, and some of these have another amount.
func (d *demo) pay(ctx context.Context) {
	w := workload{prefix: fmt.Sprintf("live-%x", time.Now().UnixMilli())}
	customers := newCustomers(d.cluster.Gateways(), d.Options)
	defer customers.http.CloseIdleConnections()
	harness.RunLoad(ctx, harness.LoadOptions{Callers: d.Concurrency, Count: math.MaxInt, Rate: keptRate}, func(ctx context.Context, _, i int) error {
		number := i
		if i%3 == 2 {
			number -= 2
		}
		order := w.order(number)
		if i%60 == 2 {
			order.Amount++
		}
		customers.send(ctx, i, w.key(number), order, notLost, func() {})
		d.provider.Forget(w.key(i - keptOrders))
		return nil
	})
}

// reportLeaders prints a line for each new leader, with the command that kills it.
func (d *demo) reportLeaders(ctx context.Context) {
	var last *harness.Node
	for harness.Sleep(ctx, 200*time.Millisecond) == nil {
		if leader := d.cluster.Leader(ctx); leader != nil && leader != last {
			d.event("%s is the leader. To kill it, run: kill -9 %d", leader.Name, leader.PID())
			last = leader
		}
	}
}

// restart restarts a node each time its process ends.
func (d *demo) restart(ctx context.Context, n *harness.Node) {
	for {
		select {
		case <-n.Done():
		case <-ctx.Done():
			return
		}
		d.event("%s stopped (%v) and restarts in %.0f seconds", n.Name, n.Err(), keptDowntime.Seconds())
		if harness.Sleep(ctx, keptDowntime) != nil {
			return
		}
		err := n.Start()
		if err == nil {
			err = d.cluster.WaitReady(ctx, n)
		}
		if err == nil {
			d.event("%s is ready again", n.Name)
		} else if ctx.Err() == nil {
			d.event("%v", err)
		}
	}
}

func (d *demo) event(format string, args ...any) {
	fmt.Fprintf(d.out, time.Now().Format(time.TimeOnly)+"  "+format+"\n", args...)
}
