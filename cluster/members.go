package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/internal/seat"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

const (
	memberChangeTimeout = 10 * time.Second // for Raft to accept a change
	responseTimeout     = time.Second      // within which a voter must respond to count as available
)

// memberRequest is the body of the calls about a member.
type memberRequest struct {
	ID        string `json:"id"` // a name or, for a node itself, its server ID
	Address   string `json:"address,omitempty"`
	Force     bool   `json:"force,omitempty"`
	Forwarded bool   `json:"forwarded,omitempty"` // another node has forwarded the call

	// A node that joins sets these fields, see bootstrap.JoinRequest.
	Replace  string `json:"replace,omitempty"`
	MaxLevel uint32 `json:"max_level,omitempty"`
	Keys     string `json:"keys,omitempty"`
}

// memberHandler adapts a function with a decoded request.
func memberHandler(f func(context.Context, memberRequest) (any, error)) peer.Handler {
	return func(ctx context.Context, body []byte) ([]byte, error) {
		var r memberRequest
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, fmt.Errorf("decoding the request: %w", err)
		}
		response, err := f(ctx, r)
		if err != nil {
			return nil, err
		}
		return json.Marshal(response)
	}
}

// callLeaderForMember has the leader process a request about a member.
func (n *Node) callLeaderForMember(ctx context.Context, path string, r memberRequest) (response []byte, repeated bool, err error) {
	ctx, cancel := n.withRequestTimeout(ctx)
	defer cancel()
	body, err := json.Marshal(r)
	if err == nil {
		response, repeated, err = n.callLeader(ctx, path, body, n.cfg.RequestTimeout)
	}
	var refused *admin.MembershipError
	if err != nil && !errors.As(err, &refused) {
		err = keys.Unavailable(fmt.Errorf("changing the membership: %w", err))
	}
	return response, repeated, err
}

// Names returns the names and the addresses of the members.
func (n *Node) Names() (names []string) {
	for _, m := range n.memberList() {
		names = append(names, peer.NodeName(m.ID), string(m.Address))
	}
	return names
}

// AddMember adds the node with the name id, whose cluster port is at addr, as a learner. The node
// becomes a voter after it has caught up. Adding a member again changes nothing.
//
// The error is a *admin.MembershipError, or the problem unavailable if the node may have been
// added.
func (n *Node) AddMember(ctx context.Context, id, addr string) (admin.Member, error) {
	var m admin.Member
	if err := errors.Join(peer.CheckNodeID(id), peer.CheckAddr(addr)); err != nil {
		return m, admin.MembershipErrorf(http.StatusBadRequest, "%v", err)
	}
	response, _, err := n.callLeaderForMember(ctx, pathAddMember, memberRequest{ID: id, Address: addr})
	if err != nil {
		return m, err
	}
	if err := json.Unmarshal(response, &m); err != nil {
		return m, keys.Unavailable(fmt.Errorf("decoding the leader's response: %w", err))
	}
	return m, nil
}

// RemoveMember removes the node with the name id from the cluster. That node then stops. The last
// voter cannot be removed. Without force, the removal is also refused if no majority of the
// remaining voters responds.
//
// The error is a *admin.MembershipError, or the problem unavailable if the node may have been
// removed.
func (n *Node) RemoveMember(ctx context.Context, id string, force bool) error {
	_, repeated, err := n.callLeaderForMember(ctx, pathRemoveMember, memberRequest{ID: id, Force: force})
	var refused *admin.MembershipError
	if repeated && errors.As(err, &refused) && refused.Status == http.StatusNotFound {
		return nil // an earlier attempt has removed it
	}
	return err
}

// admit has the leader add a node that wants to join the cluster.
func (n *Node) admit(ctx context.Context, r bootstrap.JoinRequest) error {
	request := memberRequest{ID: r.ServerID, Address: r.Address, Replace: r.Replace, MaxLevel: r.MaxLevel, Keys: r.Keys}
	_, _, err := n.callLeaderForMember(ctx, pathAddMember, request)
	return err
}

// changeMembers runs f, which may change the membership, after all earlier changes. It returns
// early if ctx ends. In that case, f continues in the background, and later changes wait for it.
func (n *Node) changeMembers(ctx context.Context, f func(r *raft.Raft) error) error {
	select {
	case n.memberChange <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	case <-n.ctx.Done():
		return propose.ErrClosed
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-n.memberChange }()
		r := n.raft.Load()
		if r == nil || !n.isServing(r) {
			done <- propose.ErrNoLeader
			return
		}
		n.updateMembers(r)
		err := f(r)
		n.updateMembers(r)
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// handleAddMember adds a learner. The request's ID is a name if it comes from an operator, possibly
// before that node has started, or a server ID if it comes from the node itself.
//
// If the node replaces a member, the removal of that member is committed first. A request that is repeated after
// a failure between the two steps only adds the node.
func (n *Node) handleAddMember(ctx context.Context, req memberRequest) (any, error) {
	id, addr, name := raft.ServerID(req.ID), raft.ServerAddress(req.Address), peer.NodeName(req.ID)
	fromNode := req.ID != name
	added := admin.Member{ID: name, Address: req.Address, Role: "learner"}
	err := n.changeMembers(ctx, func(r *raft.Raft) error {
		if supported, level := max(req.MaxLevel, fsm.BaseLevel), n.entryVersion(); fromNode && supported < level {
			return admin.MembershipErrorf(http.StatusConflict, "the cluster has feature level %d, but node %s supports "+
				"only levels up to %d: install a newer release", level, name, supported)
		}
		if err := n.upkeep.checkJoinKeys(req); fromNode && err != nil {
			return err
		}
		var replaced, placeholder *raft.Server
		for _, m := range n.memberList() {
			sameName, sameAddr := peer.NodeName(m.ID) == name, m.Address == addr
			learner := m.Suffrage != raft.Voter
			switch {
			case sameName && sameAddr && (!fromNode || learner && m.ID == id):
				added = describeMember(m, n.serverID)
				return nil
			case sameName && sameAddr && learner:
				// An operator has added the node before it started, or the node has lost its data
				// directory as a learner. A learner has no votes to lose.
				placeholder = &m
			case peer.NodeName(m.ID) == req.Replace && m.ID != id:
				replaced = &m
			case sameName: // A voter that asks to join has lost its data directory.
				return admin.MembershipErrorf(http.StatusConflict, "node %s is already a member, at %s: remove it first",
					name, m.Address)
			case sameAddr:
				return admin.MembershipErrorf(http.StatusConflict, "member %s already has the address %s: remove it first",
					peer.NodeName(m.ID), addr)
			}
		}
		if replaced != nil {
			if err := n.removeReplaced(ctx, r, *replaced, addr); err != nil {
				return err
			}
		}
		if placeholder != nil {
			if err := r.RemoveServer(placeholder.ID, 0, memberChangeTimeout).Error(); err != nil {
				return fmt.Errorf("replacing %s: %w", placeholder.ID, err)
			}
		}
		if err := r.AddNonvoter(id, addr, 0, memberChangeTimeout).Error(); err != nil {
			return fmt.Errorf("adding %s: %w", id, err)
		}
		n.log.Info("added a learner", "member", id, "address", addr)
		return nil
	})
	if err != nil {
		return nil, err // the function may still be running
	}
	return added, nil
}

// handleRemoveMember removes a member. If the leader removes itself, it steps down after a majority
// of the other nodes has stored the change, and they elect a new leader. It does not transfer its
// leadership first, because the removal could still fail, and a node may not be able to lead again
// after a transfer (hashicorp/raft#696).
func (n *Node) handleRemoveMember(ctx context.Context, req memberRequest) (any, error) {
	return nil, n.changeMembers(ctx, func(r *raft.Raft) error {
		members := n.memberList()
		i := slices.IndexFunc(members, func(m raft.Server) bool { return peer.NodeName(m.ID) == req.ID })
		if i < 0 {
			return admin.MembershipErrorf(http.StatusNotFound, "the cluster has no member %.64q", req.ID)
		}
		if err := n.checkRemoval(members[i], req.Force); err != nil {
			return err
		}
		if err := r.RemoveServer(members[i].ID, 0, memberChangeTimeout).Error(); err != nil {
			return fmt.Errorf("removing %s: %w", req.ID, err)
		}
		n.log.Info("removed a member", "member", members[i].ID, "force", req.Force)
		return nil
	})
}

// checkRemoval refuses a removal after which the cluster could not write. Because the remaining
// voters decide about the removal, it could not be committed either. It also refuses to hide a
// member that reports lost keys.
func (n *Node) checkRemoval(m raft.Server, force bool) error {
	if m.Suffrage != raft.Voter {
		return nil
	}
	name := peer.NodeName(m.ID)
	remaining := n.voterCount() - 1
	if remaining == 0 {
		return admin.MembershipErrorf(http.StatusConflict, "node %s is the last voter and cannot be removed", name)
	}
	isUndecided := n.incident.Load().IsUndecided()
	if force && !isUndecided {
		return nil
	}
	if !force && n.losses.of(m.ID) != nil {
		return refuseHiding(name)
	}
	ctx, cancel := context.WithTimeout(n.ctx, responseTimeout)
	defer cancel()
	others := n.otherVoters()
	replies := n.callAll(ctx, others, pathState, nil)
	first, _ := n.dir.Logs().FirstIndex() // It cannot fail.
	var available []string
	if m.ID != n.serverID {
		available = append(available, n.cfg.NodeID)
	}
	for range others {
		var state memberState
		switch r := <-replies; {
		case r.err != nil || json.Unmarshal(r.body, &state) != nil:
		case !force && state.Reports(admin.FindingLostEntries) && r.from.ID == m.ID:
			return refuseHiding(name)
		case isUndecided && state.AppliedIndex < first: // It needs a snapshot and gets none, so it cannot commit the removal.
		case !state.Reports(admin.FindingLostEntries) && r.from.ID != m.ID:
			available = append(available, peer.NodeName(r.from.ID))
		}
	}
	need := remaining/2 + 1
	if len(available) < need && isUndecided {
		return admin.MembershipErrorf(http.StatusConflict, "the tables differ, so first remove the nodes that are down or cannot catch up")
	}
	if len(available) < need {
		slices.Sort(available)
		return admin.MembershipErrorf(http.StatusConflict, "without %s, %d of the %d remaining voters must be available, "+
			"but only these respond: %s. Start another one or add a node first, or repeat the call with force",
			name, need, remaining, strings.Join(available, ", "))
	}
	return nil
}

const (
	promoteInterval = time.Second
	maxLearnerLag   = 1000 // entries
)

// promoteLearners turns learners into voters after they have caught up.
func (n *Node) promoteLearners(ctx context.Context) {
	every(ctx, promoteInterval, func() {
		for _, m := range n.memberList() {
			if !isCatchingUp(m) || !n.hasCaughtUp(ctx, m) {
				continue
			}
			err := n.changeMembers(ctx, func(r *raft.Raft) error {
				if !slices.Contains(n.memberList(), m) { // it was removed or replaced
					return nil
				}
				if err := r.AddVoter(m.ID, m.Address, 0, memberChangeTimeout).Error(); err != nil {
					return err
				}
				n.log.Info("a learner has become a voter", "member", m.ID)
				return nil
			})
			if err != nil && ctx.Err() == nil {
				n.log.Warn("making a learner a voter", "member", m.ID, "error", err)
			}
		}
	})
}

// isCatchingUp reports whether a member is a learner whose node has joined (see peer.NodeName).
func isCatchingUp(m raft.Server) bool {
	return m.Suffrage != raft.Voter && peer.NodeName(m.ID) != string(m.ID)
}

func (n *Node) hasCaughtUp(ctx context.Context, m raft.Server) bool {
	applied := n.applier.index.load() // before the call, during which a busy leader applies many entries
	s, err := n.stateOf(ctx, m)
	return err == nil && !s.CatchingUp && s.AppliedIndex+maxLearnerLag >= applied
}

// Membership returns this node's name, the ID of its cluster, and the number of members. The ID is "" and the number
// is 0 until the node knows them. It does not call other nodes.
func (n *Node) Membership() (node, clusterID string, members int) {
	return n.cfg.NodeID, n.ClusterID(), len(n.memberList())
}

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

const removalInterval = time.Second

// watchRemoval stops this node after it was removed from the cluster.
//
// The log may never tell the node, because the leader stops sending entries to it. Therefore, a
// node asks whether it is still a member if the membership does not include it or if it knows no
// leader. Only the leader's answer counts.
func (n *Node) watchRemoval() {
	every(n.ctx, removalInterval, func() {
		leader, _ := n.leader.Get()
		isMember := slices.ContainsFunc(n.memberList(), func(m raft.Server) bool { return m.ID == n.serverID })
		if !leader.Self && (leader.Name == "" || !isMember) && !n.hasLeftRaft() && n.wasRemoved() && !n.staysAfterRemoval() {
			n.fail(n.bootstrapper.Removed())
		}
	})
}

// wasRemoved asks every node that this one knows whether it is still a member.
func (n *Node) wasRemoved() bool {
	request, err := json.Marshal(memberRequest{ID: string(n.serverID)})
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(n.ctx, responseTimeout)
	defer cancel()
	nodes := n.knownNodes()
	replies := n.callAll(ctx, nodes, pathIsMember, request)
	for range nodes {
		var isMember bool
		if r := <-replies; r.err == nil && json.Unmarshal(r.body, &isMember) == nil {
			return !isMember
		}
	}
	return false
}

// knownNodes returns the addresses of all nodes that this one has heard of.
func (n *Node) knownNodes() []raft.Server {
	var nodes []raft.Server
	add := func(addr string) {
		server := raft.Server{Address: raft.ServerAddress(addr)}
		if addr != "" && addr != n.link.Addr() && !slices.Contains(nodes, server) {
			nodes = append(nodes, server)
		}
	}
	for _, m := range n.memberList() {
		add(string(m.Address))
	}
	for _, p := range n.cfg.Peers {
		add(p.Address)
	}
	add(n.cfg.Join)
	leader, _ := n.leader.Get()
	add(leader.Addr)
	return nodes
}

// handleIsMember reports whether a server ID belongs to a member. Other nodes forward the call to
// the leader.
func (n *Node) handleIsMember(ctx context.Context, req memberRequest) (any, error) {
	leader, _ := n.leader.Get()
	switch {
	case leader.Self:
		isMember := false
		err := n.changeMembers(ctx, func(r *raft.Raft) error { // not during a change, which may still fail
			isMember = slices.ContainsFunc(n.memberList(), func(m raft.Server) bool { return string(m.ID) == req.ID })
			return r.VerifyLeader().Error()
		})
		if err != nil {
			return nil, err // the function may still be running
		}
		return isMember, nil
	case leader.Name != "" && !req.Forwarded:
		req.Forwarded = true
		request, err := json.Marshal(req)
		if err != nil {
			return nil, err
		}
		response, err := n.link.Call(ctx, leader.Addr, pathIsMember, request)
		return json.RawMessage(response), err
	}
	return nil, propose.ErrNoLeader
}

// Move allows a stopped node to start at the address that cfg advertises, with its data and in the same cluster. It returns
// the addresses that the node leaves, or none if it is there already. See package seat.
func Move(ctx context.Context, cfg Config) (from []string, err error) {
	cfg = cfg.withDefaults()
	if err := peer.CheckAddr(cfg.ClusterAdvertise); err != nil {
		return nil, bootstrap.Refusef("the new address: %w", err)
	}
	if err := checkDataDir(cfg.DataDir); err != nil {
		return nil, err
	}
	dir, err := store.Open(cfg.DataDir, store.Options{
		Fatal:      func(error) {}, // each write also returns its error
		StallLimit: time.Minute, Logger: cfg.Logger, FS: cfg.FS, Keys: cfg.EncryptionKeys,
	})
	if err != nil {
		return nil, bootstrap.Refusef("%w", err)
	}
	defer func() { err = errors.Join(err, dir.Close()) }()
	id, _ := dir.Identity()
	if err := cfg.checkOwner(id); err != nil {
		return nil, err
	}
	port, err := cfg.openPort(id.ServerID, "127.0.0.1:0", "") // only for calls to the old address
	if err != nil {
		return nil, err
	}
	defer port.Close()
	if from, err = seat.Move(ctx, dir, port, cfg.ClusterAdvertise); errors.Is(err, seat.ErrRefused) {
		return nil, bootstrap.Refusef("%w", err)
	}
	return from, err
}

// newGuard returns the guard of this node's seat.
func (n *Node) newGuard() (*seat.Guard, error) {
	peers := make(map[string]string)
	for _, p := range n.cfg.Peers {
		peers[p.ID] = p.Address
	}
	link, _ := n.link.(seat.Link)
	guard, err := seat.New(seat.Config{
		ServerID: n.serverID, Addr: n.link.Addr(), Peers: peers, Join: n.cfg.Join, Dir: n.dir, Link: link,
		View: n.seatView, Report: n.findings.Set,
	})
	if err != nil {
		return nil, bootstrap.Refusef("%w", err)
	}
	return guard, nil
}

func (n *Node) seatView() seat.View {
	r := n.raft.Load()
	if r == nil {
		return seat.View{}
	}
	applied := n.applier.index.load()
	members := r.GetConfiguration().Configuration().Servers // The list of the node can be older than applied.
	leader, _ := n.leader.Get()
	return seat.View{Members: members, Applied: applied, Last: r.LastIndex(), Current: n.caughtUp.Load() && leader.Name != ""}
}

const addressInterval = 250 * time.Millisecond

// updateAddress stores the addresses of members that have moved. The leader's own also differs if a restore or a recovery
// has created its data directory.
func (n *Node) updateAddress(ctx context.Context) {
	guard := n.bootstrapper.Seat()
	for ctx.Err() == nil {
		if _, ok := guard.NextChange(n.memberList()); !ok {
			sleep(ctx, addressInterval)
			continue
		}
		err := n.changeMembers(ctx, func(r *raft.Raft) error {
			m, ok := guard.NextChange(n.memberList())
			if !ok {
				return nil
			}
			// For a member, this changes only the address. A voter remains one.
			if err := r.AddNonvoter(m.ID, m.Address, 0, memberChangeTimeout).Error(); err != nil {
				return err
			}
			n.log.Info("updated the address of a member", "member", m.ID, "address", m.Address)
			return nil
		})
		if err != nil && ctx.Err() == nil {
			n.log.Warn("updating the address of a member", "error", err)
			sleep(ctx, promoteInterval)
		}
	}
}

// claimMemory is longer than the pause between two attempts of another cluster to reach its member.
const claimMemory = 15 * time.Second

// watchClaims reports that this node is a cluster of its own at the name and address of another cluster's member. That is a
// member that was rebuilt without its peers.
func (n *Node) watchClaims() {
	port, ok := n.link.(*peer.Port)
	if !ok || n.cfg.ClusterID != "" {
		return
	}
	every(n.ctx, time.Second, func() {
		text := ""
		if claim := port.LastClaim(); time.Since(claim.At) < claimMemory && len(n.memberList()) == 1 {
			text = fmt.Sprintf("%[1]s is the only member of cluster %[2]s, but cluster %[3]s has a member %[1]s at its address, so retries "+
				"that reach this node can run again. If it was rebuilt, stop it, move its data directory aside and keep it, and start it "+
				"with peers and --replace %[1]s. If the other cluster is an old one, stop its nodes", n.cfg.NodeID, n.ClusterID(), claim.ClusterID)
		}
		n.findings.Set(admin.FindingStrayNode, text)
	})
}
