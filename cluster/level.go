package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/internal/admin"
)

const levelInterval = time.Second

// errLowLevel is why a node serves no writes below admin.MinLevel.
var errLowLevel = fmt.Errorf("the cluster has not reached feature level %d: if this lasts, start or remove each member that is down, "+
	"and restart each node before %s with this release; see %s", admin.MinLevel, admin.OldestRelease, admin.UpgradeGuide)

// featureLevel returns the cluster's feature level according to this node's table.
func (n *Node) featureLevel() uint32 { return n.table.Meta().FeatureLevel() }

// hasMinLevel reports whether this node's table has the level that all commands of this release need.
func (n *Node) hasMinLevel() bool { return n.featureLevel() >= admin.MinLevel }

// awaitMinLevel waits until hasMinLevel is true. A new cluster and old data reach that level moments after an election.
func (n *Node) awaitMinLevel(ctx context.Context) error {
	if n.hasMinLevel() {
		return nil
	}
	ctx, cancel := n.withRequestTimeout(ctx)
	defer cancel()
	for {
		applied := n.applier.index.load() // before the level, so that no entry is missed
		if n.hasMinLevel() {
			return nil
		}
		if err := n.applier.index.wait(ctx, applied+1); err != nil {
			if n.leaderless.Load() != nil {
				return errors.New(noLeaderDetail)
			}
			return cmp.Or(n.Ready(), err)
		}
	}
}

// entryVersion returns the version of the entries that this node writes as the leader. The first entry of a
// higher version raises the feature level.
func (n *Node) entryVersion() uint32 { return max(n.featureLevel(), n.agreedLevel.Load()) }

// raiseLevel raises the feature level as soon as the members support a higher one.
func (n *Node) raiseLevel(ctx context.Context) {
	// The first tries come quickly, because the cluster may serve no writes until then.
	for pause := levelInterval / 128; n.entryVersion() < n.cfg.maxLevel && sleep(ctx, pause); pause = min(2*pause, levelInterval) {
		// No member can be added between the calls and the change. After an error, the loop tries again.
		_ = n.changeMembers(ctx, func(*raft.Raft) error {
			if level := n.commonLevel(ctx); level > n.entryVersion() {
				n.agreedLevel.Store(level)
				n.log.Info("raising the feature level", "feature_level", level)
			}
			return nil
		})
		if n.entryVersion() > n.featureLevel() {
			// If this fails, the next entry raises the level.
			_ = n.writeCommand(ctx, &command.Command{Kind: &command.Command_Tick{Tick: &command.Tick{}}})
		}
	}
}

// commonLevel returns the feature level to which the cluster can rise.
//
// A level above admin.MinLevel needs every member, because one that is down may return with a release that lacks it.
// MinLevel itself needs only a majority of the voters, so that a member that is down cannot prevent all writes. If that
// member returns with a release that lacks the level, it stops. While such a member responds, the level stays as it is.
func (n *Node) commonLevel(ctx context.Context) uint32 {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	level, others := n.cfg.maxLevel, n.otherMembers()
	voters := 1 // that have responded, including this node
	replies := n.callAll(ctx, others, pathState, nil)
	for range others {
		r := <-replies
		var s memberState
		if r.err != nil || json.Unmarshal(r.body, &s) != nil {
			level = min(level, admin.MinLevel)
			continue
		}
		level = min(level, s.MaxFeatureLevel)
		if r.from.Suffrage == raft.Voter {
			voters++
		}
	}
	if level < admin.MinLevel || voters <= n.voterCount()/2 {
		return fsm.BaseLevel
	}
	return level
}

// releaseTimeout limits how long a member that does not respond delays a start.
const releaseTimeout = 500 * time.Millisecond

// isTooOld reports whether the node at addr provably runs a release before admin.OldestRelease, which is the first with pathRange.
//
// A node says whether it knows a call even if it refuses the caller, so this works before either has a cluster. A node that is
// starting registers pathState after pathRange. Release 0.1.0 has neither, and cannot connect to migrated nodes anyway.
func (n *Node) isTooOld(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	call := n.link.Call
	if port, ok := n.link.(*peer.Port); ok {
		call = port.CallAny // Later calls to a member must not reuse a connection on which no name was checked.
	}
	statusOf := func(path string) int { // 0 without a response
		_, err := call(ctx, addr, path, nil)
		if refusal, ok := errors.AsType[*peer.StatusError](err); ok {
			return refusal.Code
		}
		if err != nil {
			return 0
		}
		return http.StatusOK
	}
	if status := statusOf(pathState); status == 0 || status == http.StatusNotFound {
		return false
	}
	return statusOf(pathRange) == http.StatusNotFound
}
