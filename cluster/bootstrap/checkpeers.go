package bootstrap

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
)

// CheckPeers compares the cluster IDs of the other members with that of this node, which is already
// running. It returns nil once a majority agrees, and a *RefusedError if so many members belong to
// another cluster that this one cannot have a majority. It only logs a single one.
func (b *Bootstrapper) CheckPeers(ctx context.Context) error {
	pause := b.newPause("comparing cluster IDs with the other members")
	pause.logged = time.Now() // it is normal to wait here
	var logged time.Time
	for {
		clusterID, members := b.hello().ClusterID, b.otherMembers()
		replies := b.sendHellos(ctx, members)
		var hellos []Hello
		for _, m := range members {
			if r := replies[m.ID]; r.err == nil {
				hellos = append(hellos, r.hello)
			}
		}
		settled, foreign, refused := decideReturning(clusterID, len(members), hellos)
		if refused != nil {
			return refused
		}
		if settled && len(foreign) == 0 {
			return nil
		}
		if len(foreign) > 0 && time.Since(logged) >= time.Minute {
			logged = time.Now()
			b.cfg.Logger.Error("a member's address belongs to another cluster", "reason", refuseCluster(clusterID, foreign[0]))
		}
		if err := pause.wait(ctx, "a majority of the members"); err != nil {
			return err
		}
	}
}

// otherMembers returns the other members of the cluster, or the other peers before Raft knows the
// members.
func (b *Bootstrapper) otherMembers() []Peer {
	members := b.cfg.Members()
	if len(members) == 0 {
		return b.otherPeers()
	}
	var others []Peer
	for _, m := range members {
		if string(m.ID) != b.cfg.ServerID {
			others = append(others, Peer{ID: peer.NodeName(m.ID), Address: string(m.Address)})
		}
	}
	return others
}

// checkReleases returns a *RefusedError if one of the members or peers runs a release that is too old. It skips those that do
// not respond, so that the nodes can start in any order after all have stopped.
func (b *Bootstrapper) checkReleases(ctx context.Context, clusterID string, members []raft.Server) error {
	addrs := map[string]bool{}
	for _, m := range members {
		addrs[string(m.Address)] = true
	}
	for _, p := range b.otherPeers() {
		addrs[p.Address] = true
	}
	delete(addrs, b.cfg.Addr)
	refusals := make(chan error, len(addrs))
	var calls sync.WaitGroup
	for addr := range addrs {
		calls.Go(func() {
			if !b.isTooOld(ctx, addr) {
				return
			}
			// Another cluster may have the address by now.
			if h, err := b.sendHello(ctx, addr); err == nil && h.ClusterID == clusterID {
				refusals <- refuseOldMember(h)
			}
		})
	}
	calls.Wait()
	close(refusals)
	return <-refusals
}

func (b *Bootstrapper) isTooOld(ctx context.Context, addr string) bool {
	return b.cfg.IsTooOld != nil && b.cfg.IsTooOld(ctx, addr)
}

// storedMembers returns the members in the data directory.
func (b *Bootstrapper) storedMembers() []raft.Server {
	if b.cfg.Seat == nil {
		return nil
	}
	return b.cfg.Seat.StoredMembers()
}
