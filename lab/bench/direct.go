package main

import (
	"context"
	"fmt"

	"github.com/onced/onced/client"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/clients"
	"github.com/onced/onced/lab/bench/frontend/redis"
	"github.com/onced/onced/lab/bench/report"
)

const (
	sharedCallers = 256
	sharedName    = "Pairs through one Go client, concurrency 256"
)

// sharedClient calls the system without a frontend, from many goroutines that share one client.
func (r *workloadRun) sharedClient(ctx context.Context) error {
	keys := r.expiring(clients.NewKeys(responseBytes), r.short)
	var pair harness.Operation
	if r.system.Cluster == nil {
		store := redis.Open(r.system.Redis[0], r.pipelines).Pipelined(r.pipelines)
		defer store.Close()
		pair = func(ctx context.Context, _, i int) error { return keys.StorePair(ctx, store, i) }
	} else {
		keeper, err := client.New(client.Config{Nodes: r.system.APIs})
		if err != nil {
			return err
		}
		defer keeper.Close(ctx)
		pair = func(ctx context.Context, _, i int) error { return keys.KeeperPair(ctx, keeper, i) }
	}
	result, err := r.throughput(sharedName, 1, func() (harness.LoadResult, error) {
		return runLoad(ctx, harness.LoadOptions{Callers: sharedCallers, Duration: r.short}, pair)
	})
	if err == nil {
		r.addPairs(sharedName, result, keys)
	}
	return err
}

// protocol sends the commands of idempotency middleware for Redis.
func (r *workloadRun) protocol(ctx context.Context) error {
	stored := clients.NewKeys(responseBytes)
	if _, err := r.runRedis(ctx, harness.LoadOptions{Callers: mainCallers, Count: replayedKeys}, stored.RedisPair); err != nil {
		return err
	}
	for _, callers := range r.callers {
		o, keys := harness.LoadOptions{Callers: callers, Duration: r.short}, r.expiring(clients.NewKeys(responseBytes), r.short)
		pairs, err := r.runRedis(ctx, o, keys.RedisPair)
		if err != nil {
			return err
		}
		name := fmt.Sprintf("Redis protocol, SET NX and SET, %d connections", callers)
		r.add(report.Metric{Name: name, Unit: "per second", Higher: true}, pairs.PerSecond())
		reads, err := r.runRedis(ctx, o, func(c *clients.Redis, i int) error { return stored.RedisGet(c, i%replayedKeys) })
		if err != nil {
			return err
		}
		name = fmt.Sprintf("Redis protocol, GET, %d connections", callers)
		r.add(report.Metric{Name: name, Unit: "per second", Higher: true}, reads.PerSecond())
	}
	return nil
}

// runRedis runs an operation on connections that are spread over the nodes. Every operation must succeed.
func (r *workloadRun) runRedis(ctx context.Context, o harness.LoadOptions, operate func(c *clients.Redis, i int) error) (harness.LoadResult, error) {
	var connections []*clients.Redis
	defer func() {
		for _, c := range connections {
			c.Close()
		}
	}()
	for i := range o.Callers {
		c, err := clients.DialRedis(r.system.Redis[i%len(r.system.Redis)], r.system.Cluster == nil)
		if err != nil {
			return harness.LoadResult{}, err
		}
		connections = append(connections, c)
	}
	result := harness.RunLoad(ctx, o, func(_ context.Context, caller, i int) error {
		return operate(connections[caller], i)
	})
	if failed := result.Failed(); failed > 0 {
		return result, fmt.Errorf("%d operations failed: %w", failed, result.LastError)
	}
	return result, ctx.Err()
}
