// Package postgres stores idempotency keys in PostgreSQL. Each call is one statement that commits
// on its own.
package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/bench/frontend"
)

const schema = `CREATE TABLE IF NOT EXISTS keys (
	key text PRIMARY KEY,
	fingerprint text NOT NULL,
	token bigint GENERATED ALWAYS AS IDENTITY,
	created_at timestamptz NOT NULL DEFAULT now(),
	completed_at timestamptz,
	expires_at timestamptz NOT NULL,
	response bytea);
CREATE INDEX IF NOT EXISTS keys_by_expiry ON keys (expires_at)`

// purgeLimit is the number of expired rows that one statement deletes, so that transactions stay short.
const purgeLimit = 1000

// Store is a frontend.Store.
type Store struct{ pool *pgxpool.Pool }

// Open returns a store that connects to the database. It deletes expired rows until ctx ends.
func Open(ctx context.Context, url string, connections int) (*Store, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.MaxConns = int32(connections)
	config.ConnConfig.RuntimeParams["synchronous_commit"] = "on"
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	s := &Store{pool}
	go s.purge(ctx)
	return s, nil
}

// purge deletes the expired rows every second. It ignores errors, which occur while the server starts or restarts.
func (s *Store) purge(ctx context.Context) {
	for harness.Sleep(ctx, time.Second) == nil {
		for more := true; more; {
			// A cached plan from the time of an empty table would scan all rows.
			done, err := s.pool.Exec(ctx, `DELETE FROM keys WHERE ctid = ANY (ARRAY (
				SELECT ctid FROM keys WHERE expires_at < now() ORDER BY expires_at LIMIT $1))`, pgx.QueryExecModeExec, purgeLimit)
			more = err == nil && done.RowsAffected() == purgeLimit
		}
	}
}

// Reserve implements frontend.Store.
func (s *Store) Reserve(ctx context.Context, key, fingerprint string, retention time.Duration) (frontend.Reservation, error) {
	var token int64
	err := s.pool.QueryRow(ctx, `INSERT INTO keys (key, fingerprint, expires_at) VALUES ($1, $2, $3)
		ON CONFLICT (key) DO NOTHING RETURNING token`, key, fingerprint, time.Now().Add(retention)).Scan(&token)
	if err == nil {
		return frontend.Reservation{Token: token}, nil
	}
	if !errors.Is(err, pgx.ErrNoRows) {
		return frontend.Reservation{}, fmt.Errorf("reserving: %w", err)
	}
	var existing string
	var response []byte
	err = s.pool.QueryRow(ctx, `SELECT fingerprint, response FROM keys WHERE key = $1`, key).Scan(&existing, &response)
	if err != nil {
		return frontend.Reservation{}, fmt.Errorf("reading the record: %w", err)
	}
	switch {
	case existing != fingerprint:
		return frontend.Reservation{}, frontend.ErrConflict
	case response == nil:
		return frontend.Reservation{}, frontend.ErrInProgress
	}
	return frontend.Reservation{Response: response}, nil
}

// Complete implements frontend.Store.
func (s *Store) Complete(ctx context.Context, key string, token int64, response []byte) error {
	done, err := s.pool.Exec(ctx, `UPDATE keys SET response = $3, completed_at = now()
		WHERE key = $1 AND token = $2 AND response IS NULL`, key, token, response)
	if err != nil {
		return fmt.Errorf("completing: %w", err)
	}
	if done.RowsAffected() != 1 {
		return frontend.ErrStaleToken
	}
	return nil
}

// Compact implements frontend.Store. It removes dead rows and truncates the write-ahead log.
func (s *Store) Compact(ctx context.Context) error {
	for _, statement := range []string{`VACUUM FULL keys`, `CHECKPOINT`} {
		if _, err := s.pool.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return nil
}

// Leader implements frontend.Store.
func (s *Store) Leader(context.Context) (int, error) { return -1, nil }

// Ready implements frontend.Store. It creates the table.
func (s *Store) Ready(ctx context.Context) error {
	_, err := s.pool.Exec(ctx, schema)
	return err
}
