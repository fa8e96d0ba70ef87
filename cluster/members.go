package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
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
