package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/report"
)

const (
	snapshotDuration = 20 * time.Second
	// catchUpTimeout limits how long a node may take to catch up.
	catchUpTimeout = 15 * time.Minute
)

// snapshot measures the latency while the nodes take snapshots and remove expired keys. Large
// responses fill the log, so that the nodes have to take a snapshot.
func (r *workloadRun) snapshot(ctx context.Context) error {
	before, err := r.snapshots(ctx)
	if err != nil {
		return err
	}
	keys := clients.NewKeys(16 << 10).Keep(minRetention)
	result, err := r.run(ctx, harness.LoadOptions{Callers: 128, Duration: snapshotDuration, Rate: r.rate}, keys.Pair)
	if err != nil {
		return err
	}
	after, err := r.snapshots(ctx)
	if err != nil {
		return err
	}
	taken := 0
	for name, index := range after {
		if index > before[name] {
			taken++
		}
	}
	const name = "Pairs during snapshots and purges"
	r.add(report.Metric{Name: name + ", nodes that took a snapshot", Higher: true}, float64(taken))
	r.addLatency(name, result.Latency, 0.99)
	r.add(report.Metric{Name: name + ", longest pause", Unit: "ms"}, milliseconds(result.Stall))
	return nil
}

// snapshots returns the index of the last snapshot of each node.
func (r *workloadRun) snapshots(ctx context.Context) (map[string]float64, error) {
	indexes := map[string]float64{}
	for _, n := range r.system.Cluster.Nodes {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return nil, err
		}
		indexes[n.Name] = metrics["onced_last_snapshot_index"]
	}
	return indexes, nil
}

// catchUp stops a node, writes keys, and starts the node again. It measures how long the node needs
// and how the other nodes respond in the meantime.
func (r *workloadRun) catchUp(ctx context.Context) error {
	cluster := r.system.Cluster
	n := cluster.Except(cluster.Leader(ctx))[0]
	if err := n.Stop(harness.StopTimeout); err != nil {
		return err
	}
	all := r.system.APIs
	r.system.APIs = nil
	for _, url := range all {
		if !strings.HasSuffix(url, n.API) {
			r.system.APIs = append(r.system.APIs, url)
		}
	}
	defer func() { r.system.APIs = all }()
	if err := r.store(ctx, clients.NewKeys(responseBytes), 0, r.missed); err != nil {
		return err
	}
	type outcome struct {
		harness.LoadResult
		err error
	}
	running, stop := context.WithCancel(ctx)
	others := make(chan outcome, 1)
	keys := clients.NewKeys(responseBytes)
	go func() {
		result, err := r.run(running, harness.LoadOptions{Callers: 128, Duration: catchUpTimeout, Rate: r.rate}, keys.Pair)
		others <- outcome{result, err}
	}()
	start := time.Now()
	err := n.Start()
	if err == nil {
		err = r.waitCaughtUp(ctx, n)
	}
	elapsed := time.Since(start)
	if err == nil {
		harness.Sleep(ctx, min(r.short, 5*time.Second)-elapsed) // for enough samples
	}
	stop()
	result := <-others
	if err != nil {
		return err
	}
	name := fmt.Sprintf("Node catches up with %s keys", report.Number(float64(r.missed)))
	r.add(report.Metric{Name: name, Unit: "s"}, elapsed.Seconds())
	r.addLatency(name+", pairs on the other nodes", result.Latency, 0.5, 0.99)
	return nil
}

// waitCaughtUp waits until the node is ready and has everything that another node had at the time
// of the call.
func (r *workloadRun) waitCaughtUp(ctx context.Context, n *harness.Node) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	other, err := r.system.Cluster.Except(n)[0].Status(ctx)
	if err != nil {
		return err
	}
	if err := r.system.Cluster.WaitReady(ctx, n); err != nil {
		return err
	}
	return harness.Poll(ctx, func() error {
		status, err := n.Status(ctx)
		if err == nil && status.AppliedIndex < other.AppliedIndex {
			err = fmt.Errorf("%s has applied index %d of %d", n.Name, status.AppliedIndex, other.AppliedIndex)
		}
		return err
	})
}
