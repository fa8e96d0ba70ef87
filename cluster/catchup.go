package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/catchup"
	"github.com/onced/onced/internal/admin"
)

// pathKeepLog takes catchup.Needs in JSON.
const pathKeepLog = "/cluster/keep-log"

const catchUpInterval = time.Second

// prepareCatchUp creates the parts that help members to catch up, including this node.
func (n *Node) prepareCatchUp() {
	n.receiver = catchup.NewReceiver(n.ctx)
	n.laggards = catchup.NewTracker(n.ctx, catchup.Config{
		Name: n.cfg.NodeID, Dir: n.dir, Log: n.log,
		Term: func() uint64 {
			if r := n.raft.Load(); r != nil {
				return r.CurrentTerm()
			}
			return 0
		},
		Describe: func(m raft.Server) admin.MemberInfo {
			s, _ := n.stateOf(n.ctx, n.bootstrapper.Seat().Locate(m)) // If the member is down, the copy fails too.
			return s.MemberInfo
		},
		Stuck: func() bool {
			at := n.applier.appliedAt.Load()
			return at == nil || time.Since(*at) > maxCommitPause
		},
	})
	n.link.Handle(pathKeepLog, func(_ context.Context, request []byte) ([]byte, error) {
		var needs catchup.Needs
		if err := json.Unmarshal(request, &needs); err != nil {
			return nil, fmt.Errorf("decoding the request: %w", err)
		}
		n.laggards.Keep(needs)
		return nil, nil
	})
}

// watchLaggards supervises the members that are catching up, and asks the other voters to keep the log for them.
func (n *Node) watchLaggards(r *raft.Raft) {
	every(n.ctx, catchUpInterval, func() {
		last := r.LastIndex()
		needs, problem := n.laggards.Check(catchup.View{
			Members: n.otherMembers(), Leading: r.State() == raft.Leader, Near: last - min(last, n.trailingEntries()/2), Space: n.diskSpace(),
		})
		n.findings.Set(admin.FindingCatchUp, problem)
		if len(needs) > 0 {
			n.askToKeepLog(needs)
		}
	})
}

// askToKeepLog ignores errors: a voter without the log only has to send another copy if it becomes the leader.
func (n *Node) askToKeepLog(needs catchup.Needs) {
	ctx, cancel := context.WithTimeout(n.ctx, responseTimeout)
	defer cancel()
	request, _ := json.Marshal(needs) // It cannot fail.
	voters := slices.DeleteFunc(n.otherVoters(), func(m raft.Server) bool { return needs[m.ID] != 0 })
	replies := n.callAll(ctx, voters, pathKeepLog, request)
	for range voters {
		<-replies
	}
}
