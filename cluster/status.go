package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/legacy"
	"github.com/onced/onced/internal/reports"
)

// updateMembers updates the list of members and the link.
func (n *Node) updateMembers(r *raft.Raft) {
	n.membersUpdate.Lock() // so that an older list cannot replace a newer one
	defer n.membersUpdate.Unlock()
	config := r.GetConfiguration()
	if config.Error() != nil {
		return
	}
	members := config.Configuration().Servers
	if slices.Equal(members, n.memberList()) {
		return
	}
	n.members.Store(&members)
	names := make(map[string]string, len(members))
	for _, m := range members {
		names[string(m.Address)] = peer.NodeName(m.ID)
	}
	n.link.SetMembers(names)
}

// memberList returns the members, or none before Raft runs. The caller must not modify the result.
func (n *Node) memberList() []raft.Server {
	if members := n.members.Load(); members != nil {
		return *members
	}
	return nil
}

// otherMembers returns the members except this node.
func (n *Node) otherMembers() []raft.Server {
	return slices.DeleteFunc(slices.Clone(n.memberList()), func(m raft.Server) bool { return m.ID == n.serverID })
}

// otherVoters returns the voters except this node.
func (n *Node) otherVoters() []raft.Server {
	return slices.DeleteFunc(n.otherMembers(), func(m raft.Server) bool { return m.Suffrage != raft.Voter })
}

// isVoter reports whether this node is a voter.
func (n *Node) isVoter() bool {
	return slices.ContainsFunc(n.memberList(), func(m raft.Server) bool { return m.ID == n.serverID && m.Suffrage == raft.Voter })
}

// voterCount returns the number of voters, including this node.
func (n *Node) voterCount() int {
	count := 0
	for _, m := range n.memberList() {
		if m.Suffrage == raft.Voter {
			count++
		}
	}
	return count
}

// describeMember returns a member as the API shows it.
func describeMember(m raft.Server, leader raft.ServerID) admin.Member {
	out := admin.Member{
		ID: peer.NodeName(m.ID), Address: string(m.Address), Voter: m.Suffrage == raft.Voter, Role: "follower",
	}
	switch {
	case !out.Voter:
		out.Role = "learner"
	case m.ID == leader:
		out.Role = "leader"
	}
	return out
}

// SetFinding reports a problem of the process that runs the node. An empty text removes it.
func (n *Node) SetFinding(kind admin.FindingKind, text string) { n.findings.Set(kind, text) }

// RepeatFinding reports an event of that process that is a problem if it keeps happening. See logs.Findings.Repeat.
func (n *Node) RepeatFinding(subject string, f admin.Finding) { n.findings.Repeat(subject, f) }

// memberState is what a node knows about itself.
type memberState struct {
	AppliedIndex uint64 `json:"applied_index"`
	NotReady     string `json:"not_ready,omitempty"`   // the error of Ready
	CatchingUp   bool   `json:"catching_up,omitempty"` // it has not caught up with the leader since it started
	LowSpace     bool   `json:"low_space,omitempty"`
	admin.MemberInfo
	Notices *noticeList `json:"notices,omitempty"` // nil if the caller already has them
	down    bool        // the member does not respond
}

func (n *Node) state() memberState {
	s := memberState{AppliedIndex: n.applier.index.load(), CatchingUp: !n.caughtUp.Load()}
	if n.hasLeftRaft() {
		s.AppliedIndex = 0 // It belongs to another history, so the lag is unknown.
	}
	if n.cfg.Describe != nil {
		s.MemberInfo = n.cfg.Describe()
	}
	s.MaxFeatureLevel, s.Findings = n.cfg.maxLevel, n.findings.List()
	s.Encryption = n.upkeep.describeKeys(s.Encryption)
	s.LowSpace = n.lowSpace.Load() != nil
	space := n.diskSpace()
	s.StartedAt, s.DiskFreeBytes, s.DiskMinBytes = n.startedAt, space.Free, space.Min
	s.RememberedLimit, _ = n.dir.MemoCapacity(n.cfg.BackupsOnDisk) // checkDiskSpace logs the error.
	if n.cfg.Stopping != nil && n.cfg.Stopping() {
		s.NotReady = "it is stopping"
	} else if err := n.Ready(); err != nil {
		s.NotReady = err.Error()
	} else if at := n.applier.appliedAt.Load(); at != nil && n.servingTerm.Load() != 0 && time.Since(*at) > maxCommitPause {
		s.NotReady = fmt.Sprintf("it is the leader, but has committed nothing for %.0f seconds, so protected requests fail; "+
			"check the disks and the CPU load of all nodes", time.Since(*at).Seconds())
	}
	return s
}

// maxCommitPause is how long a leader may commit nothing. Even an idle one writes at each stampInterval. Its followers can
// respond to heartbeats while no entry reaches a majority.
const maxCommitPause = 5 * stampInterval

// stateOf returns the state of another member.
func (n *Node) stateOf(ctx context.Context, m raft.Server) (s memberState, err error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	body, err := n.link.Call(ctx, string(m.Address), pathState, nil)
	if err == nil {
		err = json.Unmarshal(body, &s)
	}
	return s, err
}

// Status returns the state of the cluster as this node sees it. It calls the other members to find
// out which of them are down.
func (n *Node) Status(ctx context.Context) admin.ClusterStatus {
	states := n.memberStates(ctx)
	s := n.localStatus() // after the calls, because the leader may have changed in the meantime
	s.Notices = n.notices.update(states)
	for i := range s.Members {
		m := &s.Members[i]
		state := states[m.ID]
		m.AppliedIndex, m.NotReady, m.MemberInfo = state.AppliedIndex, state.NotReady, state.MemberInfo
		if state.down {
			m.Role = "down"
		}
	}
	return s
}

// A member that does not respond within statusTimeout is reported as down. The timeout is longer than
// an election timeout, and shorter than the timeouts of the API's callers.
const statusTimeout = 700 * time.Millisecond

// memberStates returns the state of each member by its name.
func (n *Node) memberStates(ctx context.Context) map[string]memberState {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	others := n.otherMembers()
	known := n.notices.revisions()
	replies := n.callAll(ctx, others, pathState, known)
	states := map[string]memberState{n.cfg.NodeID: n.stateFor(known)}
	for range others {
		r := <-replies
		var s memberState
		if r.err == nil {
			r.err = json.Unmarshal(r.body, &s)
		}
		var refused *peer.StatusError
		if errors.As(r.err, &refused) {
			s.NotReady = strangerAt(string(r.from.ID), refused)
		}
		if peer.IsCertificateError(r.err) {
			s.NotReady = admin.NotTrusted
		}
		if s.down = r.err != nil; s.down {
			s.Findings = n.losses.of(r.from.ID)
		}
		states[peer.NodeName(r.from.ID)] = s
	}
	return states
}

// strangerAt describes the node that has refused a call at the address of the member with this server ID. It returns ""
// if that is the member itself, which refuses calls while it starts or stops.
func strangerAt(id string, refused *peer.StatusError) string {
	switch {
	case refused.Code != http.StatusMisdirectedRequest && strings.HasPrefix(refused.Text, "node "+id+" "):
		return ""
	case refused.Code == http.StatusNotFound && id == legacy.ServerID(peer.NodeName(id)):
		return admin.NotMigrated // The first release does not know the call.
	}
	return refused.Text
}

// localStatus is like Status, but does not call the other members.
func (n *Node) localStatus() admin.ClusterStatus {
	s := admin.ClusterStatus{
		ClusterID: n.ClusterID(), NodeID: n.cfg.NodeID, Role: "starting", Members: []admin.Member{},
		AppliedIndex: n.applier.index.load(), LastSnapshotIndex: n.dir.Snapshots().LastIndex(), FeatureLevel: n.featureLevel(),
		Remembered: n.table.Meta().MemoryStatus(),
	}
	if atRest := n.table.Meta().AtRest; atRest.KeyID != "" {
		s.Encryption = &admin.Encryption{Key: atRest.KeyID, Since: onced.Instant(atRest.KeySince), Earlier: strings.Fields(atRest.EarlierKeys)}
	}
	if unknown := n.unknown.Load(); unknown != nil {
		s.UnknownKeys = *unknown
		s.UnknownGroups = *n.groups.Load()
	}
	if orders := n.unconfirmed.Load(); orders != nil {
		s.UnconfirmedOrders = *orders
	}
	if routes := n.table.Meta().RouteList(); len(routes.Routes) > 0 || routes.Gap.Cause != "" {
		s.Routes = routes.WithoutSecrets()
	}
	if s.ClusterID == "" && n.cfg.ClusterID != "" {
		s.Hints = []string{reports.HintWarning + fmt.Sprintf("%s has no data, and waits for cluster %s. Do not create a new cluster, "+
			"because it would run retries again. Start any node that has the data, and check the mounts of the data directories. "+
			"If all data is lost, see docs/production.md#restore-a-backup", s.NodeID, n.cfg.ClusterID)}
	}
	r := n.raft.Load()
	if r == nil {
		return s
	}
	_, leader := r.LeaderWithID()
	s.Leader, s.Term, s.CommitIndex = peer.NodeName(leader), r.CurrentTerm(), r.CommitIndex()
	newer, superseded := n.disk.newerLeader(r)
	if superseded {
		s.Leader, s.Term, leader = newer.Name, newer.Term, ""
	}
	for _, m := range n.memberList() {
		if superseded && peer.NodeName(m.ID) == newer.Name {
			leader = m.ID
		}
		member := describeMember(m, leader)
		if m.ID == n.serverID {
			s.Role = member.Role
		}
		s.Members = append(s.Members, member)
	}
	if r.State() == raft.Candidate {
		s.Role = "candidate"
	}
	return s
}

// ClusterID returns the ID of this node's cluster, or "" if it has not found one yet.
func (n *Node) ClusterID() string {
	identity, _ := n.dir.Identity()
	return identity.ClusterID
}

// Role returns "leader" if this node serves as the leader, and "follower" if another node does. It
// returns "" if the leader is unknown or this node is not ready. A node with a slow disk still says
// "follower", so that clients look for the leader.
func (n *Node) Role() string {
	if err := n.Ready(); err != nil && err != errSlowDisk {
		return ""
	}
	switch leader, _ := n.leader.Get(); {
	case leader.Self:
		return "leader"
	case leader.Name != "":
		return "follower"
	}
	return "" // the leader was lost after the call to Ready
}

// Ready returns nil if this node can serve all calls, and otherwise the reason why not. It does not
// call other nodes.
func (n *Node) Ready() error {
	leader, _ := n.leader.Get()
	low := n.lowSpace.Load()
	received, size := n.receiver.Progress()
	switch {
	case n.Err() != nil:
		return fmt.Errorf("this node has stopped: %w", n.Err())
	case n.closing.Load():
		return errors.New("this node is shutting down")
	case n.hasLeftRaft():
		return errLeftRaft
	case n.raft.Load() == nil:
		return errors.New("this node is still starting")
	case size > 0:
		return fmt.Errorf("this node is catching up with the leader, and has received %d of %d MiB of the key table", received>>20, size>>20)
	case leader.Name == "":
		return errors.New("no leader is known")
	case !n.caughtUp.Load():
		return errors.New("this node is catching up with the leader")
	case !n.hasMinLevel():
		return errLowLevel
	case !n.isVoter():
		return errors.New("this node is not a voter yet")
	case low != nil && n.fullAt.Load() == nil: // In a full cluster, there may be no other node to complete and replay.
		return fmt.Errorf("the disk of %s is nearly full: free some space; %d bytes are free beyond what the node sets aside, but it needs at least %d",
			n.cfg.DataDir, low.Free, low.Min)
	case n.disk.dispensable.Load():
		return errSlowDisk
	}
	return nil
}
