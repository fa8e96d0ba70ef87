package cluster

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// scriptedMembers responds with the term of each member, and counts the messages that reach them.
type scriptedMembers struct {
	fullTransport
	terms      map[raft.ServerID]uint64
	received   int
	staleConns int
}

func (s *scriptedMembers) AppendEntries(id raft.ServerID, _ raft.ServerAddress, r *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	s.received++
	*response = raft.AppendEntriesResponse{Term: max(s.terms[id], r.Term), Success: s.terms[id] <= r.Term}
	return nil
}

func (s *scriptedMembers) AppendEntriesPipeline(raft.ServerID, raft.ServerAddress) (raft.AppendPipeline, error) {
	return scriptedPipeline{members: s}, nil
}

func (s *scriptedMembers) RequestVote(_ raft.ServerID, _ raft.ServerAddress, _ *raft.RequestVoteRequest, response *raft.RequestVoteResponse) error {
	if s.staleConns--; s.staleConns >= 0 {
		return io.EOF
	}
	response.Granted = true
	return nil
}

type scriptedPipeline struct {
	raft.AppendPipeline
	members *scriptedMembers
}

func (p scriptedPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.members.received++
	return nil, nil
}

func newPatientTransport(members *scriptedMembers) *patientTransport {
	return &patientTransport{fullTransport: members, interval: time.Hour, isBusy: func(raft.Server, uint64) bool { return false }}
}

// TestEndedTermSendsNothing has a leader whose successor is in the next term, while the other follower is not.
func TestEndedTermSendsNothing(t *testing.T) {
	members := &scriptedMembers{terms: map[raft.ServerID]uint64{"successor": 6, "follower": 5}}
	transport := newPatientTransport(members)
	pipeline, _ := transport.AppendEntriesPipeline("follower", "")
	send := func(term uint64) (reached int, last raft.AppendEntriesResponse) {
		members.received = 0
		pipeline.AppendEntries(&raft.AppendEntriesRequest{Term: term}, &last)
		transport.AppendEntries("follower", "", &raft.AppendEntriesRequest{Term: term}, &last)
		transport.AppendEntries("follower", "", &raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1}, &last)
		return members.received, last
	}
	if reached, last := send(5); reached != 3 || !last.Success {
		t.Errorf("before the handover, %d of 3 messages arrived: %+v", reached, last)
	}
	transport.AppendEntries("successor", "", &raft.AppendEntriesRequest{Term: 5}, new(raft.AppendEntriesResponse))
	if reached, last := send(5); reached != 0 || last.Success || last.Term != 6 {
		t.Errorf("after the handover, %d messages arrived: %+v", reached, last)
	}
	if reached, last := send(7); reached != 3 || !last.Success {
		t.Errorf("in a new term, %d of 3 messages arrived: %+v", reached, last)
	}
}

func TestVoteOutlastsStaleConnections(t *testing.T) {
	for stale, granted := range map[int]bool{0: true, 3: true, 100: false} {
		var response raft.RequestVoteResponse
		err := newPatientTransport(&scriptedMembers{staleConns: stale}).RequestVote("voter", "", new(raft.RequestVoteRequest), &response)
		if response.Granted != granted || (err == nil) != granted {
			t.Errorf("with %d stale connections: granted %t, error %v", stale, response.Granted, err)
		}
	}
}
