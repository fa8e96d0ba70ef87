package cluster

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/catchup"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
)

// enqueueTimeout limits how long Raft's queue can block the proposer.
const enqueueTimeout = time.Second

// raftLog implements propose.Log.
type raftLog struct{ node *Node }

func (l raftLog) Append(entry []byte) propose.Future {
	r := l.node.raft.Load()
	if r == nil {
		return failedFuture{propose.ErrNoLeader}
	}
	return applyFuture{appended: time.Now(), ApplyFuture: r.Apply(entry, enqueueTimeout)}
}

type failedFuture struct{ err error }

func (f failedFuture) Wait() (*command.Results, error) { return nil, f.err }

type applyFuture struct {
	raft.ApplyFuture
	appended time.Time
}

func (f applyFuture) Wait() (*command.Results, error) {
	if err := f.Error(); err != nil {
		return nil, classifyRaftError(err)
	}
	switch r := f.Response().(type) {
	case *appliedEntry:
		results := &command.Results{
			Index: f.Index(), Results: make([]*command.Result, len(r.results)),
			CommitNs: int64(r.started.Sub(f.appended)), ApplyNs: int64(r.took),
		}
		for i := range r.results {
			results.Results[i] = fsm.EncodeResult(r.results[i])
		}
		return results, nil
	case error:
		return nil, r
	}
	return nil, fmt.Errorf("entry %d has no result: %w", f.Index(), errStopped)
}

// classifyRaftError returns an error that wraps either propose.ErrNotApplied or propose.ErrUnknown.
// After the three errors below, the entry is not in the log. After any other error, it may be: Raft
// returns ErrRaftShutdown also for entries that were appended, and ErrLeadershipLost or a disk
// error for entries that other nodes may have (hashicorp/raft#561).
func classifyRaftError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress), errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w", propose.ErrNotApplied, err)
	}
	return fmt.Errorf("%w: %w", propose.ErrUnknown, err)
}

// fullTransport is a transport with the optional methods that Raft looks for.
type fullTransport = catchup.Transport

// patientTransport tells a member that waits for its disk from one that is down. A member handles all of Raft's messages
// in the loop that also writes its log. If the majority includes a slow disk, late responses would end every term
// before its first entry is committed.
//
// The same loop ends a leader's term. So that a stalled leader does not hold on to its followers, the transport withholds
// its messages once a member has named a later term.
type patientTransport struct {
	fullTransport
	interval time.Duration                              // between two calls of isBusy
	isBusy   func(member raft.Server, term uint64) bool // asks the member, bypassing Raft

	late      sync.Map      // the heartbeat of each raft.ServerID that is still on its way, as a *heartbeat
	endedTerm atomic.Uint64 // the last term whose heartbeat found a member in a later one
}

var errTermEnded = errors.New("a member is in a later term")

// AppendEntriesPipeline implements raft.Transport.
func (t *patientTransport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.fullTransport.AppendEntriesPipeline(id, addr)
	if err != nil {
		return nil, err
	}
	return termPipeline{p, &t.endedTerm}, nil
}

type termPipeline struct {
	raft.AppendPipeline
	endedTerm *atomic.Uint64
}

func (p termPipeline) AppendEntries(request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if request.Term <= p.endedTerm.Load() {
		return nil, errTermEnded
	}
	return p.AppendPipeline.AppendEntries(request, response)
}

type heartbeat struct {
	term     uint64
	done     chan struct{} // closed when response and err are set
	response raft.AppendEntriesResponse
	err      error
}

// AppendEntries reports success for a heartbeat while the member is busy. Raft uses that only to keep leading. It neither
// commits an entry nor confirms a read.
func (t *patientTransport) AppendEntries(
	id raft.ServerID, addr raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) error {
	if request.Term <= t.endedTerm.Load() {
		*response = raft.AppendEntriesResponse{Term: request.Term + 1} // Raft steps down as soon as it can.
		return nil
	}
	if len(request.Entries) > 0 || request.PrevLogEntry > 0 || request.LeaderCommitIndex > 0 {
		return t.fullTransport.AppendEntries(id, addr, request, response)
	}
	h := t.beat(id, addr, *request)
	timer := time.NewTimer(t.interval)
	defer timer.Stop()
	for {
		select {
		case <-h.done:
			*response = h.response
			return h.err
		case <-timer.C:
		}
		busy := make(chan bool, 1)
		go func() { busy <- t.isBusy(raft.Server{ID: id, Address: addr}, request.Term) }()
		select {
		case <-h.done:
		case ok := <-busy:
			if ok {
				*response = raft.AppendEntriesResponse{Term: request.Term, Success: true}
				return nil
			}
			timer.Reset(t.interval)
		}
	}
}

// beat sends a heartbeat in the background, unless the last one of this term is still on its way.
func (t *patientTransport) beat(id raft.ServerID, addr raft.ServerAddress, request raft.AppendEntriesRequest) *heartbeat {
	if last, ok := t.late.Load(id); ok && last.(*heartbeat).term == request.Term {
		return last.(*heartbeat)
	}
	h := &heartbeat{term: request.Term, done: make(chan struct{})}
	t.late.Store(id, h)
	go func() {
		h.err = t.fullTransport.AppendEntries(id, addr, &request, &h.response)
		if h.err == nil && h.response.Term > request.Term && request.Term > t.endedTerm.Load() {
			t.endedTerm.Store(request.Term)
		}
		t.late.CompareAndDelete(id, h)
		close(h.done)
	}()
	return h
}

// maxStaleConns is the number of idle connections that can still lead to a member's previous process.
const maxStaleConns = 3

// RequestVote repeats the request while the member is busy, because storing a vote can take longer than a message may. It
// also repeats one that fails early. After a handover, no pre-vote has used up the connections from before a restart.
func (t *patientTransport) RequestVote(
	id raft.ServerID, addr raft.ServerAddress, request *raft.RequestVoteRequest, response *raft.RequestVoteResponse,
) error {
	for early := 0; ; {
		sent := time.Now()
		switch err := t.fullTransport.RequestVote(id, addr, request, response); {
		case err == nil:
			return nil
		case time.Since(sent) < t.interval && early < maxStaleConns:
			early++
		case time.Since(sent) < raftMessageTimeout || !t.isBusy(raft.Server{ID: id, Address: addr}, request.Term):
			return err
		}
	}
}

const (
	snapshotInterval = 2 * time.Second
	minTrailingLogs  = 64 // entries
)

// fitLogToDisk shortens the log on a disk of less than 1 GiB, which it could otherwise fill for good. A node does not delete
// more of it when space is low: a member that is behind would then need a copy of the table, and have no room for one.
func (n *Node) fitLogToDisk() {
	if total := int64(n.diskSpace().Total); total > 0 {
		n.cfg.SnapshotBytes = min(n.cfg.SnapshotBytes, total/16)
		n.cfg.TrailingBytes = min(n.cfg.TrailingBytes, total/8)
	}
}

// takeSnapshots takes a snapshot whenever the log has grown by SnapshotBytes. A snapshot does not
// copy the table. It flushes the table and records its index, so that Raft can delete the log
// before it. It also takes one to delete the log that was kept for a member.
func (n *Node) takeSnapshots(r *raft.Raft) {
	every(n.ctx, snapshotInterval, func() {
		if n.hasLeftRaft() || n.dir.BytesSinceSnapshot() < n.cfg.SnapshotBytes && !n.hasReleasedLog() {
			return
		}
		if err := n.takeSnapshot(r); err != nil && n.ctx.Err() == nil {
			n.log.Warn("taking a snapshot", "error", err)
		}
	})
}

// hasReleasedLog reports whether the log is much longer than usual, although no member needs it.
func (n *Node) hasReleasedLog() bool {
	logs := n.dir.Logs()
	last, _ := logs.LastIndex() // It cannot fail.
	trailing := logs.BytesAfter(last - min(last, n.trailingEntries()))
	return logs.BytesAfter(0)-trailing > 2*n.cfg.SnapshotBytes && !n.laggards.Keeps()
}

// trailingEntries returns how much of the log is always kept. Raft counts that in entries, and the
// settings in bytes.
func (n *Node) trailingEntries() uint64 {
	return max(minTrailingLogs, n.dir.Logs().TrailingFor(n.cfg.TrailingBytes))
}

// takeSnapshot takes a snapshot and deletes the part of the log that is no longer needed.
func (n *Node) takeSnapshot(r *raft.Raft) error {
	trailing := n.trailingEntries()
	if err := n.configureRaft(r, func(c *raft.ReloadableConfig) { c.TrailingLogs = trailing }); err != nil {
		return err
	}
	start := time.Now()
	n.history.save(r)
	err := r.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	if err == nil {
		n.log.Info("took a snapshot", "index", n.dir.Snapshots().LastIndex(), "duration", time.Since(start).Round(time.Millisecond),
			"trailing_entries", trailing)
	}
	return err
}
