package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/store"
)

// join waits until the node at --join belongs to a running cluster, and joins that cluster.
func (b *Bootstrapper) join(ctx context.Context) (Decision, error) {
	pause := b.newPause("joining a cluster")
	for {
		h, err := b.sendHello(ctx, b.cfg.Join)
		if err == nil && h.NodeID == b.nodeID {
			return Decision{}, Refusef("the node at %s (--join) has the same name as this node, %s: "+
				"give this node another --node-id", b.cfg.Join, h.NodeID)
		}
		if err == nil && len(h.Members) == 0 {
			err = fmt.Errorf("node %s does not run in a cluster yet", h.NodeID)
		}
		if err == nil {
			return b.joinCluster(ctx, h)
		}
		if err := pause.wait(ctx, b.cfg.Join+": "+err.Error()); err != nil {
			return Decision{}, err
		}
	}
}

// joinCluster stores the ID of the cluster that h belongs to and asks to be added.
func (b *Bootstrapper) joinCluster(ctx context.Context, h Hello) (Decision, error) {
	if b.isOtherCluster(h.ClusterID) {
		return Decision{}, Refusef("node %s at %s belongs to cluster %s, but --cluster-id is %s",
			h.NodeID, h.Address, h.ClusterID, b.cfg.ClusterID)
	}
	// The node's own name cannot be a typo. That member may have been removed already.
	if name := b.cfg.Replace; name != "" && name != b.nodeID && !hasMember(h.Members, name) {
		return Decision{}, Refusef("--replace: cluster %s has no member %s; onced members list shows their names", h.ClusterID, name)
	}
	for _, m := range h.Members {
		sameName, sameAddr := peer.NodeName(m.ID) == b.nodeID, string(m.Address) == b.cfg.Addr
		switch {
		case peer.NodeName(m.ID) == b.cfg.Replace: // The leader decides.
		case sameName && sameAddr && m.Suffrage == raft.Nonvoter:
			// An operator has added this node, or its directory was wiped before it could vote.
		case sameName:
			return Decision{}, refuseWiped(b.nodeID, h)
		case sameAddr:
			return Decision{}, Refusef("cluster %s has another member, %s, at the address of this node, %s: "+
				"remove that member first", h.ClusterID, peer.NodeName(m.ID), b.cfg.Addr)
		}
	}
	if err := b.checkReleases(ctx, h.ClusterID, h.Members); err != nil {
		return Decision{}, err
	}
	id, created, err := b.setIdentity(h.ClusterID, store.PhaseJoining)
	switch {
	case err != nil:
		return Decision{}, err
	case !created:
		return b.resume(ctx, id)
	}
	return b.requestAdmission(ctx, h.ClusterID)
}

// contacts returns the addresses of the nodes through which this node can join.
func (b *Bootstrapper) contacts() (addrs []string) {
	if b.cfg.Join != "" {
		return []string{b.cfg.Join}
	}
	if b.cfg.Replace != "" {
		for _, p := range b.otherPeers() {
			addrs = append(addrs, p.Address)
		}
	}
	return addrs
}

// requestAdmission asks the contacts in turn to add this node, until it is added or refused.
func (b *Bootstrapper) requestAdmission(ctx context.Context, clusterID string) (Decision, error) {
	pause := b.newPause("asking to be added to cluster " + clusterID)
	for i, contacts := 0, b.contacts(); ; i++ {
		err := b.sendJoin(ctx, contacts[i%len(contacts)], clusterID)
		var status *peer.StatusError
		switch {
		case err == nil:
			return Decision{ClusterID: clusterID}, nil
		case errors.As(err, &status) && status.Code == http.StatusConflict:
			return Decision{}, Refusef("the cluster does not accept this node: %s", status.Text)
		case status != nil:
			err = errors.New(status.Text)
		}
		if err := pause.wait(ctx, err.Error()); err != nil {
			return Decision{}, err
		}
	}
}

// sendJoin asks the node at addr to add this node to the cluster.
func (b *Bootstrapper) sendJoin(ctx context.Context, addr, clusterID string) error {
	if addr != b.cfg.Join { // A peer may have lost its data too, and its refusal must not stop this node.
		h, err := b.sendHello(ctx, addr)
		if err != nil {
			return err
		}
		if h.ClusterID != clusterID || len(h.Members) == 0 {
			return fmt.Errorf("node %s is not running in the cluster", h.NodeID)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	request := JoinRequest{
		ServerID: b.cfg.ServerID, Address: b.cfg.Addr, ClusterID: clusterID, Replace: b.cfg.Replace, MaxLevel: b.cfg.MaxLevel,
	}
	if b.cfg.Keys != nil {
		request.Keys = b.cfg.Keys()
	}
	return b.call(ctx, addr, pathJoin, request, nil)
}
