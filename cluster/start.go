package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/bootstrap"
	"github.com/onced/onced/cluster/internal/clock"
	"github.com/onced/onced/cluster/internal/keys"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/cluster/watch"
	"github.com/onced/onced/internal/logs"
	"github.com/onced/onced/store"
)

const (
	// An entry is at most 256 KiB, unless a single command is larger. With 8 entries per message,
	// heartbeats do not wait long.
	maxEntryBytes    = 256 << 10
	maxAppendEntries = 8

	raftMessageTimeout = 2 * time.Second
	maxWatchers        = 100_000
)

// Open opens the data directory and the cluster port. It returns immediately, and the node finds
// its cluster in the background. See Ready, Done, and Err.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	cfg = cfg.withDefaults()
	n := &Node{
		cfg: cfg, log: cfg.Logger, handlers: make(map[string]peer.Handler), clock: clock.New(clock.Config{Wall: cfg.Wall}),
		watchers: watch.New(maxWatchers), counters: &propose.Counters{}, memberChange: make(chan struct{}, 1),
		raftStopped: make(chan struct{}), done: make(chan struct{}), startedAt: onced.InstantOf(time.Now()),
	}
	n.replays = keys.NewReplayCounter(onced.Instant(n.clock.Wall()))
	n.findings = logs.NewFindings(n.log)
	n.readIndex.run, n.verifiedIndex.run = n.callReadIndex, n.verifyLeadership
	n.diskSpeed.run = n.measureDisk
	n.ctx, n.cancel = context.WithCancel(context.WithoutCancel(ctx))
	if err := n.open(); err != nil {
		n.cancel()
		return nil, err
	}
	n.tasks.Go(func() {
		if err := n.run(); err != nil && n.ctx.Err() == nil {
			n.fail(err)
		}
	})
	return n, nil
}

func (n *Node) open() error {
	if err := peer.CheckNodeID(n.cfg.NodeID); err != nil {
		return bootstrap.Refusef("%w", err)
	}
	dir, err := store.Open(n.cfg.DataDir, store.Options{
		Fatal: n.fail, StallLimit: n.cfg.StallLimit, CacheBytes: n.cfg.CacheBytes, Logger: n.log, FS: n.cfg.FS,
		Keys: n.cfg.EncryptionKeys,
	})
	if err != nil {
		return bootstrap.Refusef("%w", err)
	}
	n.dir, n.table = dir, dir.Table()
	n.upkeep = newUpkeep(n)
	if err := cmp.Or(n.upkeep.refusePlainNode(), n.refuseOpenNode()); err != nil {
		return errors.Join(err, dir.Close())
	}
	n.checkDiskSpace()
	n.fitLogToDisk()
	if err := n.listen(); err != nil {
		return errors.Join(err, dir.Close())
	}
	if err := n.assemble(); err != nil {
		return errors.Join(err, n.link.Close(), dir.Close())
	}
	return nil
}

// listen opens the cluster port under the server ID of the data directory. A new directory gets a
// new ID, which becomes durable before other nodes rely on it (see package bootstrap).
func (n *Node) listen() error {
	serverID := peer.NewServerID(n.cfg.NodeID)
	if id, ok := n.dir.Identity(); ok {
		if err := n.cfg.checkOwner(id); err != nil {
			return err
		}
		serverID = id.ServerID
	}
	n.serverID = raft.ServerID(serverID)
	if n.cfg.Listen != nil {
		var err error
		n.link, err = n.cfg.Listen(serverID)
		return err
	}
	port, err := n.cfg.openPort(serverID, n.cfg.ClusterAddr, n.cfg.ClusterAdvertise)
	if err != nil {
		return err
	}
	n.link = port
	return nil
}

// checkOwner refuses the data directory of another node.
func (c Config) checkOwner(id store.Identity) error {
	if id.NodeID != c.NodeID {
		return bootstrap.Refusef("the data directory %s belongs to node %s of cluster %s, but --node-id is %s",
			c.DataDir, id.NodeID, id.ClusterID, c.NodeID)
	}
	return nil
}

// openPort opens a cluster port with the node's secret or certificates.
func (c Config) openPort(serverID, addr, advertise string) (*peer.Port, error) {
	tls := c.TLS
	if tls == nil && c.Secret != nil {
		var err error
		if tls, err = peer.SecretTLS(c.Secret, c.NodeID); err != nil {
			return nil, bootstrap.Refusef("%w", err)
		}
	}
	port, err := peer.Listen(peer.Config{ServerID: serverID, Addr: addr, Advertise: advertise, TLS: tls, Logger: c.Logger})
	if err != nil {
		return nil, bootstrap.Refusef("%w", err)
	}
	return port, nil
}

// assemble creates the node's components.
func (n *Node) assemble() error {
	n.applier = newApplier(n.dir, n.clock, n.watchers, n.log, n.fail, n.caughtUp.Load)
	n.applier.loadIncident = n.loadIncident
	n.loadIncident()
	n.checksums.node = n
	n.prepareCatchUp()
	guard, err := n.newGuard()
	if err != nil {
		return err
	}
	n.bootstrapper, err = bootstrap.New(bootstrap.Config{
		ServerID: string(n.serverID), Addr: n.link.Addr(), Peers: n.cfg.Peers, Join: n.cfg.Join, Link: n.link, Storage: n.dir,
		Replace: n.cfg.Replace, ClusterID: n.cfg.ClusterID, MaxLevel: n.cfg.maxLevel, Seat: guard,
		Logger: n.log, HasState: n.hasRaftState, Members: n.memberList, Admit: n.admit, Keys: n.upkeep.joinKeys,
		IsTooOld: n.isTooOld,
	})
	if err != nil {
		return err
	}
	if n.cfg.Registry != nil {
		if err := n.registerMetrics(n.cfg.Registry); err != nil {
			return err
		}
	}
	n.proposer = propose.New(propose.Config{
		Log: raftLog{n}, Forwarder: forwarder{n.link}, Clock: n.clock, Leader: &n.leader, Version: n.entryVersion,
		MaxBatchBytes: maxEntryBytes, RequestTimeout: n.cfg.RequestTimeout, Counters: n.counters, Logger: n.log,
	})
	context.AfterFunc(n.ctx, n.proposer.Close) // so that no call waits for a node that has failed
	n.retrier = propose.NewRetrier(propose.RetrierConfig{
		Doer: n.proposer, Leader: &n.leader, CancelTimeout: n.cfg.RequestTimeout, Counters: n.counters, Logger: n.log,
	})
	n.keyCalls = keys.New(n.ctx, keys.Config{
		Node: keysNode{n}, Table: n.table, Watchers: n.watchers, Replays: n.replays, Findings: n.findings, Log: n.log,
		Overloaded: &n.counters.RefusedReserves,
		Wall:       n.clock.Wall, LeaseTolerance: leaseTolerance, CheckResult: n.cfg.CheckResult,
	})
	n.tokenView = tokenView{
		ctx: n.ctx, node: keysNode{n}, table: n.table, findings: n.findings,
		hasCluster: func() bool { return n.raft.Load() != nil }, patience: max(minTokenPatience, 10*n.cfg.ElectionTimeout),
	}
	n.registerHandlers()
	return nil
}

// hasRaftState reports whether the data directory contains a Raft log entry or a snapshot.
func (n *Node) hasRaftState() bool {
	last, err := n.dir.Logs().LastIndex()
	return err != nil || last > 0 || n.dir.Snapshots().LastIndex() > 0
}

// catchUpOnce waits until this node has all of the leader's entries. From then on, a voter is ready.
func (n *Node) catchUpOnce() {
	for n.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(n.ctx, n.cfg.RequestTimeout)
		_, err := n.waitForLeaderIndex(ctx)
		cancel()
		if err != nil {
			sleep(n.ctx, callPause)
			continue
		}
		if err := n.bootstrapper.Settle(); err != nil {
			n.fail(err)
			return
		}
		n.updateMembers(n.raft.Load())
		n.caughtUp.Store(true)
		n.log.Info("ready", "index", n.applier.index.load())
		return
	}
}

// checkPeers watches for members that have moved or were copied. It stops the node if most members' addresses belong to
// another cluster.
func (n *Node) checkPeers() {
	guard := n.bootstrapper.Seat()
	n.tasks.Go(func() {
		if err := guard.Watch(n.ctx); err != nil && n.ctx.Err() == nil {
			n.fail(err)
		}
	})
	if !guard.InPlace() { // Another cluster may have the old addresses by now.
		return
	}
	if err := n.bootstrapper.CheckPeers(n.ctx); err != nil && n.ctx.Err() == nil {
		n.fail(err)
	}
}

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
