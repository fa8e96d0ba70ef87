package cluster

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/catchup"
)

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
