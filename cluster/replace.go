package cluster

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
)

// replaceAfter is how long a member must have been silent before another node can replace it.
const replaceAfter = time.Minute

// removeReplaced removes the member old, so that the node at addr can take its place. It returns after the removal is
// committed. A *admin.MembershipError with the status 425 means that the node should ask again later.
func (n *Node) removeReplaced(ctx context.Context, r *raft.Raft, old raft.Server, addr raft.ServerAddress) error {
	name := peer.NodeName(old.ID)
	if old.ID == n.serverID || old.Address != addr && n.responds(ctx, old) {
		return admin.MembershipErrorf(http.StatusConflict, "member %s is running at %s: stop it before you replace it", name, old.Address)
	}
	if n.losses.of(old.ID) != nil {
		return refuseHiding(name)
	}
	if silence := n.silences.of(old.ID); silence < replaceAfter {
		return admin.MembershipErrorf(http.StatusTooEarly, "member %s has been silent for %.0f of the required %.0f seconds",
			name, silence.Seconds(), replaceAfter.Seconds())
	}
	members := n.memberList()
	if i := slices.IndexFunc(members, isCatchingUp); i >= 0 && old.Suffrage == raft.Voter {
		return admin.MembershipErrorf(http.StatusTooEarly, "member %s must become a voter first; if it is down for good, remove it",
			peer.NodeName(members[i].ID))
	}
	if n.checkRemoval(old, false) != nil {
		return admin.MembershipErrorf(http.StatusTooEarly, "a majority of the voters other than %s must be running", name)
	}
	if err := r.RemoveServer(old.ID, 0, memberChangeTimeout).Error(); err != nil {
		return fmt.Errorf("removing %s: %w", old.ID, err)
	}
	n.log.Warn("removed a silent member because a new node is replacing it", "member", old.ID, "new_address", addr)
	return nil
}

// responds reports whether a node with the member's name responds at its address.
func (n *Node) responds(ctx context.Context, m raft.Server) bool {
	_, err := n.stateOf(ctx, n.bootstrapper.Seat().Locate(m))
	return err == nil
}

// silences records how long members have not responded to the leader's heartbeats. Unlike other calls, a heartbeat
// reaches only the member's own server ID, and not an empty node with the same name and address. A new leader
// counts from its election.
type silences struct {
	mu       sync.Mutex
	failures map[raft.ServerID]failedHeartbeat // the last one of each member that is silent
}

type failedHeartbeat struct{ at, lastContact time.Time }

// observe processes a Raft observation.
func (s *silences) observe(observation any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch o := observation.(type) {
	case raft.LeaderObservation:
		clear(s.failures)
	case raft.ResumedHeartbeatObservation:
		delete(s.failures, o.PeerID)
	case raft.FailedHeartbeatObservation:
		if s.failures == nil {
			s.failures = make(map[raft.ServerID]failedHeartbeat)
		}
		s.failures[o.PeerID] = failedHeartbeat{time.Now(), o.LastContact}
	}
}

// of returns how long a member has been silent. It ignores old failures, because Raft can drop the observation
// that the member responds again.
func (s *silences) of(id raft.ServerID) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	f, ok := s.failures[id]
	if !ok || time.Since(f.at) > 2*raftMessageTimeout {
		return 0
	}
	return f.at.Sub(f.lastContact)
}
