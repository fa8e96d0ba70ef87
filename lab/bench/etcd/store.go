package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/onced/onced/lab/bench/frontend"
)

// store stores idempotency keys in etcd. A reserve is a transaction that creates the key, and a
// complete is one that compares its revision, which serves as the token.
type store struct {
	client *clientv3.Client
	leases leases
	// fingerprints contains the fingerprints of the reservations, by token, as the service would
	// have them in its handler.
	fingerprints sync.Map
}

func open(addrs []string) (*store, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: addrs, Logger: zap.NewNop(),
		DialTimeout: 2 * time.Second, DialKeepAliveTime: time.Second, DialKeepAliveTimeout: time.Second,
	})
	return &store{client: client, leases: leases{client: client}}, err
}

// Reserve implements frontend.Store.
func (s *store) Reserve(ctx context.Context, key, fingerprint string, retention time.Duration) (frontend.Reservation, error) {
	lease, err := s.leases.lasting(retention)
	if err != nil {
		return frontend.Reservation{}, fmt.Errorf("granting a lease: %w", err)
	}
	got, err := s.client.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, frontend.Reserved(0, fingerprint), clientv3.WithLease(lease))).
		Else(clientv3.OpGet(key)).Commit()
	if err != nil {
		return frontend.Reservation{}, fmt.Errorf("reserving: %w", err)
	}
	if got.Succeeded {
		s.fingerprints.Store(got.Header.Revision, fingerprint)
		return frontend.Reservation{Token: got.Header.Revision}, nil
	}
	existing := got.Responses[0].GetResponseRange().Kvs
	if len(existing) != 1 {
		return frontend.Reservation{}, errors.New("the record disappeared")
	}
	return frontend.ParseExisting(existing[0].Value, fingerprint)
}

// Complete implements frontend.Store.
func (s *store) Complete(ctx context.Context, key string, token int64, response []byte) error {
	fingerprint, ok := s.fingerprints.Load(token)
	if !ok {
		return frontend.ErrStaleToken
	}
	got, err := s.client.Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", token)).
		Then(clientv3.OpPut(key, frontend.Completed(token, fingerprint.(string), response), clientv3.WithIgnoreLease())).Commit()
	if err != nil {
		return fmt.Errorf("completing: %w", err)
	}
	s.fingerprints.Delete(token)
	if !got.Succeeded {
		return frontend.ErrStaleToken
	}
	return nil
}

// Compact implements frontend.Store. It removes old revisions and defragments the members.
func (s *store) Compact(ctx context.Context) error {
	got, err := s.client.Get(ctx, "any")
	if err != nil {
		return err
	}
	if _, err := s.client.Compact(ctx, got.Header.Revision, clientv3.WithCompactPhysical()); err != nil {
		return fmt.Errorf("compacting: %w", err)
	}
	for _, endpoint := range s.client.Endpoints() {
		if _, err := s.client.Defragment(ctx, endpoint); err != nil {
			return fmt.Errorf("defragmenting %s: %w", endpoint, err)
		}
	}
	return nil
}

// Leader implements frontend.Store.
func (s *store) Leader(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	for i, endpoint := range s.client.Endpoints() {
		if status, err := s.client.Status(ctx, endpoint); err == nil && status.Leader == status.Header.MemberId {
			return i, nil
		}
	}
	return 0, errors.New("no member leads")
}

// Ready implements frontend.Store.
func (s *store) Ready(ctx context.Context) error {
	_, err := s.client.Get(ctx, "ready")
	return err
}
