package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/propose"
)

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
