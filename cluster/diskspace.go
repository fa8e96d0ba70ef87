package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/store"
)

// A cluster is full if it cannot commit without a voter that is low on space. All nodes then refuse new keys. Only the leader
// can know this, because a follower may have lost a link that no commit needs. The leader surveys the members when a node
// that is low asks for it, and keeps telling them while the cluster is full. So a cluster with room sends no messages.

// pathLow asks the leader for a survey. It has no body.
const pathLow = "/cluster/low"

const (
	diskSpaceInterval = 100 * time.Millisecond
	handOverInterval  = 10 * time.Second // between two attempts to transfer leadership
	reclaimInterval   = 5 * time.Second
	fullLease         = 5 * time.Second // how long the cluster counts as full after the leader has last said so
	// stragglerGrace is how long a full cluster waits for its last node. Equal disks do not get their space back at the same
	// moment, and the rush of new keys would stop a node that is still low.
	stragglerGrace = 20 * time.Second

	fullDetail = "the cluster refuses new keys, because its disks are nearly full"
)

// watchDiskSpace regularly checks the free space of the disk. If it is too low, the node accepts no snapshots, and transfers
// leadership to a voter with enough space. It is not ready, unless the cluster is full. It stops only when a write fails.
func (n *Node) watchDiskSpace(r *raft.Raft) {
	var lastSurvey, lastTransfer, mostLowAt time.Time
	every(n.ctx, diskSpaceInterval, func() {
		n.checkDiskSpace()
		n.reportFull()
		low := n.lowSpace.Load() != nil
		// The followers of a full cluster survey too, so that the next leader continues the stragglerGrace.
		watching := low || n.fullAt.Load() != nil
		due := watching && time.Since(lastSurvey) >= time.Second
		if !n.surveyNow.Swap(false) && !due {
			return
		}
		lastSurvey = time.Now()
		full, successor := n.surveySpace(&mostLowAt)
		if !n.isServing(r) {
			n.askLeader(full)
			return
		}
		if full {
			n.announceFull()
		}
		if low && successor != nil && time.Since(lastTransfer) >= handOverInterval {
			lastTransfer = time.Now()
			n.tasks.Go(func() { n.transferForSpace(r, successor) }) // It can take longer than fullLease.
		}
	})
}

// askLeader asks the leader for a survey. full is the result of this node's own survey, which counts only if there is
// no leader.
func (n *Node) askLeader(full bool) {
	// Without a leader, a cluster that was full or that starts on full disks must not admit the keys that wait for the election.
	mayBeFull := n.fullAt.Load() != nil || !n.caughtUp.Load()
	if full && mayBeFull && n.leaderless.Load() != nil {
		n.fullAt.Store(new(time.Now()))
	}
	ctx, cancel := context.WithTimeout(n.ctx, time.Second)
	defer cancel()
	_, _, _ = n.callLeader(ctx, pathLow, nil, time.Second) // A node that stays low asks again.
}

// handleSpace takes a call with a body as the announcement of a full cluster, and any other as a reason for a survey.
func (n *Node) handleSpace(_ context.Context, body []byte) ([]byte, error) {
	if len(body) > 0 {
		n.fullAt.Store(new(time.Now()))
	} else {
		n.surveyNow.Store(true)
	}
	return nil, nil
}

// surveySpace reports whether the cluster is full, and returns a voter that is ready and has room, or nil.
// If no voter is low, the cluster is not full, and needs no successor.
// If no majority responds, the cluster lacks a leader, and remains as full as it was.
// It sets mostLowAt while a majority is low and keys are expiring.
func (n *Node) surveySpace(mostLowAt *time.Time) (full bool, successor *raft.Server) {
	states := n.memberStates(n.ctx)
	var running, withRoom int
	for _, m := range n.memberList() {
		s := states[peer.NodeName(m.ID)]
		if m.Suffrage != raft.Voter || s.down {
			continue
		}
		running++
		if s.LowSpace || s.DiskFreeBytes < s.DiskMinBytes {
			continue
		}
		withRoom++
		if s.NotReady == "" {
			successor = &m
		}
	}
	if withRoom == running {
		return false, nil
	}
	half := n.voterCount() / 2
	if running <= half {
		return n.fullAt.Load() != nil, nil
	}
	due, expires, _ := n.table.NextDue()
	if running-withRoom > half && expires && time.Until(time.UnixMilli(due)) < stragglerGrace {
		*mostLowAt = time.Now()
	}
	return withRoom <= half || time.Since(*mostLowAt) < stragglerGrace, successor
}

// announceFull makes all members refuse new keys for fullLease.
func (n *Node) announceFull() {
	n.fullAt.Store(new(time.Now()))
	n.reportFull()
	ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
	defer cancel()
	for range n.callOthers(ctx, pathFull, []byte{1}) { // A member that misses this call gets the next one.
	}
}

// reportFull shows operators that the cluster is full, and ends that state after fullLease.
func (n *Node) reportFull() {
	at := n.fullAt.Load()
	if at != nil && time.Since(*at) < fullLease {
		n.findings.Set(admin.FindingDisksFull, fullDetail+": add space, or wait until keys expire")
	} else if n.fullAt.CompareAndSwap(at, nil) {
		n.findings.Set(admin.FindingDisksFull, "")
	}
}

// reclaimSpace compacts the table while space is low and keys expire. Without new writes, Pebble would keep their files.
func (n *Node) reclaimSpace() {
	var lastDue int64
	var rounds uint // since space ran low or a key expired
	every(n.ctx, reclaimInterval, func() {
		if n.lowSpace.Load() == nil {
			rounds = 0
			return
		}
		if due, _, _ := n.table.NextDue(); due != lastDue {
			lastDue, rounds = due, 0
		}
		rounds++
		if bits.OnesCount(rounds) > 1 { // While nothing expires, the pauses double.
			return
		}
		// A purge can wait behind a compaction that fits only after the next round has flushed more deletions.
		ctx, cancel := context.WithTimeout(n.ctx, reclaimInterval)
		defer cancel()
		quiet := func(string) {}
		err := n.table.PurgeExpired(ctx, quiet)
		if rounds > 1 { // That was not enough. The whole table takes more time and space.
			err = n.table.Purge(ctx, quiet)
		}
		n.log.Debug("reclaiming disk space", "error", err)
	})
}

func (n *Node) checkDiskSpace() {
	s, err := n.dir.KeepBallast()
	switch low := n.lowSpace.Load(); {
	case err != nil:
		n.log.Warn("reading the free disk space", "error", err)
	case s.Low() && low == nil:
		n.lowSpace.Store(&s)
		n.surveyNow.Store(true)
		n.log.Warn("the disk is nearly full",
			"free_bytes", s.Free, "floor_bytes", s.Min, "data_dir", n.cfg.DataDir)
	case s.Enough() && low != nil:
		n.lowSpace.Store(nil)
		n.log.Info("the disk has enough free space again", "free_bytes", s.Free)
	case low != nil:
		n.lowSpace.Store(&s)
	}
}

// diskSpace returns the disk's free space, or zero if the file system does not report it.
func (n *Node) diskSpace() store.Space {
	s, _ := n.dir.Space() // checkDiskSpace logs the error.
	return s
}

// transferForSpace transfers leadership to a voter whose disk has enough space.
func (n *Node) transferForSpace(r *raft.Raft, to *raft.Server) {
	n.log.Info("transferring leadership, because the disk is nearly full", "member", to.ID)
	if err := n.transferLeadership(r, to); err != nil {
		n.log.Warn("transferring leadership", "member", to.ID, "error", err)
		n.checkFailedTransfer(r)
	}
}

// transferLeadership transfers leadership to a member or, if to is nil, to one that Raft chooses.
func (n *Node) transferLeadership(r *raft.Raft, to *raft.Server) error {
	done := make(chan error, 1)
	go func() {
		if to == nil {
			done <- r.LeadershipTransfer().Error()
		} else {
			done <- r.LeadershipTransferToServer(to.ID, to.Address).Error()
		}
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(transferTimeout):
		return errors.New("timed out")
	}
}

// maxTransferTime is longer than any message of a leadership transfer takes.
const maxTransferTime = 2*raftMessageTimeout + transferTimeout

// checkFailedTransfer stops this node if Raft still refuses all writes after a failed transfer
// (hashicorp/raft#696). The node would remain the leader forever, and the cluster could not write.
func (n *Node) checkFailedTransfer(r *raft.Raft) {
	for deadline := time.Now().Add(maxTransferTime); ; {
		if !errors.Is(n.waitFuture(r.Barrier(enqueueTimeout)), raft.ErrLeadershipTransferInProgress) {
			return
		}
		if time.Now().After(deadline) {
			n.fail(fmt.Errorf("transferring leadership has failed, and Raft has refused every write "+
				"for %s since then (hashicorp/raft#696)", maxTransferTime))
			return
		}
		if !sleep(n.ctx, leaderRetryPause) {
			return
		}
	}
}
