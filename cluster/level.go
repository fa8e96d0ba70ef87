package cluster

import (
	"context"
	"encoding/json"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/fsm"
)

const levelInterval = time.Second

// featureLevel returns the cluster's feature level according to this node's table.
func (n *Node) featureLevel() uint32 { return n.table.Meta().FeatureLevel() }

// entryVersion returns the version of the entries that this node writes as the leader. The first entry of a
// higher version raises the feature level.
func (n *Node) entryVersion() uint32 { return max(n.featureLevel(), n.agreedLevel.Load()) }

// raiseLevel raises the feature level as soon as all members support a higher one. It needs no entry of its own,
// because even an idle leader writes one every second.
func (n *Node) raiseLevel(ctx context.Context) {
	// The first tries come quickly, because a new cluster remembers no routes until then.
	for pause := levelInterval / 128; n.entryVersion() < n.cfg.maxLevel && sleep(ctx, pause); pause = min(2*pause, levelInterval) {
		// No member can be added between the calls and the change. After an error, the loop tries again.
		_ = n.changeMembers(ctx, func(*raft.Raft) error {
			if level := n.commonLevel(ctx); level > n.entryVersion() {
				n.agreedLevel.Store(level)
				n.log.Info("raising the feature level, because all members support it", "feature_level", level)
			}
			return nil
		})
	}
}

// commonLevel returns the highest feature level that all members support. A member that does not respond may run any
// release, so it is assumed to support only the lowest level.
func (n *Node) commonLevel(ctx context.Context) uint32 {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	level, others := n.cfg.maxLevel, n.otherMembers()
	replies := n.callAll(ctx, others, pathState, nil)
	for range others {
		var s memberState
		if r := <-replies; r.err != nil || json.Unmarshal(r.body, &s) != nil {
			return fsm.BaseLevel
		}
		level = min(level, s.MaxFeatureLevel)
	}
	return max(level, fsm.BaseLevel)
}
