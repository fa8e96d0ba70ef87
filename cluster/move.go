package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/seat"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/store"
)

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
