package cluster

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/onced/onced"
	"github.com/onced/onced/cluster/internal/propose"
	"github.com/onced/onced/cluster/peer"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/replicas"
)

// After a write, the leader writes a mark to the log, at which each node saves its checksum. It then asks the voters for
// their last marks until all of them have agreed. If they differ, it stores an incident. If a majority agrees, it also
// writes a verdict, at which the other nodes stop.

const (
	checksumInterval = time.Second
	// On a slow disk, a mark delays the next write. So the pause after it is markPauseFactor times as long as it took, up to maxMarkPause.
	markPauseFactor = 20
	maxMarkPause    = 10 * time.Second
)

// checksums compares the voters' checksums while its node leads, and reports the node's own to other leaders.
type checksums struct {
	node     *Node
	nextMark time.Time // used only by compare

	// undecidedMark is the leader's mark while its incident is undecided, or 0. A node that lags lacks the incident in its own table.
	undecidedMark atomic.Uint64
}

// isUndecided reports whether this node must refuse new keys, because the tables differ without a majority.
func (c *checksums) isUndecided() bool {
	return c.node.incident.Load().IsUndecided() || c.node.applier.index.load() < c.undecidedMark.Load()
}

// compare runs on the leader.
func (c *checksums) compare(ctx context.Context) {
	tally := new(replicas.Tally)
	every(ctx, checksumInterval, func() {
		if err := c.compareOnce(ctx, tally); err != nil {
			c.node.log.Debug("comparing checksums", "error", err)
		}
	})
}

func (c *checksums) compareOnce(ctx context.Context, tally *replicas.Tally) error {
	n := c.node
	incident := n.incident.Load()
	began := onced.Instant(n.table.Meta().Clock)
	// While an incident is undecided, the mark stays the same, so that a slow voter reaches it and decides.
	isStale := n.applier.written.Load() >= tally.Last() && !incident.IsUndecided()
	start := time.Now()
	isDue := isStale && start.After(c.nextMark)
	if isDue || tally.Last() == 0 {
		if err := n.writeCommand(ctx, &command.Command{Kind: &command.Command_ChecksumMark{}}); err != nil {
			return err
		}
		c.nextMark = start.Add(min(markPauseFactor*time.Since(start), maxMarkPause))
	}
	own := c.lastMark()
	tally.Add(own, began)
	others := n.otherVoters()
	isUnchecked := func(m raft.Server) bool { return !tally.HasAgreed(peer.NodeName(m.ID)) }
	if !slices.ContainsFunc(others, isUnchecked) && !incident.IsUndecided() {
		return nil
	}
	reports := c.callVoters(ctx, others, own.Index)
	reports[n.cfg.NodeID] = own
	result := tally.Count(reports, len(others)+1)
	// The incident comes first, because the verdict can stop this node.
	if next := incident.With(result, onced.Instant(n.table.Meta().Clock)); next != nil {
		message := "tables differ; the minority stops" // Operators have alerts for these texts.
		if next.Undecided {
			message = "tables differ and no majority agrees"
		}
		n.log.Error(message, "entry", own.Index, "incident", next.String())
		if err := n.writeIncident(ctx, next); err != nil {
			return err
		}
	}
	needsVerdict := len(result.Outvoted) > 0 || incident.IsUndecided()
	if !needsVerdict || result.Majority == nil {
		return nil
	}
	verdict := &command.ChecksumVerdict{MarkIndex: own.Index, History: result.Majority.Checksum}
	return n.writeCommand(ctx, &command.Command{Kind: &command.Command_ChecksumVerdict{ChecksumVerdict: verdict}})
}

func (c *checksums) lastMark() replicas.Mark {
	meta := c.node.table.Meta()
	return replicas.Mark{Index: meta.MarkIndex, Checksum: meta.MarkHistory}
}

// callVoters returns the last marks of the voters that respond.
func (c *checksums) callVoters(ctx context.Context, voters []raft.Server, mark uint64) map[string]replicas.Mark {
	n := c.node
	ctx, cancel := context.WithTimeout(ctx, 2*n.cfg.ElectionTimeout)
	defer cancel()
	called, undecidedMark := voters, uint64(0)
	if n.incident.Load().IsUndecided() { // Learners must refuse new keys too.
		called, undecidedMark = n.otherMembers(), mark
	}
	replies := n.callAll(ctx, called, pathChecksum, appendVarints(nil, mark, n.servingTerm.Load(), undecidedMark))
	reports := map[string]replicas.Mark{}
	for range called {
		r := <-replies
		checksum, size := protowire.ConsumeFixed64(r.body)
		if r.err != nil || size < 0 || !slices.Contains(voters, r.from) {
			continue
		}
		if index, err := parseVarints(r.body[size:], 1); err == nil {
			reports[peer.NodeName(r.from.ID)] = replicas.Mark{Index: index[0], Checksum: checksum}
		}
	}
	return reports
}

// handle takes the index of a mark, the leader's term, and undecidedMark. It waits a moment for the
// mark, and returns the checksum and the index of this node's last one.
func (c *checksums) handle(ctx context.Context, request []byte) ([]byte, error) {
	n := c.node
	v, err := parseVarints(request, 3)
	if err != nil {
		return nil, err
	}
	// A node that does not follow this leader may have other entries at the same indexes.
	if leader, _ := n.leader.Get(); leader.Name == "" || leader.Term != v[1] || n.activeRaft() == nil {
		return nil, propose.ErrNoLeader
	}
	c.undecidedMark.Store(v[2])
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout)
	defer cancel()
	_ = n.applier.index.wait(ctx, v[0]) // An earlier mark can be compared too.
	mark := c.lastMark()
	return appendVarints(protowire.AppendFixed64(nil, mark.Checksum), mark.Index), nil
}

// hasWrite reports whether an entry has a command other than those that an idle cluster and the comparison write.
func hasWrite(e *command.Entry) bool {
	return slices.ContainsFunc(e.Commands, func(c *command.Command) bool {
		switch c.Kind.(type) {
		case *command.Command_Tick, *command.Command_ChecksumMark, *command.Command_ChecksumVerdict:
			return false
		}
		return true
	})
}
