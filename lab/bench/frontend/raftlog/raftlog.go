// Package raftlog is the replicated log of onced without its state machine. It shows the limit of
// any system that is based on the same log.
//
// Each member serves the frontend, like a node of onced. Only the leader accepts calls.
package raftlog

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/lab/bench/frontend"
	"github.com/onced/onced/store"
)

// commandBytes is about the size of a reserve in onced's log. A complete also has the response.
const commandBytes = 120

// Store is a frontend.Store that appends reserves and completes to the log. It keeps no keys, so it
// cannot replay responses.
type Store struct {
	raft *raft.Raft

	// inFlight is held while an entry is in flight. With several entries in flight, each would have
	// fewer commands, and throughput is lower.
	inFlight sync.Mutex

	mu      sync.Mutex
	waiting *entry // collects commands until it can be appended; nil if there are none
}

// entry is a log entry with the commands of several callers.
type entry struct {
	data  []byte
	done  chan struct{} // closed when index and err are set
	index uint64
	err   error
}

// Open starts member i of a new cluster whose members have the given addresses.
func Open(i int, addrs []string, dir string) (*Store, error) {
	files, err := store.Open(dir, store.Options{Fatal: func(err error) { log.Fatal(err) }})
	if err != nil {
		return nil, err
	}
	var members raft.Configuration
	for i, addr := range addrs {
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(fmt.Sprintf("n%d", i)), Address: raft.ServerAddress(addr)})
	}
	id := members.Servers[i].ID
	port, err := peer.Listen(peer.Config{ServerID: string(id), Addr: addrs[i], Logger: slog.Default()})
	if err != nil {
		return nil, err
	}
	port.SetClusterID("bench")
	transport := port.RaftTransport(2 * time.Second)
	conf := config(id)
	if err := raft.BootstrapCluster(conf, files.Logs(), files.Stable(), files.Snapshots(), transport, members); err != nil {
		return nil, fmt.Errorf("bootstrapping Raft: %w", err)
	}
	r, err := raft.NewRaft(conf, noState{}, files.Logs(), files.Stable(), files.Snapshots(), transport)
	if err != nil {
		return nil, fmt.Errorf("starting Raft: %w", err)
	}
	return &Store{raft: r}, nil
}

// config returns the settings that onced uses (see package cluster), but without snapshots.
func config(id raft.ServerID) *raft.Config {
	const electionTimeout = 400 * time.Millisecond
	conf := raft.DefaultConfig()
	conf.LocalID = id
	conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = electionTimeout, electionTimeout, electionTimeout
	conf.CommitTimeout = 10 * time.Millisecond
	conf.MaxAppendEntries = 8
	conf.SnapshotInterval, conf.SnapshotThreshold = 365*24*time.Hour, 1<<62
	conf.Logger = peer.RaftLogger("raft", slog.Default())
	return conf
}

// append appends a command to the log and returns the index of its entry. Commands that arrive
// while an entry is in flight share the next one.
func (s *Store) append(ctx context.Context, key string, response []byte) (uint64, error) {
	command := make([]byte, commandBytes, commandBytes+len(response))
	copy(command, key)
	s.mu.Lock()
	e := s.waiting
	if e == nil {
		e = &entry{done: make(chan struct{})}
		s.waiting = e
		go s.commit(e)
	}
	e.data = append(e.data, append(command, response...)...)
	s.mu.Unlock()
	select {
	case <-e.done:
		return e.index, e.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// commit appends the waiting entry when no other entry is in flight.
func (s *Store) commit(e *entry) {
	s.inFlight.Lock()
	s.mu.Lock()
	s.waiting = nil
	s.mu.Unlock()
	future := s.raft.Apply(e.data, 0)
	if e.err = future.Error(); e.err == nil {
		e.index = future.Index()
	}
	s.inFlight.Unlock()
	close(e.done)
}

// Reserve implements frontend.Store.
func (s *Store) Reserve(ctx context.Context, key, _ string, _ time.Duration) (frontend.Reservation, error) {
	index, err := s.append(ctx, key, nil)
	return frontend.Reservation{Token: int64(index)}, err
}

// Complete implements frontend.Store.
func (s *Store) Complete(ctx context.Context, key string, _ int64, response []byte) error {
	_, err := s.append(ctx, key, response)
	return err
}

// Compact implements frontend.Store.
func (s *Store) Compact(context.Context) error { return errors.ErrUnsupported }

// Leader implements frontend.Store.
func (s *Store) Leader(context.Context) (int, error) { return 0, errors.ErrUnsupported }

// Ready implements frontend.Store. Only the leader is ready.
func (s *Store) Ready(context.Context) error { return s.raft.Barrier(time.Second).Error() }

// noState is a state machine that ignores all entries.
type noState struct{}

func (noState) Apply(*raft.Log) any                 { return nil }
func (noState) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }
func (noState) Restore(io.ReadCloser) error         { return errors.ErrUnsupported }
