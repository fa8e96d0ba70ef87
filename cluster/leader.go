package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/onced/onced/cluster/internal/clock"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm/command"
)

// receiveElections receives Raft's leadership notifications. It does nothing else, because Raft's
// main loop waits for it.
func (n *Node) receiveElections(elected <-chan bool) {
	for {
		select {
		case e := <-elected:
			n.elected.Set(e)
		case <-n.raftStopped:
			return
		}
	}
}

// runTerms calls lead for each term in which Raft has elected this node.
func (n *Node) runTerms(r *raft.Raft) {
	for n.ctx.Err() == nil {
		elected, changed := n.elected.Get()
		n.updateLeader(r)
		if !elected {
			select {
			case <-changed:
			case <-n.ctx.Done():
			}
			continue
		}
		ctx, cancel := context.WithCancel(n.ctx)
		go func() {
			defer cancel()
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}()
		n.lead(ctx, r)
		<-ctx.Done()
	}
}

// lead makes this node the leader for one term. It returns when ctx ends.
func (n *Node) lead(ctx context.Context, r *raft.Raft) {
	term := r.CurrentTerm()
	defer n.clock.Resign(term)
	n.agreedLevel.Store(0) // Members may have been downgraded since an earlier term.
	for {
		err := n.becomeLeader(ctx, r, term)
		if err == nil {
			break
		}
		if ctx.Err() == nil {
			n.log.Warn("becoming the leader", "term", term, "error", err)
		}
		if !sleep(ctx, leaderRetryPause) {
			return
		}
	}
	n.servingTerm.Store(term)
	n.updateLeader(r)
	now, _ := n.clock.Now()
	n.log.Info("leading", "term", term, "cluster_time", time.UnixMilli(now).UTC())
	ctx, supersede := context.WithCancel(ctx)
	defer supersede()
	var tasks sync.WaitGroup
	tasks.Go(func() {
		n.awaitLaterLeader(ctx, term)
		supersede()
	})
	for _, task := range []func(context.Context){
		n.removeExpired, n.checksums.compare, n.promoteLearners, n.updateAddress,
		n.raiseLevel, n.limitMemory, n.upkeep.agreeOnKey, n.openGapsForLosses,
	} {
		tasks.Go(func() { task(ctx) })
	}
	tasks.Go(func() { n.checkClock(ctx, term) })
	tasks.Wait()
	n.servingTerm.Store(0)
	n.updateLeader(r)
	n.log.Info("no longer leading", "term", term)
}

// awaitLaterLeader returns when ctx ends, or when a leader of a later term is known. If the disk is slow, that is before
// Raft reports the end of the term.
func (n *Node) awaitLaterLeader(ctx context.Context, term uint64) {
	for ctx.Err() == nil {
		leader, changed := n.leader.Get()
		if leader.Term > term {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

const leaderRetryPause = 50 * time.Millisecond

// becomeLeader prepares this node for serving in the term. It applies all entries from earlier
// terms, starts the clock, and writes the first entry of a new cluster.
func (n *Node) becomeLeader(ctx context.Context, r *raft.Raft, term uint64) error {
	answers := make(chan []clock.Answer, 1)
	go func() { answers <- n.readClocks(ctx) }()
	if err := n.waitFuture(r.Barrier(0)); err != nil {
		return fmt.Errorf("applying the entries from earlier terms: %w", err)
	}
	clocks := <-answers
	if ctx.Err() != nil || r.CurrentTerm() != term {
		return propose.ErrNoLeader
	}
	if _, running := n.clock.Now(); !running { // an earlier attempt may have started it
		meta := n.table.Meta()
		table := clock.Table{Clock: meta.Clock, Lag: meta.Lag, Term: n.table.AppliedTerm()}
		if err := n.clock.Lead(term, table, clocks, n.voterCount()); err != nil {
			return fmt.Errorf("starting the clock: %w", err)
		}
	}
	if n.table.Meta().ClusterID == "" {
		if err := n.initCluster(ctx, r); err != nil {
			return fmt.Errorf("writing the cluster's first entry: %w", err)
		}
	}
	return nil
}

// initCluster writes the cluster's ID and its first feature level, before any other command.
func (n *Node) initCluster(ctx context.Context, r *raft.Raft) error {
	n.updateMembers(r)
	level := n.commonLevel(ctx)
	now, _ := n.clock.Now()
	init := &command.InitCluster{ClusterId: n.ClusterID()}
	entry, err := proto.Marshal(&command.Entry{
		Version: level, StampMs: now, LagMs: n.clock.Lag(),
		Commands: []*command.Command{{Kind: &command.Command_InitCluster{InitCluster: init}}},
	})
	if err != nil {
		return err
	}
	return n.waitFuture(r.Apply(entry, enqueueTimeout))
}

// isServing reports whether this node serves as the leader in the current term.
func (n *Node) isServing(r *raft.Raft) bool {
	term := n.servingTerm.Load()
	return term != 0 && term == r.CurrentTerm()
}

// leaderInterval is the interval at which the leader is updated without a notification. Raft
// returns the leader and the term separately, so a wrong combination must not stay.
const leaderInterval = 100 * time.Millisecond

// trackLeader updates the leader and the members, and records which members do not respond.
func (n *Node) trackLeader(r *raft.Raft) {
	observations := make(chan raft.Observation, 16)
	observer := raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	})
	silent := map[raft.ServerID]bool{}
	r.RegisterObserver(observer)
	defer r.DeregisterObserver(observer)
	ticker := time.NewTicker(leaderInterval)
	defer ticker.Stop()
	for {
		n.updateLeader(r)
		n.updateMembers(r)
		select {
		case o := <-observations:
			n.silences.observe(o.Data)
			n.recordContact(o.Data, silent)
		case <-ticker.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// updateLeader tells the proposer who the leader is. This node counts as the leader only while it
// is serving.
func (n *Node) updateLeader(r *raft.Raft) {
	n.leaderUpdate.Lock()
	defer n.leaderUpdate.Unlock()
	addr, id := r.LeaderWithID()
	l := propose.Leader{Name: peer.NodeName(id), Addr: string(addr), Term: r.CurrentTerm(), Self: id == n.serverID}
	switch newer, ok := n.disk.newerLeader(r); {
	case n.hasLeftRaft():
		l = propose.Leader{Elsewhere: true}
	case ok:
		l, n.led = newer, time.Time{}
	case l.Self:
		n.led = time.Now()
		if n.servingTerm.Load() != l.Term {
			l = propose.Leader{}
		}
	case id != "":
		n.led = time.Time{}
	default:
		// After a transfer, this node soon learns about the new leader. Otherwise, it has not heard
		// from the others for so long that they have held an election.
		l = propose.Leader{Elsewhere: !n.led.IsZero() && time.Since(n.led) > n.cfg.ElectionTimeout/2}
	}
	if l.Name == "" {
		n.leaderless.CompareAndSwap(nil, new(time.Now()))
	} else {
		n.leaderless.Store(nil)
	}
	n.leader.Set(l)
	n.recordElection(l)
}
