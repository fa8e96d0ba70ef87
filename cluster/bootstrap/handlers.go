package bootstrap

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// handler adapts a function with a decoded request.
func handler[Request any](f func(context.Context, Request) ([]byte, error)) peer.Handler {
	return func(ctx context.Context, body []byte) ([]byte, error) {
		var r Request
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, &peer.StatusError{Code: http.StatusBadRequest, Text: "decoding the request: " + err.Error()}
		}
		return f(ctx, r)
	}
}

// conflict returns an error that tells the caller not to repeat the request.
func conflict(format string, args ...any) error {
	return &peer.StatusError{Code: http.StatusConflict, Text: fmt.Sprintf(format, args...)}
}

// handleHello returns this node's description. The first Hello of a peer ends a pause, because the
// peer has just started.
func (b *Bootstrapper) handleHello(_ context.Context, h Hello) ([]byte, error) {
	if slices.ContainsFunc(b.otherPeers(), func(p Peer) bool { return p.ID == h.NodeID }) {
		b.mu.Lock()
		started := b.seenHellos[h.NodeID].ServerID != h.ServerID
		b.seenHellos[h.NodeID] = h
		b.mu.Unlock()
		if started {
			b.endPause()
		}
	}
	return json.Marshal(b.hello())
}

// endPause ends the current pause or the next one.
func (b *Bootstrapper) endPause() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// handleInvite stores the ID of the new cluster before it accepts the invitation.
func (b *Bootstrapper) handleInvite(_ context.Context, inv invitation) ([]byte, error) {
	id, known := b.cfg.Storage.Identity()
	if !known {
		if reason := b.declineReason(inv); reason != "" {
			return nil, conflict("%s", reason)
		}
		var err error
		if id, _, err = b.setIdentity(inv.ClusterID, store.PhaseInvited); err != nil {
			return nil, err
		}
		b.endPause()
	}
	if id.ClusterID != inv.ClusterID || id.ServerID != inv.To {
		return nil, conflict("this node is %s of cluster %s", id.ServerID, id.ClusterID)
	}
	return nil, nil
}

// declineReason returns why a node with a new data directory declines an invitation, or "" if it
// accepts.
func (b *Bootstrapper) declineReason(inv invitation) string {
	switch {
	case inv.To != b.cfg.ServerID:
		return fmt.Sprintf("this node is %s, not %s", b.cfg.ServerID, inv.To)
	case inv.ClusterID == "":
		return "the invitation has no cluster ID"
	case b.isOtherCluster(inv.ClusterID):
		return fmt.Sprintf("--cluster-id of node %s is %s", b.nodeID, b.cfg.ClusterID)
	case !samePeers(inv.Peers, b.cfg.Peers):
		return fmt.Sprintf("--peers of node %s is %s", b.nodeID, formatPeers(b.cfg.Peers))
	case inv.From == b.nodeID || inv.From != creatorOf(b.cfg.Peers):
		return fmt.Sprintf("the cluster of %s is created by %s", formatPeers(b.cfg.Peers), creatorOf(b.cfg.Peers))
	case b.cfg.HasState():
		return fmt.Sprintf("node %s has a Raft log but no identity", b.nodeID)
	}
	return ""
}

// handleJoin has the leader add a node, after this node has reached it at the address that it
// advertises.
func (b *Bootstrapper) handleJoin(ctx context.Context, r JoinRequest) ([]byte, error) {
	if own := b.hello().ClusterID; r.ClusterID != own {
		return nil, conflict("node %s belongs to cluster %q, not to %s", b.nodeID, own, r.ClusterID)
	}
	h, err := b.sendHello(ctx, r.Address)
	if err != nil {
		return nil, fmt.Errorf("calling node %s at %s: %w", r.ServerID, r.Address, err)
	}
	if h.ServerID != r.ServerID || h.ClusterID != r.ClusterID || h.Phase != store.PhaseJoining || h.HasState {
		return nil, conflict("the node at %s is %s of cluster %q, in phase %q", r.Address, h.ServerID, h.ClusterID, h.Phase)
	}
	if b.isTooOld(ctx, r.Address) {
		return nil, conflict("node %s runs a release before %s: install the release that the members run", h.NodeID, admin.OldestRelease)
	}
	err = b.cfg.Admit(ctx, r)
	var refused *admin.MembershipError
	if errors.As(err, &refused) && refused.Status != http.StatusTooEarly {
		return nil, conflict("%s", refused.Detail)
	}
	return nil, err
}
