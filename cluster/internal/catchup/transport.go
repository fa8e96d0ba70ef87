package catchup

import (
	"errors"
	"slices"

	"github.com/hashicorp/raft"
)

// The limits of a message with entries.
const (
	maxMessageBytes   = 2 << 20
	maxMessageEntries = 1024
)

// Transport is a transport with the optional methods that Raft looks for.
type Transport interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// Transport returns a transport that tells the Tracker about the progress of each member. It sends entries, commit
// indexes, and snapshots only in Raft's current term.
func (t *Tracker) Transport(inner Transport) Transport { return transport{inner, t} }

type transport struct {
	Transport
	tracker *Tracker
}

// AppendEntries implements raft.Transport.
func (t transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress, request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) error {
	if err := t.tracker.prepare(request); err != nil {
		return err
	}
	err := t.Transport.AppendEntries(id, addr, request, response)
	if last := request.PrevLogEntry + uint64(len(request.Entries)); err == nil && response.Success && last > 0 {
		t.tracker.confirm(id, last)
	}
	return err
}

// AppendEntriesPipeline implements raft.Transport.
func (t transport) AppendEntriesPipeline(id raft.ServerID, addr raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.Transport.AppendEntriesPipeline(id, addr)
	if err != nil {
		return nil, err
	}
	return pipeline{p, id, t.tracker}, nil
}

type pipeline struct {
	raft.AppendPipeline
	id      raft.ServerID
	tracker *Tracker
}

// AppendEntries implements raft.AppendPipeline. The library's pipeline returns only after it has received the response to
// the previous message, which saves a goroutine that watches the responses.
func (p pipeline) AppendEntries(request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if err := p.tracker.prepare(request); err != nil {
		return nil, err
	}
	future, err := p.AppendPipeline.AppendEntries(request, response)
	if err == nil && len(request.Entries) > 0 {
		p.tracker.confirm(p.id, request.PrevLogEntry)
	}
	return future, err
}

// prepare completes a message, or returns why it must not be sent.
func (t *Tracker) prepare(request *raft.AppendEntriesRequest) error {
	t.resize(request)
	limitCommitIndex(request)
	if request.PrevLogEntry == 0 && len(request.Entries) == 0 {
		return nil // A heartbeat says nothing about the log. A deposed leader sends them while it finishes a copy.
	}
	return t.checkTerm(request.Term)
}

var errNotCurrentTerm = errors.New("the message is not from this node's current term")

// checkTerm returns an error unless Raft is in the given term. It must be called after the last read of the log for a message.
//
// The library does not wait for its replication goroutines when a leader steps down. They can combine entries of the old
// term with a successor's entries or commit index, and a member that is still in the old term would accept the message.
// Raft enters the successor's term before it takes anything from it, so an unchanged term rules that out.
func (t *Tracker) checkTerm(term uint64) error {
	if t.cfg.Term() != term {
		return errNotCurrentTerm
	}
	return nil
}

// limitCommitIndex keeps a message from committing entries beyond its own. The library's follower commits up to the end of
// its log, where it can have entries of an earlier leader that are about to be replaced.
func limitCommitIndex(request *raft.AppendEntriesRequest) {
	request.LeaderCommitIndex = min(request.LeaderCommitIndex, request.PrevLogEntry+uint64(len(request.Entries)))
}

// resize limits a message by its size. The library puts a few entries into each one, whatever their size, and continues
// after the last entry of the request. A distant member would receive small entries more slowly than the leader writes
// them, and large ones would occupy a slow link for too long.
func (t *Tracker) resize(request *raft.AppendEntriesRequest) {
	entries, size := request.Entries, 0
	for i, entry := range entries {
		if size += len(entry.Data); size > maxMessageBytes {
			request.Entries = entries[:max(i, 1)]
			return
		}
	}
	if len(entries) == 0 {
		return
	}
	entries = slices.Clip(entries)
	for next := entries[len(entries)-1].Index + 1; next <= request.LeaderCommitIndex && len(entries) < maxMessageEntries; next++ {
		entry := new(raft.Log)
		if t.cfg.Dir.Logs().GetLog(next, entry) != nil {
			break
		}
		if size += len(entry.Data); size > maxMessageBytes {
			break
		}
		entries = append(entries, entry)
	}
	request.Entries = entries
}
