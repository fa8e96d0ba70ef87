package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/internal/overlap"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/internal/slowdisk"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/internal/admin"
)

// pathDisk takes a diskQuestion and returns a slowdisk.Report, both in JSON.
const pathDisk = "/cluster/disk"

type diskQuestion struct {
	MaxAge time.Duration `json:"max_age"` // the node begins a measurement if its last one is older; 0 = never
	Reach  bool          `json:"reach"`   // the node passes the question on to the other voters
}

const (
	// slowWrite is the longest write of a healthy disk. A reserve can wait for two writes on the leader and two on a
	// follower, and a gateway starts an operation only if that takes less than a second (protect.SendWithin).
	slowWrite = 200 * time.Millisecond
	// slowNoticeAfter is how long a disk must be slow to be reported, unless it has cost the node its leadership.
	slowNoticeAfter = time.Second
)

var errSlowDisk = errors.New("its disk is much slower than those of the other nodes, or it lacks CPU time")

// diskWatch acts on the decisions of package slowdisk. It never waits for Raft's main loop, which a slow write blocks.
type diskWatch struct {
	node      *Node
	timeout   time.Duration // of a question to another voter
	meter     *slowdisk.Meter
	transport raft.Transport
	probes    chan struct{} // holds a value if a measurement is wanted

	leader      atomic.Pointer[propose.Leader] // according to the other voters, while this disk is slow; or nil
	dispensable atomic.Bool                    // see slowdisk.Survey.Dispensable; set only with the finding

	// Only watchDiskSpeed uses these fields.
	leaderSeen time.Time
	handedOver time.Time // zero unless this node has stepped aside since its disk became slow
	patience   time.Duration
}

// raftTransport returns Raft's transport, and prepares the watch. It is called once, before Raft starts.
func (n *Node) raftTransport() raft.Transport {
	w := &n.disk
	w.node, w.timeout, w.probes = n, n.cfg.ElectionTimeout/2, make(chan struct{}, 1)
	w.meter, w.transport = slowdisk.NewMeter(slowWrite), n.link.RaftTransport(raftMessageTimeout)
	n.link.Handle(pathDisk, w.answer)
	return &patientTransport{fullTransport: w.transport.(fullTransport), interval: w.interval(), isBusy: w.isBusy}
}

// raftLogs returns Raft's log. It must be called after raftTransport.
func (n *Node) raftLogs() *overlap.Log {
	return overlap.NewLog(timedLogs{n.dir.Logs(), n.disk.meter, n.proposer.Stored}, n.serverID, n.raft.Load)
}

// timedLogs times Append, through which an overlap.Log stores all entries.
type timedLogs struct {
	overlap.Store
	meter  *slowdisk.Meter
	stored func() // is called after each Append
}

func (l timedLogs) Append(entries []*raft.Log, written func()) error {
	defer l.stored()
	return l.meter.Time(func() error { return l.Store.Append(entries, written) })
}

func (w *diskWatch) interval() time.Duration { return w.timeout / 4 }

// watchDiskSpeed runs the watch until the node stops.
func (n *Node) watchDiskSpeed(r *raft.Raft) {
	w := &n.disk
	w.leaderSeen = time.Now()
	n.tasks.Go(w.runProbes)
	every(n.ctx, w.interval(), func() { w.check(r) })
}

func (w *diskWatch) runProbes() {
	for {
		select {
		case <-w.probes:
			if err := w.meter.Time(w.node.dir.Probe); err != nil {
				w.node.log.Debug("measuring the disk", "error", err)
			}
		case <-w.node.ctx.Done():
			return
		}
	}
}

// read returns the state of the disk. It begins a measurement if the disk has been idle for longer than maxAge.
func (w *diskWatch) read(maxAge time.Duration) slowdisk.Reading {
	reading := w.meter.Read()
	if maxAge > 0 && !reading.Writing && reading.Age-reading.Current > maxAge {
		select {
		case w.probes <- struct{}{}:
		default:
		}
	}
	return reading
}

// check asks the other voters if this disk is slow, or if an election takes unusually long.
func (w *diskWatch) check(r *raft.Raft) {
	n := w.node
	if _, leader := r.LeaderWithID(); leader != "" || n.activeRaft() == nil {
		w.leaderSeen = time.Now()
	}
	leaderless := time.Since(w.leaderSeen) > 3*n.cfg.ElectionTimeout
	s := slowdisk.Survey{Own: w.meter.Read(), Limit: slowWrite, Commit: r.CommitIndex(), Voters: n.voterCount()}
	if s.Own.Slow || leaderless {
		s.Reports = w.ask(n.ctx, n.otherVoters(), diskQuestion{MaxAge: s.Own.MaxAge() / 2, Reach: r.State() == raft.Leader})
		s.Own = w.read(slowWrite) // The write that looked slow may have ended since.
	}
	w.followLeader(r, s)
	if id, ok := s.Successor(); ok {
		w.handOver(r, raft.ServerID(id), s)
	}
	w.report(s)
	w.setPatience(r, s.Patience())
	if leaderless && !s.Own.Slow {
		sleep(n.ctx, n.cfg.ElectionTimeout) // The other nodes may be down for long.
	}
}

// ask returns the reports of the members that respond in time.
func (w *diskWatch) ask(ctx context.Context, members []raft.Server, q diskQuestion) (reports []slowdisk.Report) {
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	request, _ := json.Marshal(q) // It cannot fail.
	replies := w.node.callAll(ctx, members, pathDisk, request)
	for range members {
		reply := <-replies
		var report slowdisk.Report
		if reply.err == nil && json.Unmarshal(reply.body, &report) == nil && report.ID == string(reply.from.ID) {
			reports = append(reports, report)
		}
	}
	return reports
}

// answer handles pathDisk.
func (w *diskWatch) answer(ctx context.Context, request []byte) ([]byte, error) {
	n := w.node
	r := n.activeRaft()
	if r == nil {
		return nil, propose.ErrNoLeader
	}
	var q diskQuestion
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, err
	}
	report := slowdisk.Report{ID: string(n.serverID)}
	if q.Reach {
		ctx, cancel := context.WithTimeout(ctx, w.timeout/2)
		defer cancel()
		report.Reaches = w.ask(ctx, n.otherVoters(), diskQuestion{MaxAge: q.MaxAge})
	}
	report.Disk, report.Ready = w.read(q.MaxAge), n.Ready() == nil
	report.Term, report.LastIndex = r.CurrentTerm(), r.LastIndex()
	report.Leads = n.servingTerm.Load() == report.Term
	return json.Marshal(report)
}

// isBusy reports whether a member is in no later term, and may be late with its response because of its disk.
func (w *diskWatch) isBusy(member raft.Server, term uint64) bool {
	if r := w.node.raft.Load(); r == nil || r.CurrentTerm() > term {
		return false
	}
	reports := w.ask(w.node.ctx, []raft.Server{member}, diskQuestion{})
	return len(reports) == 1 && reports[0].Term <= term && (reports[0].Disk.Writing || reports[0].Disk.Slow)
}

// handOver tells a voter to begin an election at once. That is the last step of Raft's own leadership transfer, whose
// first step would wait for the slow write. If the election fails, this node can win the next one.
func (w *diskWatch) handOver(r *raft.Raft, to raft.ServerID, s slowdisk.Survey) {
	n := w.node
	term, voters := r.CurrentTerm(), n.otherVoters()
	i := slices.IndexFunc(voters, func(v raft.Server) bool { return v.ID == to })
	electing := slices.ContainsFunc(s.Reports, func(r slowdisk.Report) bool { return r.Term != term })
	if i < 0 || electing || r.State() != raft.Leader || time.Since(w.handedOver) < n.cfg.ElectionTimeout {
		return
	}
	w.handedOver = time.Now()
	n.log.Warn("stepping aside as the leader, because the disk is slow or the node lacks CPU time",
		"write", s.Own.Current, "successor", peer.NodeName(to))
	request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.serverID), Addr: []byte(w.transport.LocalAddr()),
	}}
	if err := w.transport.TimeoutNow(to, voters[i].Address, request, new(raft.TimeoutNowResponse)); err != nil {
		n.log.Warn("stepping aside as the leader", "successor", peer.NodeName(to), "error", err)
	}
}

// followLeader takes the leader from the reports, so that this node forwards writes to it before its Raft has heard of it.
func (w *diskWatch) followLeader(r *raft.Raft, s slowdisk.Survey) {
	var leader *propose.Leader
	for _, m := range w.node.otherVoters() {
		for _, report := range s.Reports {
			if s.Own.Slow && report.Leads && report.ID == string(m.ID) && (leader == nil || report.Term > leader.Term) {
				leader = &propose.Leader{Name: peer.NodeName(m.ID), Addr: string(m.Address), Term: report.Term}
			}
		}
	}
	if w.leader.Swap(leader) != leader {
		w.node.updateLeader(r)
	}
}

// newerLeader returns the leader that the other voters have named, if Raft does not know it yet.
func (w *diskWatch) newerLeader(r *raft.Raft) (propose.Leader, bool) {
	leader := w.leader.Load()
	_, known := r.LeaderWithID()
	if term := r.CurrentTerm(); leader == nil || leader.Term < term || leader.Term == term && known != "" {
		return propose.Leader{}, false
	}
	return *leader, true
}

// report updates the finding and the node's readiness.
func (w *diskWatch) report(s slowdisk.Survey) {
	n := w.node
	if !s.Own.Slow {
		w.handedOver = time.Time{}
	}
	text := ""
	if s.Own.SlowFor >= slowNoticeAfter || !w.handedOver.IsZero() {
		// The time of a write includes the wait for a CPU.
		text = fmt.Sprintf("the disk of %s is slow, or the node lacks CPU time: a write to %s takes %s; check what else uses the disk and the CPU",
			n.cfg.NodeID, n.cfg.DataDir, s.Own.Worst.Round(100*time.Millisecond))
		if !s.Dispensable() {
			text += " (the majority needs this node, so protected requests are slow or fail)"
		}
	}
	n.findings.Set(admin.FindingSlowDisk, text)
	w.dispensable.Store(text != "" && s.Dispensable())
}

// setPatience changes how long this node waits for votes as a candidate.
func (w *diskWatch) setPatience(r *raft.Raft, patience time.Duration) {
	n := w.node
	timeout := n.cfg.ElectionTimeout + patience
	var err error
	switch {
	case patience > 0:
		err = n.configureRaft(r, func(c *raft.ReloadableConfig) { c.ElectionTimeout = max(timeout, c.HeartbeatTimeout) })
	case w.patience > 0:
		err = n.checkHeartbeats(r) // It restores the timeout, also for an election that is running.
	}
	if w.patience = patience; err != nil {
		n.log.Warn("adapting the election timeout to a slow disk", "error", err)
	}
}
