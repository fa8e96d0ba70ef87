//go:build linux

package nemesis

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/chaos/history"
)

// This file divides a round into the periods that check.Pauses judges.
//
// A node is unhealthy if a fault affects its process, disk, or clock, or if it has ended. Two nodes are connected unless
// a fault affects a link between them. Both hold from the injection until the whole cluster works again, so a node that
// has just started and a link that has just been repaired do not count yet. If two healthy nodes are connected, this
// whole time is one period. Otherwise, the period begins with the repair. The time until the next fault is a period too.

// workTimeout is how long a cluster whose nodes are ready may take until each of them works. It exceeds Raft's longest
// wait before it sends entries to a follower that was down, which is 10 s.
const workTimeout = 30 * time.Second

// hasMajority reports whether the effects leave two of the nodes healthy and connected.
func hasMajority(running []*cluster.Node, effects []effect) bool {
	for k, a := range running {
		for _, b := range running[:k] {
			if !slices.ContainsFunc(effects, func(e effect) bool {
				return slices.Contains(e.nodes, a) || slices.Contains(e.nodes, b) ||
					slices.Contains(e.links, link{a, b}) || slices.Contains(e.links, link{b, a})
			}) {
				return true
			}
		}
	}
	return false
}

// newPeriod returns the period of a fault, without its end. The running nodes are those from just before the repair.
func newPeriod(f history.Fault, effects []effect, running []*cluster.Node, repaired int64) history.Period {
	p := history.Period{Faults: f.Names, Begin: f.Begin}
	for _, e := range effects {
		p.Situations = append(p.Situations, e.situation)
	}
	// These two situations have their own limits. They need no healthy majority, but one that is running.
	isSlow := (p.Situations[0] == history.SlowNeeded || p.Situations[0] == history.AllSlow) && len(running) > cluster.Size/2
	if !isSlow && !hasMajority(running, effects) {
		return history.Period{Faults: f.Names, Situations: []history.Situation{history.Repaired}, Begin: repaired}
	}
	if len(effects) == 1 {
		p.SyncDelay = effects[0].syncDelay
	}
	return p
}

// situationOf returns the situation that a fault causes, unless the fault has named one itself.
func (i *injection) situationOf(e effect) history.Situation {
	switch {
	case e.situation != "":
		return e.situation
	case slices.Contains(e.nodes, i.leader):
		return history.LeaderFails
	case len(e.nodes) == 0 && len(e.links) > 0:
		return history.BadLinks
	}
	return history.LeaderWorks
}

// endPeriod waits until the whole cluster works, and then records the period. No pause is therefore split between two
// periods, and the next fault finds three healthy nodes.
func (n *Nemesis) endPeriod(ctx context.Context, h *history.History, p history.Period) (found []check.Violation) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), workTimeout)
	defer cancel()
	if err := n.waitWorking(ctx, h, len(p.Faults) > 0); err != nil {
		found = append(found, check.Violation{Check: check.Progress, Text: fmt.Sprintf(
			"%s after all nodes were ready, at %s: %v", workTimeout, time.Now().Format("15:04:05.000"), err)})
	}
	p.End = h.Now()
	h.Add(func(h *history.History) { h.Periods = append(h.Periods, p) })
	return found
}

// waitWorking waits until each running node has acknowledged a new write. After a fault, each must also have caught up,
// and reach the others.
func (n *Nemesis) waitWorking(ctx context.Context, h *history.History, afterFault bool) error {
	start := h.Now()
	err := harness.Poll(ctx, func() error {
		for seat, node := range n.Cluster.Nodes() {
			if node.Running() && !h.Probed(seat, start) {
				return fmt.Errorf("%s acknowledges no write", node.Name)
			}
		}
		return nil
	})
	if err != nil || !afterFault {
		return err
	}
	return n.Cluster.WaitCaughtUp(ctx)
}
