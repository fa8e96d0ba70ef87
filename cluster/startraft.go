package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/peer"
)

// run finds the cluster, starts Raft, and starts the background tasks.
func (n *Node) run() error {
	decision, err := n.findCluster()
	if err != nil {
		return err
	}
	if err := n.loadHistory(); err != nil {
		return err
	}
	r, elected, err := n.startRaft(decision)
	if err != nil {
		return err
	}
	go n.receiveElections(elected)
	n.raft.Store(r)
	n.updateMembers(r)
	n.tasks.Go(func() { n.keepLostEntries(r) })
	if n.hasLeftRaft() { // Raft was only needed to read the members.
		n.updateLeader(r)
		n.tasks.Go(func() { n.watchDiskSpace(r) })
		return nil
	}
	n.tasks.Go(n.syncCommitMark)
	for _, task := range []func(*raft.Raft){n.runTerms, n.trackLeader, n.watchHeartbeats, n.takeSnapshots, n.watchLaggards, n.watchDiskSpace, n.watchDiskSpeed} {
		n.tasks.Go(func() { task(r) })
	}
	for _, task := range []func(){n.catchUpOnce, n.checkPeers, n.watchRemoval, n.watchUnknown, n.watchUnconfirmed, n.watchClaims, n.tokenView.watchAPITokens, n.upkeep.keepFiles, n.reclaimSpace} {
		n.tasks.Go(task)
	}
	return nil
}

// findCluster returns how to start Raft. A node with lost entries starts even if the cluster has removed it.
func (n *Node) findCluster() (bootstrap.Decision, error) {
	lost, err := readLostNote(n.dir)
	if err != nil {
		return bootstrap.Decision{}, bootstrap.Refusef("%w", err)
	}
	if lost == nil {
		return n.bootstrapper.Run(n.ctx)
	}
	n.leaveRaft(*lost)
	return bootstrap.Decision{ClusterID: n.ClusterID()}, nil
}

// startRaft starts Raft, and bootstraps it first if the decision says so. The channel receives true
// when this node becomes the leader, and false when it no longer is.
func (n *Node) startRaft(d bootstrap.Decision) (*raft.Raft, <-chan bool, error) {
	n.link.SetClusterID(d.ClusterID)
	elected := make(chan bool, 16)
	conf := raft.DefaultConfig()
	conf.LocalID = n.serverID
	conf.HeartbeatTimeout = n.cfg.ElectionTimeout
	conf.ElectionTimeout = n.cfg.ElectionTimeout
	conf.LeaderLeaseTimeout = n.cfg.ElectionTimeout
	conf.CommitTimeout = n.cfg.CommitTimeout
	conf.MaxAppendEntries = maxAppendEntries
	conf.SnapshotInterval = 365 * 24 * time.Hour // takeSnapshots takes them
	conf.SnapshotThreshold = 1 << 62
	conf.TrailingLogs = minTrailingLogs
	conf.NoSnapshotRestoreOnStart = true // the table is on disk
	conf.ShutdownOnRemove = false
	conf.NotifyCh = elected
	conf.Logger = peer.RaftLogger("raft", n.log)
	inner, ok := n.raftTransport().(fullTransport)
	if !ok {
		return nil, nil, errors.New("starting Raft: its transport must support pre-votes and closing")
	}
	logs := n.raftLogs()
	transport := &historyGuard{
		fullTransport: n.laggards.Transport(logs.Transport(inner)), history: n.history, link: n.link, log: n.log,
		timeout: n.cfg.ElectionTimeout, leave: n.leaveRaft, passed: make(chan raft.RPC), receiver: n.receiver,
		nodeID: n.cfg.NodeID, incident: n.incident.Load,
	}
	transport.ctx, transport.cancel = context.WithCancel(context.WithoutCancel(n.ctx))
	if len(d.Bootstrap) > 0 {
		if err := n.bootstrapRaft(conf, transport, raft.Configuration{Servers: d.Bootstrap}); err != nil {
			return nil, nil, fmt.Errorf("bootstrapping Raft: %w", err)
		}
	}
	r, err := raft.NewRaft(conf, n.applier, n.laggards.Logs(logs), logs.Stable(n.dir.Stable()), n.dir.Snapshots(), transport)
	if err != nil {
		return nil, nil, fmt.Errorf("starting Raft: %w", err)
	}
	if !n.hasLeftRaft() {
		go transport.run(r)
	}
	return r, elected, nil
}

// bootstrapRaft stores the first members. If the node has crashed after a previous call, they may
// be stored already. If it has crashed during the call, the term is stored but the log is empty,
// and the library returns ErrCantBootstrap forever. Because Raft has never run on this node,
// bootstrapRaft can then append the missing entry.
func (n *Node) bootstrapRaft(conf *raft.Config, transport raft.Transport, members raft.Configuration) error {
	err := raft.BootstrapCluster(conf, n.dir.Logs(), n.dir.Stable(), n.dir.Snapshots(), transport, members)
	if errors.Is(err, raft.ErrCantBootstrap) {
		err = nil
		if !n.hasRaftState() {
			data := raft.EncodeConfiguration(members)
			err = n.dir.Logs().StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: data})
		}
	}
	if err != nil {
		return err
	}
	return n.bootstrapper.Settle()
}
