// Package redis stores idempotency keys in Redis. Each write waits for a sync of the primary's
// disk, which is a setting of the server, and for a replica.
package redis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/onced/onced/lab/bench/frontend"
)

const replicaTimeout = 5 * time.Second

// DefaultPipelines is the number of pipelines in flight. With fewer, Redis is idle while each one waits for the replica.
const DefaultPipelines = 4

// complete replaces the value of a key that the token holds. It keeps the fingerprint and the expiry.
var complete = redis.NewScript(`
local v = redis.call('GET', KEYS[1])
if not v or string.sub(v, 1, #ARGV[1]) ~= ARGV[1] then return 0 end
redis.call('SET', KEYS[1], 'C' .. string.sub(v, 2) .. '\n' .. ARGV[2], 'KEEPTTL')
return 1`)

// Store is a frontend.Store.
type Store struct {
	client *redis.Client
	write  func(context.Context, redis.Cmder) error // sends a command and waits until the replica has the change
}

// Open returns a store that connects to the primary. Each call uses a connection of its own.
func Open(addr string, connections int) *Store {
	client := redis.NewClient(&redis.Options{
		Addr: addr, PoolSize: connections, MaxRetries: -1, DisableIdentity: true, ReadTimeout: time.Minute,
	})
	return &Store{client, func(ctx context.Context, command redis.Cmder) error { return send(ctx, client, command) }}
}

// Pipelined returns the same store, which combines concurrent calls into at most n pipelines at a time.
func (s *Store) Pipelined(n int) *Store {
	p := &pipeliner{client: s.client, slots: make(chan struct{}, n)}
	return &Store{s.client, p.write}
}

// ForBatches implements frontend.Batcher.
func (s *Store) ForBatches() frontend.Store { return s.Pipelined(DefaultPipelines) }

// Close closes the connections.
func (s *Store) Close() error { return s.client.Close() }

// Reserve implements frontend.Store.
func (s *Store) Reserve(ctx context.Context, key, fingerprint string, retention time.Duration) (frontend.Reservation, error) {
	token := 1 + rand.Int64N(1<<53-1) // JSON numbers are exact up to 2^53
	set := redis.NewStringCmd(ctx, "set", key, frontend.Reserved(token, fingerprint), "px", retention.Milliseconds(), "nx", "get")
	if err := s.write(ctx, set); err != nil {
		return frontend.Reservation{}, fmt.Errorf("reserving: %w", err)
	}
	existing, err := set.Bytes()
	switch {
	case errors.Is(err, redis.Nil): // there was no previous value
		return frontend.Reservation{Token: token}, nil
	case err != nil:
		return frontend.Reservation{}, fmt.Errorf("reserving: %w", err)
	}
	return frontend.ParseExisting(existing, fingerprint)
}

// Complete implements frontend.Store.
func (s *Store) Complete(ctx context.Context, key string, token int64, response []byte) error {
	var done *redis.IntCmd
	run := func() error {
		done = redis.NewIntCmd(ctx, "evalsha", complete.Hash(), 1, key, frontend.HeldBy(token), response)
		if err := s.write(ctx, done); err != nil {
			return err
		}
		return done.Err()
	}
	err := run()
	if redis.HasErrorPrefix(err, "NOSCRIPT") {
		if err = complete.Load(ctx, s.client).Err(); err == nil {
			err = run()
		}
	}
	if err != nil {
		return fmt.Errorf("completing: %w", err)
	}
	if done.Val() != 1 {
		return frontend.ErrStaleToken
	}
	return nil
}

// Compact implements frontend.Store. It rewrites the append-only file.
func (s *Store) Compact(ctx context.Context) error {
	if err := s.waitRewritten(ctx); err != nil { // Redis also starts rewrites on its own
		return err
	}
	if err := s.client.BgRewriteAOF(ctx).Err(); err != nil {
		return fmt.Errorf("rewriting the append-only file: %w", err)
	}
	return s.waitRewritten(ctx)
}

// waitRewritten waits until no rewrite of the append-only file is running.
func (s *Store) waitRewritten(ctx context.Context) error {
	for ctx.Err() == nil {
		info, err := s.client.InfoMap(ctx, "persistence").Result()
		if err != nil {
			return err
		}
		if p := info["Persistence"]; p["aof_rewrite_in_progress"] == "0" && p["aof_rewrite_scheduled"] == "0" {
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return ctx.Err()
}

// Leader implements frontend.Store.
func (s *Store) Leader(context.Context) (int, error) { return -1, nil }

// Ready implements frontend.Store.
func (s *Store) Ready(ctx context.Context) error {
	info, err := s.client.InfoMap(ctx, "replication").Result()
	if err != nil {
		return err
	}
	if n := info["Replication"]["connected_slaves"]; n != "1" {
		return fmt.Errorf("%s replicas are connected, expected 1", n)
	}
	return nil
}
