//go:build linux

package nemesis

import (
	"context"
	"fmt"
	"time"

	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/chaos/history"
)

// The range of the time that a slow disk adds to each sync.
const (
	minSyncDelay = 300 * time.Millisecond
	maxSyncDelay = 2 * time.Second
	// maxNeededDelay applies if writes must wait for the slow disk. A write waits for up to three syncs, and must
	// finish within the nodes' request timeout, which is only 2 s in the campaign.
	maxNeededDelay = 600 * time.Millisecond
)

// slow delays each sync of the nodes.
func (i *injection) slow(nodes []*cluster.Node, longest time.Duration) (effect, error) {
	delay := i.between(minSyncDelay, longest).Round(time.Millisecond)
	e := effect{text: fmt.Sprintf("%s by %s", names(nodes), delay), nodes: nodes, syncDelay: delay}
	e.repair = func(context.Context) error { return forEach(nodes, (*cluster.Node).RepairDisk) }
	return e, forEach(nodes, func(n *cluster.Node) error { return n.SlowDisk(delay) })
}

// diskSituation returns the situation in which the disk of n is slow or stalls.
func (i *injection) diskSituation(n *cluster.Node) history.Situation {
	if n == i.leader {
		return history.LeaderSlow
	}
	return history.LeaderWorks
}

// slowDisk slows down the disk of one node, for much longer than the limit of a pause.
func slowDisk(r role) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		e, err := i.slow(r(i), maxSyncDelay)
		e.situation, e.duration = i.diskSituation(e.nodes[0]), i.between(4*time.Second, 6*time.Second)
		e.nodes[0].MayEnd = true // with a second fault, a write of many syncs can take longer than a node tolerates
		return e, err
	}
}

// stallDisk stalls the disk of one node, for longer than the limit of a pause, and sometimes until the node ends.
func stallDisk(r role) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		n := r(i)[0]
		e := effect{text: n.Name, nodes: []*cluster.Node{n}, situation: i.diskSituation(n), duration: i.between(3*time.Second, 5*time.Second)}
		if i.random.IntN(6) == 0 {
			e.duration = 11 * time.Second
		}
		n.MayEnd = true
		e.repair = func(context.Context) error { return n.RepairDisk() }
		return e, n.BreakDisk("stall")
	}
}

// slowNeededDisk kills a follower and slows down the leader's disk, so that no write can do without that disk.
func slowNeededDisk(i *injection) (effect, error) {
	down := follower(i)[0]
	down.Kill()
	e, err := i.slow([]*cluster.Node{i.leader}, maxNeededDelay)
	e.text += ", " + down.Name + " is down"
	e.situation, e.duration = history.SlowNeeded, i.between(6*time.Second, 8*time.Second)
	return e, err
}

// slowAllDisks lasts long enough for each node to step aside once.
func slowAllDisks(i *injection) (effect, error) {
	e, err := i.slow(all(i), maxSyncDelay)
	e.situation, e.duration = history.AllSlow, i.between(7*time.Second, 9*time.Second)
	return e, err
}
