package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/logs"
)

// watchHeartbeats makes Raft detect a silent leader without delay.
//
// By itself, Raft checks for heartbeats only at random intervals of one to two election timeouts. A
// follower does not vote for another node before it has noticed, so the slowest follower that is
// needed for a majority would determine the time of the election.
//
// The last follower that notices wins the election, because only then do the others vote. The
// followers therefore take turns, and the one with the longest log is the last. If two of them ran
// at the same time, neither might win, and the next attempt would follow after another timeout.
func (n *Node) watchHeartbeats(r *raft.Raft) {
	// Each follower counts from its last heartbeat. A turn is longer than the interval between two
	// heartbeats, which is at most a fifth of the timeout.
	turn := n.cfg.ElectionTimeout / 4
	for pause := turn; sleep(n.ctx, pause); {
		pause = turn
		_, leader := r.LeaderWithID()
		if leader == "" || leader == n.serverID {
			continue
		}
		if left := n.cfg.ElectionTimeout - time.Since(r.LastContact()); left > 0 {
			pause = left
			continue
		}
		if !sleep(n.ctx, time.Duration(n.countShorterLogs(r, leader, turn))*turn) {
			return
		}
		if err := n.checkHeartbeats(r); err != nil {
			n.log.Warn("checking the leader's heartbeats", "error", err)
		}
	}
}

// countShorterLogs returns the number of other followers whose log is shorter than that of this
// node. Equal logs are ordered by server ID. It leaves out followers that do not respond in time.
func (n *Node) countShorterLogs(r *raft.Raft, leader raft.ServerID, timeout time.Duration) int {
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	followers := slices.DeleteFunc(n.otherVoters(), func(v raft.Server) bool { return v.ID == leader })
	replies, own, count := n.callAll(ctx, followers, pathTerm, nil), r.LastIndex(), 0
	for range followers {
		reply := <-replies
		v, err := parseVarints(reply.body, 2)
		if reply.err == nil && err == nil && (v[1] < own || v[1] == own && reply.from.ID < n.serverID) {
			count++
		}
	}
	return count
}

// checkHeartbeats makes Raft check now whether the leader has been silent for the election timeout.
// Raft does so when the timeout is lowered.
func (n *Node) checkHeartbeats(r *raft.Raft) error {
	for _, timeout := range []time.Duration{n.cfg.ElectionTimeout + 1, n.cfg.ElectionTimeout} {
		err := n.configureRaft(r, func(c *raft.ReloadableConfig) { c.HeartbeatTimeout, c.ElectionTimeout = timeout, timeout })
		if err != nil {
			return err
		}
	}
	return nil
}

// configureRaft changes some of Raft's settings.
func (n *Node) configureRaft(r *raft.Raft, change func(*raft.ReloadableConfig)) error {
	n.raftConfig.Lock()
	defer n.raftConfig.Unlock()
	c := r.ReloadableConfig()
	change(&c)
	return r.ReloadConfig(c)
}

// elections contains what this node knows about the last leader.
type elections struct {
	last propose.Leader // the last leader
	lost time.Time      // when this node noticed that there is no leader; zero if there is one
	told bool           // whether there is a notice about the missing leader
}

// recordElection adds a notice if this node has become the leader, or if there has been no leader for a while.
func (n *Node) recordElection(l propose.Leader) {
	e := &n.elections
	switch {
	case l.Name != "":
		if l.Self && l.Term != e.last.Term {
			text := l.Name + " is the leader now"
			if e.last.Name != "" && e.last.Name != l.Name {
				text += ", instead of " + e.last.Name
			}
			n.addNotice(time.Now(), "info", text)
		}
		*e = elections{last: l}
	case e.lost.IsZero():
		e.lost = time.Now()
	case !e.told && time.Since(e.lost) > n.outage():
		n.addNotice(e.lost, "warn", noLeader)
		e.told = true
	}
}

// recordContact adds a notice if a member has not responded to the leader for a while, or responds again. silent contains
// the members that do not respond.
func (n *Node) recordContact(observation any, silent map[raft.ServerID]bool) {
	switch o := observation.(type) {
	case raft.LeaderObservation:
		if o.LeaderID == n.serverID {
			clear(silent) // from an earlier term
		}
	case raft.FailedHeartbeatObservation:
		if n.servingTerm.Load() != 0 && !silent[o.PeerID] && time.Since(o.LastContact) > n.outage() {
			silent[o.PeerID] = true
			n.addNotice(o.LastContact, "warn", peer.NodeName(o.PeerID)+" does not respond")
		}
	case raft.ResumedHeartbeatObservation:
		if silent[o.PeerID] {
			delete(silent, o.PeerID)
			n.addNotice(time.Now(), "info", peer.NodeName(o.PeerID)+" responds again")
		}
	}
}

// outage returns how long an outage must last to get a notice. It is longer than a normal election.
func (n *Node) outage() time.Duration { return 8 * n.cfg.ElectionTimeout }

func (n *Node) addNotice(at time.Time, level, text string) {
	n.cfg.Notices.Add(admin.Notice{At: onced.InstantOf(at), Level: level, Text: text})
}

// noLeader is the text of a notice that several nodes add within noLeaderSpread when the leader is lost.
const (
	noLeader       = "there is no leader"
	noLeaderSpread = 10 * time.Second
)

// noticeList contains the notices of one member.
type noticeList struct {
	Revision uint64         `json:"revision"`
	Notices  []admin.Notice `json:"notices"` // newest last
}

// memberNotices caches the notices of all members, so that members send them only after a change. It keeps the notices
// of members that are down.
type memberNotices struct {
	mu    sync.Mutex
	lists map[string]noticeList // by the member's name
}

// revisions returns the request for the states of the members: the revisions of the lists by member, in JSON.
func (m *memberNotices) revisions() []byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	revisions := make(map[string]uint64, len(m.lists))
	for name, list := range m.lists {
		revisions[name] = list.Revision
	}
	request, _ := json.Marshal(revisions) // It cannot fail.
	return request
}

// stateFor returns this node's state. It includes the notices if they have changed since the revision in the request.
// An empty request asks for no notices.
func (n *Node) stateFor(request []byte) memberState {
	s := n.state()
	var known map[string]uint64
	if json.Unmarshal(request, &known) != nil {
		return s
	}
	if list, revision := n.cfg.Notices.Notices(); revision != known[n.cfg.NodeID] {
		s.Notices = &noticeList{revision, list}
	}
	return s
}

// update stores the lists in the states of the members, and returns the last notices of all members, newest first.
func (m *memberNotices) update(states map[string]memberState) []admin.Notice {
	m.mu.Lock()
	defer m.mu.Unlock()
	lists := make(map[string]noticeList, len(states)) // without former members
	var all []admin.Notice
	for name, state := range states {
		list := m.lists[name]
		if state.Notices != nil {
			list = *state.Notices
		}
		lists[name] = list
		for _, notice := range list.Notices {
			notice.Node = name
			all = append(all, notice)
		}
	}
	m.lists = lists
	slices.SortFunc(all, func(a, b admin.Notice) int { return cmp.Or(cmp.Compare(b.At, a.At), cmp.Compare(a.Node, b.Node)) })
	var lost onced.Instant // when the leader was lost according to the last such notice
	all = slices.DeleteFunc(all, func(notice admin.Notice) bool {
		if notice.Text != noLeader {
			return false
		}
		repeated := lost.Sub(notice.At).Abs() < noLeaderSpread
		lost = notice.At
		return repeated
	})
	return all[:min(len(all), logs.MaxNotices)]
}
