package cluster

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
)

// A linearizable read needs the leader's applied index from a moment when it was still the leader.
// That table contains every acknowledged write, because a write is acknowledged only after the
// leader has applied it, and because a new leader serves only after it has applied all entries from
// earlier terms. A node whose own table has reached that index can therefore read it.

// waitForLeaderIndex waits until this node's table contains every write that was acknowledged
// before the call. It returns the leader's time.
func (n *Node) waitForLeaderIndex(ctx context.Context) (onced.Instant, error) {
	leader, err := n.readIndex.call(ctx)
	if err == nil {
		err = n.applier.index.wait(ctx, leader.index)
	}
	if err != nil {
		return 0, errNotConfirmed // The cause is usually the end of the context, which explains nothing.
	}
	return leader.now, nil
}

var errNotConfirmed = errors.New("no leader has confirmed that this node is up to date; a majority of the nodes may be down or unreachable")

// leaderIndex is the leader's applied index, and its time.
type leaderIndex struct {
	index uint64
	now   onced.Instant
}

// callReadIndex calls handleReadIndex on the leader.
func (n *Node) callReadIndex() (leaderIndex, error) {
	ctx, cancel := n.withRequestTimeout(n.ctx)
	defer cancel()
	var request []byte
	if r := n.raft.Load(); r != nil {
		request = append(appendVarints(nil, r.CurrentTerm()), n.serverID...)
	}
	response, _, err := n.callLeader(ctx, pathReadIndex, request, 2*n.cfg.ElectionTimeout)
	if err != nil {
		return leaderIndex{}, err
	}
	v, err := parseVarints(response, 3)
	if err != nil {
		return leaderIndex{}, err
	}
	index, term, now := v[0], v[1], int64(v[2])
	n.clock.Heard(term, now)
	return leaderIndex{index, onced.Instant(now)}, nil
}

// handleReadIndex returns the leader's applied index, its term, and its time.
func (n *Node) handleReadIndex(ctx context.Context, request []byte) ([]byte, error) {
	leader, _ := n.leader.Get()
	if !leader.Self {
		return nil, propose.ErrNoLeader
	}
	index, ok := n.indexConfirmedBy(request)
	if !ok {
		var err error
		if index, err = n.verifiedIndex.call(ctx); err != nil {
			return nil, err
		}
	}
	now, leading := n.clock.Now()
	if !leading {
		return nil, propose.ErrNoLeader
	}
	return appendVarints(nil, index, leader.Term, uint64(now)), nil
}

// indexConfirmedBy returns the applied index if this node and the caller are a majority in the same term. This saves the
// calls of verifyLeadership. The request contains the caller's term at a time when its read had already begun.
func (n *Node) indexConfirmedBy(request []byte) (uint64, bool) {
	callerTerm, size := protowire.ConsumeVarint(request)
	term, voters := n.servingTerm.Load(), n.otherVoters()
	if size < 0 || term == 0 || callerTerm != term || len(voters) > 2 {
		return 0, false
	}
	caller := raft.ServerID(request[size:])
	isVoter := slices.ContainsFunc(voters, func(s raft.Server) bool { return s.ID == caller })
	index := n.applier.index.load()
	return index, isVoter && n.isServing(n.raft.Load())
}

// verifyLeadership returns the applied index if no other node was the leader at the time of the
// call.
//
// It asks the voters for their terms. If another leader had been elected, a majority would be in a
// later term, and every two majorities have a voter in common. Raft's VerifyLeader is not
// sufficient, because it counts responses to earlier messages: a leader that was suspended finds
// old responses when it continues.
func (n *Node) verifyLeadership() (uint64, error) {
	r, term := n.raft.Load(), n.servingTerm.Load()
	if r == nil || term == 0 {
		return 0, propose.ErrNoLeader
	}
	index := n.applier.index.load()
	if !n.majorityInTerm(term) || n.servingTerm.Load() != term || r.CurrentTerm() != term {
		return 0, propose.ErrNoLeader
	}
	return index, nil
}

// majorityInTerm reports whether a majority of the voters, including this node, is in the term now.
func (n *Node) majorityInTerm(term uint64) bool {
	ctx, cancel := context.WithTimeout(n.ctx, n.cfg.ElectionTimeout)
	defer cancel()
	others := n.otherVoters()
	replies := n.callAll(ctx, others, pathTerm, nil)
	inTerm := 1
	for i := 0; i < len(others) && 2*inTerm <= len(others)+1; i++ {
		r := <-replies
		if v, err := parseVarints(r.body, 1); r.err == nil && err == nil && v[0] == term {
			inTerm++
		}
	}
	return 2*inTerm > len(others)+1
}

// sharedCall runs a function once for all concurrent callers. Callers that arrive during a run share the next one,
// because the run must start after them.
//
// Many callers repeat their call as soon as they have a result. If the first of them started the next run, the others
// would need one more. So if there are many callers, a run waits until all of them are back, for a moment.
type sharedCall[T any] struct {
	run func() (T, error)

	mu       sync.Mutex
	next     *pendingCall[T] // the run that new callers wait for; nil if there is none
	running  bool
	expected int                // the number of callers at the end of the last run, with those that already wait again
	ended    time.Time          // when it ended
	full     context.CancelFunc // called when next has the expected number; nil if it does not wait for them
}

const (
	// manyCallers is so large that a run for a few of them would cost more CPU time than the pause costs latency.
	manyCallers = 16
	// maxCallerPause is how long after a run the next one starts at the latest.
	maxCallerPause = time.Millisecond
)

type pendingCall[T any] struct {
	callers int
	done    chan struct{}
	result  T
	err     error
}

// call returns the result of a run that has started after the call.
func (s *sharedCall[T]) call(ctx context.Context) (T, error) {
	s.mu.Lock()
	if s.next == nil {
		s.next = &pendingCall[T]{done: make(chan struct{})}
	}
	mine := s.next
	mine.callers++
	if s.full != nil && mine.callers >= s.expected {
		s.full()
	}
	if !s.running {
		s.running = true
		go s.runAll()
	}
	s.mu.Unlock()
	select {
	case <-mine.done:
		return mine.result, mine.err
	case <-ctx.Done():
		var zero T
		return zero, ctx.Err()
	}
}

// runAll runs until no caller is waiting.
func (s *sharedCall[T]) runAll() {
	for {
		next := s.take()
		if next == nil {
			return
		}
		next.result, next.err = s.run()
		s.mu.Lock()
		s.expected, s.ended = next.callers, time.Now()
		if s.next != nil {
			s.expected += s.next.callers
		}
		s.mu.Unlock()
		close(next.done)
	}
}

// take returns the next run when it may start, or nil if there is none. Later callers need the run after it.
func (s *sharedCall[T]) take() *pendingCall[T] {
	s.mu.Lock()
	defer s.mu.Unlock()
	pause := maxCallerPause - time.Since(s.ended)
	if s.next != nil && s.next.callers < s.expected && s.expected >= manyCallers && pause > 0 {
		wait, stop := context.WithCancel(context.Background())
		s.full = stop
		s.mu.Unlock()
		sleep(wait, pause)
		stop()
		s.mu.Lock()
		s.full = nil
	}
	next := s.next
	s.next, s.running = nil, next != nil
	return next
}
