package bootstrap

import (
	"context"
	"maps"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/store"
)

// waitForPeers contacts the peers until this node creates the cluster, is invited to it, replaces
// one of its members, or is refused.
func (b *Bootstrapper) waitForPeers(ctx context.Context) (Decision, error) {
	pause := b.newPause("waiting for the peers to create a cluster")
	if b.cfg.ClusterID != "" {
		pause.step = "the data directory is empty; looking for cluster " + b.cfg.ClusterID +
			"; if the data of all nodes is lost, restore a backup"
	}
	var warn sync.Once
	for {
		replies := b.sendHellos(ctx, b.otherPeers())
		// Look at the identity after the replies have arrived. If this node was invited in the
		// meantime, the peers may already have bootstrapped the cluster with it.
		if id, ok := b.cfg.Storage.Identity(); ok {
			return b.resume(ctx, id)
		}
		b.mu.Lock()
		seen := maps.Clone(b.seenHellos)
		b.mu.Unlock()
		member, missing, refused := findCluster(b.cfg.ClusterID, b.otherPeers(), replies)
		create := false
		isAllLost := b.cfg.ClusterID != "" && !namesCluster(replies)
		switch {
		case refused != nil && isAllLost && b.cfg.Replace != "":
			// Such a node expects to start empty. While it waits, onced status can tell the operator what has happened.
			warn.Do(func() { b.cfg.Logger.Warn(refused.Error()) })
			missing, refused = []string{"a node that has the cluster's data"}, nil
		case refused != nil:
		case member != nil && b.cfg.Replace != "":
			if len(member.Members) > 0 {
				return b.joinCluster(ctx, *member)
			}
		case member != nil || b.cfg.ClusterID == "":
			create, missing, refused = decideNew(b.hello(), replies, seen)
		}
		switch {
		case refused != nil:
			return Decision{}, refused
		case create:
			return b.create(ctx)
		case len(missing) == 0:
			missing = []string{"the invitation from " + creatorOf(b.cfg.Peers)}
		}
		if err := pause.wait(ctx, missing...); err != nil {
			return Decision{}, err
		}
	}
}

// namesCluster reports whether a peer belongs to any cluster.
func namesCluster(replies map[string]reply) bool {
	for _, r := range replies {
		if r.hello.ClusterID != "" {
			return true
		}
	}
	return false
}

// create stores the ID of a new cluster and invites the peers to it.
func (b *Bootstrapper) create(ctx context.Context) (Decision, error) {
	id, created, err := b.setIdentity(NewClusterID(), store.PhaseCreating)
	switch {
	case err != nil:
		return Decision{}, err
	case !created:
		return b.resume(ctx, id)
	}
	return b.inviteAll(ctx, id.ClusterID)
}

// inviteAll invites the peers until all of them have stored the cluster's ID. The cluster must not
// be bootstrapped before that, because each member may vote from then on.
func (b *Bootstrapper) inviteAll(ctx context.Context, clusterID string) (Decision, error) {
	members := map[string]raft.Server{b.nodeID: {ID: raft.ServerID(b.cfg.ServerID), Address: raft.ServerAddress(b.cfg.Addr)}}
	pause := b.newPause("inviting the peers to cluster " + clusterID)
	for {
		var calls sync.WaitGroup
		var mu sync.Mutex // guards members, missing, and refused
		var missing []string
		var refused *RefusedError
		for _, p := range b.otherPeers() {
			mu.Lock()
			_, accepted := members[p.ID]
			mu.Unlock()
			if accepted {
				continue
			}
			calls.Go(func() {
				serverID, no, err := b.invite(ctx, clusterID, p)
				mu.Lock()
				defer mu.Unlock()
				switch {
				case no != nil:
					refused = no
				case err != nil:
					missing = append(missing, describe(p, err))
				default:
					members[p.ID] = raft.Server{ID: raft.ServerID(serverID), Address: raft.ServerAddress(p.Address)}
				}
			})
		}
		calls.Wait()
		if refused != nil {
			return Decision{}, refused
		}
		if len(missing) == 0 {
			break
		}
		if err := pause.wait(ctx, missing...); err != nil {
			return Decision{}, err
		}
	}
	b.cfg.Logger.Info("all peers have joined the new cluster", "cluster_id", clusterID, "peers", len(members))
	d := Decision{ClusterID: clusterID, Bootstrap: []raft.Server{members[b.nodeID]}}
	for _, p := range b.otherPeers() {
		d.Bootstrap = append(d.Bootstrap, members[p.ID])
	}
	return d, nil
}

// invite invites one peer to the cluster and returns its server ID. An invitation names the server
// ID that the peer has just reported, so that it has no effect after the peer has lost its data
// directory.
func (b *Bootstrapper) invite(ctx context.Context, clusterID string, p Peer) (serverID string, refused *RefusedError, err error) {
	h, err := b.sendHello(ctx, p.Address)
	if err != nil {
		return "", nil, err
	}
	accepted, refused := decideInvitee(b.hello(), clusterID, p, h)
	if accepted || refused != nil {
		return h.ServerID, refused, nil
	}
	ctx, cancel := context.WithTimeout(ctx, inviteTimeout)
	defer cancel()
	call := invitation{ClusterID: clusterID, From: b.nodeID, To: h.ServerID, Peers: b.cfg.Peers}
	return h.ServerID, nil, b.call(ctx, p.Address, pathInvite, call, nil)
}

// otherPeers returns the peers without this node.
func (b *Bootstrapper) otherPeers() []Peer {
	var others []Peer
	for _, p := range b.cfg.Peers {
		if p.ID != b.nodeID {
			others = append(others, p)
		}
	}
	return others
}
