package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/catchup"
	"github.com/onced/onced/cluster/internal/lineage"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm/replicas"
)

// pathHistory returns a historyReply in JSON.
const pathHistory = "/cluster/history"

// historyReply describes the history of a node.
type historyReply struct {
	Committed lineage.Spans `json:"committed"`
	Leads     uint64        `json:"leads,omitempty"` // the term in which the node is the leader, or 0
	Log       lineage.Spans `json:"log,omitempty"`   // of a leader, up to its last entry
}

// historyGuard is a transport that withholds the messages of a leader that lacks committed entries of this node. Raft
// assumes that there is no such leader, and would delete the entries. But one can be elected when a voter returns with an
// old copy of its disk.
//
// The guard acts only on proof, which has two sources. The guard asks each new leader for its history, and it reads the
// indexes and terms in each message, which also works if that call fails.
//
//   - A leader must have all entries that were committed up to its term. The guard compares its whole log, unless this
//     node is already in a later term.
//   - What two nodes have committed must never differ, whatever their terms are.
//
// A snapshot replaces the table without a copy only if the leader provably has this node's entries, and no majority has
// outvoted this node. A majority can consist of a damaged table and its copy.
type historyGuard struct {
	fullTransport
	history *committedHistory
	link    peer.Link
	log     *slog.Logger
	timeout time.Duration  // the election timeout
	leave   func(lostNote) // is called when a leader without this node's entries is there to stay

	nodeID   string
	incident func() *replicas.Incident
	receiver *catchup.Receiver
	passed   chan raft.RPC
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc

	// Only run uses these fields.
	raft                      *raft.Raft
	leaders                   []*leaderCheck // the latest ones
	firstRefusal, lastRefusal time.Time
}

// leaderCheck is what the guard knows about the leader of a term.
type leaderCheck struct {
	id   raft.ServerID
	addr string
	term uint64
	lost atomic.Pointer[lostNote] // nil without a proof
}

var errOtherHistory = errors.New("the receiver has committed entries that this leader lacks")

// Consumer implements raft.Transport.
func (g *historyGuard) Consumer() <-chan raft.RPC { return g.passed }

// Close implements raft.WithClose.
func (g *historyGuard) Close() error {
	g.cancel()
	return g.fullTransport.Close()
}

// InstallSnapshot implements raft.Transport.
func (g *historyGuard) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress, request *raft.InstallSnapshotRequest,
	response *raft.InstallSnapshotResponse, data io.Reader) error {
	if g.incident().IsUndecided() {
		return errUndecided
	}
	return g.fullTransport.InstallSnapshot(id, addr, request, response, data)
}

// run passes messages to Raft until the transport is closed.
func (g *historyGuard) run(r *raft.Raft) {
	g.raft = r
	for received := g.fullTransport.Consumer(); ; {
		select {
		case <-g.ctx.Done():
			return
		case rpc := <-received:
			if err := g.check(rpc.Command); err != nil {
				rpc.Respond(nil, err) // An unread snapshot is no valid message, so it ends the connection and the transfer.
				continue
			}
			g.receiver.Pass(g.ctx, rpc, g.passed, r.CurrentTerm())
		}
	}
}

// check returns an error if Raft must not receive the message.
func (g *historyGuard) check(message any) (err error) {
	var leader *leaderCheck
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		leader = g.leader(m.RPCHeader, m.Term)
		g.checkEntries(leader, m)
	case *raft.InstallSnapshotRequest:
		leader = g.leader(m.RPCHeader, m.Term)
		err = g.checkSnapshot(leader, m)
	default:
		return nil
	}
	lost := leader.lost.Load()
	if lost == nil {
		return err
	}
	// The sender may be the one that was left behind, and not know it yet. It then steps down within an election timeout,
	// and the nodes that serve the callers must stay.
	now := time.Now()
	if now.Sub(g.lastRefusal) > time.Minute {
		g.firstRefusal = now
	}
	if g.lastRefusal = now; now.Sub(g.firstRefusal) > 3*g.timeout {
		g.leave(*lost)
	}
	return errOtherHistory
}

// leader returns the check of a message's sender. It asks a new one for its history, but does not wait so long for the
// reply that this node would start an election.
func (g *historyGuard) leader(from raft.RPCHeader, term uint64) *leaderCheck {
	const maxLeaders, attempts = 8, 10
	for _, l := range slices.Backward(g.leaders) {
		if l.term == term && string(l.id) == string(from.ID) {
			return l
		}
	}
	l := &leaderCheck{id: raft.ServerID(from.ID), addr: string(g.DecodePeer(from.Addr)), term: term}
	g.leaders = append(g.leaders[max(0, len(g.leaders)-maxLeaders):], l)
	end, current := g.committed(l)
	if end.Last == 0 {
		return l
	}
	own, answered := g.history.through(end), make(chan struct{})
	go func() {
		for i := range attempts {
			_, err := g.ask(l, own, current)
			if i == 0 {
				close(answered)
			}
			if err == nil || !sleep(g.ctx, g.timeout) {
				return
			}
		}
	}()
	timer := time.NewTimer(g.timeout / 4)
	defer timer.Stop()
	select {
	case <-answered:
	case <-timer.C:
	}
	return l
}

// committed returns this node's last committed entry, and whether the leader must have it. A deposed leader need not.
func (g *historyGuard) committed(l *leaderCheck) (end lineage.Span, current bool) {
	end = g.history.last(g.raft) // before the term, which is then at least the one that committed the entry
	return end, l.term >= g.raft.CurrentTerm()
}

// ask compares the leader's history with own.
func (g *historyGuard) ask(l *leaderCheck, own lineage.Spans, current bool) (historyReply, error) {
	reply, err := callHistory(g.ctx, g.link, l.addr)
	if err != nil {
		return reply, err
	}
	l.lacks(own, own.FirstMissing(reply.Committed))
	if current && reply.Leads == l.term {
		var beyond uint64
		if last := reply.Log.End().Last; last < own.End().Last {
			beyond = last + 1
		}
		l.lacks(own, cmp.Or(own.FirstMissing(reply.Log), beyond))
	}
	return reply, nil
}

// lacks records that the leader does not have the entries of own from the index first on, unless first is 0.
func (l *leaderCheck) lacks(own lineage.Spans, first uint64) {
	if first != 0 {
		l.lost.CompareAndSwap(nil, &lostNote{First: first, Last: own.End().Last})
	}
}

func (g *historyGuard) checkEntries(l *leaderCheck, m *raft.AppendEntriesRequest) {
	if m.PrevLogEntry == 0 && len(m.Entries) == 0 { // a heartbeat
		return
	}
	prev := lineage.Point(m.PrevLogEntry, m.PrevLogTerm)
	end, current := g.committed(l)
	if !current || prev == end || prev.Last > end.Last && prev.Term >= end.Term { // Raft rejects it, or keeps all up to end.
		return
	}
	own, sent := g.history.through(end), lineage.Spans{}.With(prev)
	var rewritten uint64 // A leader whose memory was reverted too writes other entries in the same term.
	for _, entry := range m.Entries {
		prev = prev.Next(entry)
		sent = sent.With(prev)
		var stored raft.Log
		if rewritten == 0 && own.Has(entry.Index, entry.Term) && g.history.dir.Logs().GetLog(entry.Index, &stored) == nil &&
			stored.Term == entry.Term && !stored.AppendedAt.IsZero() && !entry.AppendedAt.IsZero() && !stored.AppendedAt.Equal(entry.AppendedAt) {
			rewritten = entry.Index
		}
	}
	l.lacks(own, cmp.Or(own.FirstMissing(sent), rewritten))
}

// checkSnapshot returns an error if the leader should send the snapshot again later.
func (g *historyGuard) checkSnapshot(l *leaderCheck, m *raft.InstallSnapshotRequest) error {
	end, current := g.committed(l)
	if !current || l.lost.Load() != nil {
		return nil
	}
	own := g.history.through(end)
	reply, err := g.ask(l, own, current)
	l.lacks(own, own.FirstMissing(lineage.Spans{}.With(lineage.Point(m.LastLogIndex, m.LastLogTerm))))
	if err != nil || l.lost.Load() != nil {
		return err
	}
	table := g.history.dir.Table()
	replaces := table.Applied() < m.LastLogIndex && table.Meta().ClusterID != ""
	if replaces && (g.incident().Disputes(g.nodeID) || !reply.Committed.Contain(own)) {
		path, err := g.history.dir.KeepTable()
		if err != nil {
			g.log.Warn("refusing the leader's snapshot, because this node cannot keep a copy of its table", "error", err)
			return err
		}
		g.log.Warn("kept a copy of the table, because the leader's snapshot may lack keys of this node; "+
			"see docs/backup.md#bring-back-lost-keys", "file", path)
	}
	g.history.incoming.Store(nil)
	if len(reply.Committed) > 0 {
		g.history.incoming.Store(&reply.Committed)
	}
	return nil
}

// callHistory returns the history of the node at addr.
func callHistory(ctx context.Context, link peer.Link, addr string) (reply historyReply, _ error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	body, err := link.Call(ctx, addr, pathHistory, nil)
	if err == nil {
		err = json.Unmarshal(body, &reply)
	}
	if err != nil {
		return historyReply{}, fmt.Errorf("reading the history of the node at %s: %w", addr, err)
	}
	return reply, nil
}

// describe returns the body of a response to pathHistory.
func (h *committedHistory) describe(r *raft.Raft) ([]byte, error) {
	if r == nil {
		return nil, propose.ErrNoLeader
	}
	reply := historyReply{Committed: h.through(h.last(r))}
	// A leader only appends to its log, and is the leader only once in a term.
	if term := r.CurrentTerm(); r.State() == raft.Leader {
		var entry raft.Log
		if last := r.LastIndex(); h.dir.Logs().GetLog(last, &entry) == nil {
			if log := h.through(lineage.Point(last, entry.Term)); r.State() == raft.Leader && r.CurrentTerm() == term {
				reply.Leads, reply.Log = term, log
			}
		}
	}
	return json.Marshal(reply)
}
