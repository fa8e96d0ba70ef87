// Package demo shows what onced is for. Customers send the same payments twice to a provider that
// charges for every request: first directly, then through a cluster of three real nodes. At the
// end, the demo compares the responses and the cluster's records with the provider's ledger. It
// fails if a payment was charged twice or lost.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/internal/remote"
	"github.com/onced/onced/internal/terminal"
)

// Options configure the demo.
type Options struct {
	Binary      string        // path of the onced command, which runs the nodes
	Keys        int           // number of orders
	Repeats     int           // number of requests beyond the first one for each order
	Charge      time.Duration // how long the provider takes for a charge
	Concurrency int           // number of clients that send requests at the same time
	Kill        bool          // kill the leader halfway
	Keep        bool          // keep the cluster running until ctx ends
}

// Validate returns an error that names the flag of the first invalid option.
func (o Options) Validate() error {
	for _, n := range []struct {
		flag            string
		value, min, max int
	}{
		{"keys", o.Keys, 1, 1_000_000},
		{"repeats", o.Repeats, 0, 10_000_000},
		{"concurrency", o.Concurrency, 1, 4096},
	} {
		if n.value < n.min || n.value > n.max {
			return fmt.Errorf("--%s: %d is out of range; use %d to %d", n.flag, n.value, n.min, n.max)
		}
	}
	if o.Charge < 0 || o.Charge > 10*time.Second {
		return fmt.Errorf("--charge: %s is out of range; use 0s to 10s", o.Charge)
	}
	return nil
}

// ErrFailed is returned if a payment was charged twice, was lost, or got two different responses.
var ErrFailed = errors.New("onced violated a guarantee; see the errors above")

// readyTimeout limits the start of the cluster and each step of the failover.
const readyTimeout = 30 * time.Second

type demo struct {
	Options
	dir      string
	out      io.Writer
	progress *terminal.Bar
	provider *harness.Provider // behind the gateways
	cluster  *harness.Cluster
}

// Run runs the demo. It writes the report to out and its progress to status. Before it returns, it
// stops all processes that it has started.
func Run(ctx context.Context, o Options, out, status io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "onced-demo-")
	if err != nil {
		return fmt.Errorf("creating a directory for the nodes: %w", err)
	}
	d := &demo{Options: o, dir: dir, out: out, progress: terminal.NewBar(status)}
	if d.provider, err = harness.NewProvider("127.0.0.1:0", o.Charge); err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	defer d.provider.Close()
	if d.cluster, err = d.newCluster(); err == nil {
		err = errors.Join(d.run(ctx), d.cluster.Stop())
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("%w (logs of the nodes: %s)", err, dir)
	}
	return errors.Join(err, os.RemoveAll(dir))
}

// newCluster creates three nodes, each with a gateway in front of the provider.
func (d *demo) newCluster() (*harness.Cluster, error) {
	return harness.NewCluster(harness.ClusterOptions{Binary: d.Binary, Dir: d.dir, Count: 3, Configure: func(n *harness.Node) {
		n.Settings["gateway"] = harness.Settings{
			"service": "payments", "addr": n.Gateway, "upstream": d.provider.URL(), "account": "header:" + AccountHeader,
			"routes": []harness.Settings{{
				"match": "POST /charge", "key": "required", "wait": "1s", "lookup": "GET /charges/{key}",
				// Short, so that a payment whose gateway was killed is settled during the demo.
				"lease": "3s", "timeout": (d.Charge + 5*time.Second).String(), "lookup_after": (d.Charge + time.Second).String(),
			}},
		}
	}})
}

func (d *demo) run(ctx context.Context) error {
	r := &report{Options: d.Options, style: newStyle(d.out)}
	if _, err := io.WriteString(d.out, r.introduction()); err != nil {
		return err
	}
	start := time.Now()
	if err := d.cluster.Start(); err != nil {
		return err
	}
	if err := d.waitReady(ctx); err != nil {
		return err
	}
	d.progress.Printf("Started three onced nodes in %.1f s", time.Since(start).Seconds())
	if err := d.withoutOnced(ctx, r); err != nil {
		return err
	}
	if err := d.withOnced(ctx, r); err != nil {
		return err
	}
	if err := d.whenIdle(ctx, r); err != nil {
		return err
	}
	if _, err := io.WriteString(d.out, r.String()); err != nil {
		return err
	}
	if len(r.findings.errors) > 0 {
		return ErrFailed
	}
	if d.Keep {
		d.keep(ctx)
	}
	return nil
}

func (d *demo) waitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	return d.cluster.WaitReady(ctx)
}

// withoutOnced sends the workload directly to a provider.
func (d *demo) withoutOnced(ctx context.Context, r *report) error {
	direct, err := harness.NewProvider("127.0.0.1:0", d.Charge)
	if err != nil {
		return err
	}
	defer direct.Close()
	w := newWorkload(d.Keys, d.Repeats, "direct")
	d.progress.Begin("Without onced", "requests")
	results := newCustomers([]string{direct.URL()}, d.Options).run(ctx, &w, d.step(&w), func() {})
	r.without = newColumn(&w, results, direct.Ledger())
	return ctx.Err()
}

// withOnced sends the workload through the gateways and verifies the outcome.
func (d *demo) withOnced(ctx context.Context, r *report) error {
	w := newWorkload(d.Keys, d.Repeats, fmt.Sprintf("demo-%x", time.Now().UnixMilli()))
	failover := make(chan error, 1)
	halfway := func() { failover <- nil }
	if d.Kill {
		halfway = func() { go func() { failover <- d.killLeader(ctx, r) }() }
	}
	d.progress.Begin("With onced", "requests")
	customers := newCustomers(d.cluster.Gateways(), d.Options)
	results := customers.run(ctx, &w, d.step(&w), halfway)
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := <-failover; err != nil {
		return err
	}
	if err := d.waitReady(ctx); err != nil {
		return err
	}
	ledger := d.provider.Ledger()
	r.with = newColumn(&w, results, ledger)
	cluster, err := remote.New(remote.Config{Nodes: d.cluster.URLs()})
	if err != nil {
		return err
	}
	defer cluster.Close(ctx)
	d.progress.Printf("Comparing all responses with the provider's ledger")
	r.findings = verify(ctx, &w, results, ledger, cluster, d.Concurrency)
	r.reuseKeys(ctx, customers, &w)
	return ctx.Err()
}

// whenIdle measures the latency without load. It must run last, so that the report does not count its charges.
func (d *demo) whenIdle(ctx context.Context, r *report) error {
	d.progress.Printf("Measuring the latency of one request at a time")
	direct, gateways := newCustomers([]string{d.provider.URL()}, d.Options), newCustomers(d.cluster.Gateways(), d.Options)
	medians := idleLatencies(ctx, idleTime, direct, gateways)
	r.without.idle, r.with.idle = medians[0], medians[1]
	return ctx.Err()
}

func (d *demo) step(w *workload) func(done int) {
	return func(done int) { d.progress.Step(done, len(w.requests)) }
}

// downtime is how long the killed leader stays down. It is longer than an election takes.
const downtime = 1500 * time.Millisecond

// killLeader kills the leader, waits until another node leads, and starts the killed node again.
func (d *demo) killLeader(ctx context.Context, r *report) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	leader, err := d.cluster.WaitLeader(ctx)
	if err != nil {
		return err
	}
	leader.Kill()
	start := time.Now()
	d.progress.Printf("Killed %s, the leader of the three nodes", leader.Name)
	next, err := d.cluster.WaitLeader(ctx, leader)
	if err != nil {
		return err
	}
	r.killed, r.next, r.failover = leader.Name, next.Name, time.Since(start)
	d.progress.Printf("%s took over after %.1f s", next.Name, r.failover.Seconds())
	if err := harness.Sleep(ctx, downtime-time.Since(start)); err != nil {
		return err
	}
	if err := leader.Start(); err != nil {
		return err
	}
	return d.cluster.WaitReady(ctx, leader)
}
