package cluster

import (
	"context"
	"encoding/json"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

const (
	levelInterval = time.Second
	// levelWait is enough for a new cluster to raise its feature level.
	levelWait = 2 * time.Second
)

// featureLevel returns the cluster's feature level according to this node's table.
func (n *Node) featureLevel() uint32 { return n.table.Meta().FeatureLevel() }

// entryVersion returns the version of the entries that this node writes as the leader. The first entry of a
// higher version raises the feature level.
func (n *Node) entryVersion() uint32 { return max(n.featureLevel(), n.agreedLevel.Load()) }

// requireLevel returns a problem unless the cluster has the level that a feature needs. Nodes must call it before
// they propose a command that older releases do not know.
func (n *Node) requireLevel(level uint32, feature string) error {
	current := n.featureLevel()
	if current >= level {
		return nil
	}
	if err := n.Ready(); err != nil { // The table may be out of date.
		return unavailable(err)
	}
	problem := onced.Problemf(onced.CodeUnavailable, "%s needs feature level %d, but the cluster has level %d: "+
		"upgrade all nodes, and make sure that all of them are running", feature, level, current)
	problem.Retry = onced.RetryStop
	return problem
}

// awaitLevel is like requireLevel, but gives a new cluster a moment.
func (n *Node) awaitLevel(ctx context.Context, level uint32, feature string) error {
	const pause = 20 * time.Millisecond
	for waited := time.Duration(0); n.featureLevel() < level && waited < levelWait && sleep(ctx, pause); {
		waited += pause
	}
	return n.requireLevel(level, feature)
}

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
