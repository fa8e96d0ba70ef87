package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// These are the names that NATS derives from the name of a bucket.
const (
	streamName    = "KV_keys"
	subjectPrefix = "$KV.keys."
)

// adminTimeout is short, because a cluster without a leader does not respond at all.
const adminTimeout = time.Second

// bucket is the stream that CreateKeyValue creates, with a TTL for each message. CreateKeyValue allows those only
// together with delete markers, which cost a replicated write for each expired key.
var bucket = jetstream.StreamConfig{
	Name:              streamName,
	Subjects:          []string{subjectPrefix + ">"},
	Storage:           jetstream.FileStorage,
	Replicas:          3,
	MaxMsgsPerSubject: 1,
	Discard:           jetstream.DiscardNew,
	AllowRollup:       true,
	DenyDelete:        true,
	AllowDirect:       true,
	AllowMsgTTL:       true,
}

// inspect creates the bucket if it is missing, and returns the state of its replicas.
func (s *store) inspect(ctx context.Context) (*jetstream.ClusterInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, adminTimeout)
	defer cancel()
	js := s.members.current()
	stream, err := js.Stream(ctx, streamName)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		stream, err = js.CreateStream(ctx, bucket)
	}
	if err != nil {
		return nil, fmt.Errorf("opening the bucket: %w", err)
	}
	cluster := stream.CachedInfo().Cluster
	if cluster == nil {
		return nil, errors.New("the bucket is not replicated")
	}
	return cluster, nil
}

// Leader implements frontend.Store.
func (s *store) Leader(ctx context.Context) (int, error) {
	cluster, err := s.inspect(ctx)
	if err != nil {
		return 0, err
	}
	return s.members.follow(cluster.Leader)
}

// Ready implements frontend.Store. It requires all replicas, so that no measurement starts with only two.
func (s *store) Ready(ctx context.Context) error {
	cluster, err := s.inspect(ctx)
	if err != nil {
		return err
	}
	for _, replica := range cluster.Replicas {
		if !replica.Current {
			return fmt.Errorf("%s is behind", replica.Name)
		}
	}
	_, err = s.members.follow(cluster.Leader)
	return err
}

// Compact implements frontend.Store. The servers compact their files by themselves.
func (s *store) Compact(context.Context) error { return nil }
