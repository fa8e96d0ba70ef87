package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
)

// The nodes can have different disks and caches, but must forget the same days. So the leader writes the smallest capacity to the
// log, as the limit of remembered keys (spec §3.21).

const memoryLimitInterval = 10 * time.Second

// limitMemory keeps the limit up to date while this node is the leader.
func (n *Node) limitMemory(ctx context.Context) {
	for pause := levelInterval; sleep(ctx, pause); {
		memory := n.table.Meta().Memory
		if memory == nil { // The cluster does not have the feature level yet.
			continue
		}
		pause = memoryLimitInterval
		states := n.memberStates(ctx)
		var capacities []uint64
		for _, m := range n.memberList() {
			if m.Suffrage == raft.Voter { // A learner may never manage to join.
				capacities = append(capacities, states[peer.NodeName(m.ID)].RememberedLimit)
			}
		}
		limit := nextMemoryLimit(memory.Limit, capacities)
		if limit == memory.Limit {
			continue
		}
		if err := n.writeCommand(ctx, fsm.LimitMemoryCommand(limit)); err != nil {
			n.log.Debug("writing the limit of remembered keys", "error", err)
			continue
		}
		n.log.Info("changed the limit of remembered keys", "limit", limit, "before", memory.Limit)
	}
}

// nextMemoryLimit returns the limit for the capacities of the voters. 0 stands for a limit that is not set, or for a voter
// that does not respond. That voter may be the smallest, so the limit does not rise without it.
func nextMemoryLimit(limit uint64, capacities []uint64) uint64 {
	var smallest uint64
	isComplete := true
	for _, capacity := range capacities {
		if capacity == 0 {
			isComplete = false
		} else if smallest == 0 || capacity < smallest {
			smallest = capacity
		}
	}
	// Some file systems report a size that varies a little.
	shrinks := smallest != 0 && smallest < limit-limit/100
	grows := isComplete && smallest > limit+limit/100
	if limit == 0 || shrinks || grows {
		return smallest
	}
	return limit
}

// memoryStatus returns the zero value until the cluster remembers keys.
func (n *Node) memoryStatus() admin.MemoryStatus {
	if s := n.table.Meta().MemoryStatus(); s != nil {
		return *s
	}
	return admin.MemoryStatus{}
}
