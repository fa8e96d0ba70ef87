//go:build linux

// Package nemesis injects faults into a cluster and repairs them.
//
// The seed alone determines the order of the faults, the roles they affect, and how long they last.
// At most one node at a time has a wrong clock or a broken disk, because onced tolerates only one.
// All disks can be slow.
package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/chaos/check"
	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/chaos/history"
)

// combined is the fraction of injections with two faults at the same time.
const combined = 0.35

// recoveryTimeout is how long a repaired cluster may take until every node is ready.
const recoveryTimeout = 60 * time.Second

// minDuration is how long a fault must have lasted before the end of the round cuts it short. An earlier repair would
// hide a pause that is too long.
const minDuration = 3 * time.Second

// effect is an injected fault.
type effect struct {
	text     string                      // describes the fault and the affected nodes
	duration time.Duration               // until repair is called
	repair   func(context.Context) error // may be nil; nodes that have ended are always restarted

	nodes     []*cluster.Node   // that are not healthy
	links     []link            // that do not work well
	situation history.Situation // may be empty; see situationOf
	syncDelay time.Duration     // of a slow disk
}

// injection is passed to the function that injects a fault.
type injection struct {
	ctx     context.Context // ends with the round
	cluster *cluster.Cluster
	random  *rand.Rand
	leader  *cluster.Node // when the fault chose its nodes
}

// Nemesis injects faults into a cluster.
type Nemesis struct {
	Cluster *cluster.Cluster
	Faults  []Fault // for Run
	Between []Fault // for RunBetween
	Seed    uint64
	Log     func(text string)

	injections int     // so far, over all rounds
	between    int     // likewise, for RunBetween
	next       []Fault // the rest of a cycle in which each fault is injected once
}

// Run injects faults until ctx ends, and repairs each one before it injects the next one or
// returns. It stops if the cluster does not recover. The clients must be running, because it waits
// for their writes.
func (n *Nemesis) Run(ctx context.Context, h *history.History) (found []check.Violation) {
	rest := func(d time.Duration) {
		p := history.Period{Situations: []history.Situation{history.NoFault}, Begin: h.Now()}
		harness.Sleep(ctx, d)
		found = append(found, n.endPeriod(ctx, h, p)...)
	}
	rest(500 * time.Millisecond)
	for len(n.Faults) == 0 && ctx.Err() == nil {
		rest(time.Second)
	}
	for ctx.Err() == nil {
		n.injections++
		random := rand.New(rand.NewPCG(n.Seed, uint64(n.injections)))
		p, failures := n.inject(ctx, h, n.pick(random), random)
		if found = append(found, failures...); slices.ContainsFunc(failures, func(v check.Violation) bool { return v.Check == check.Nodes }) {
			return found
		}
		found = append(found, n.endPeriod(ctx, h, p)...)
		rest(300*time.Millisecond + time.Duration(random.Int64N(int64(time.Second))))
	}
	return found
}

// RunBetween injects each of the faults for the time between rounds, until one fails. It returns the number of injections.
// The cluster must be healthy, and all clients must be stopped.
func (n *Nemesis) RunBetween(ctx context.Context) (injected int, found []check.Violation) {
	for _, f := range n.Between {
		n.between++
		injected++
		random := rand.New(rand.NewPCG(^n.Seed, uint64(n.between))) // Run's faults do not depend on these.
		e, err := f.inject(&injection{ctx: ctx, cluster: n.Cluster, random: random})
		n.Log(f.Name + ": " + e.text)
		if err != nil {
			return injected, []check.Violation{{Check: check.Tampering, Text: fmt.Sprintf("%s: %s: %v", f.Name, e.text, err)}}
		}
	}
	return injected, nil
}

// pick returns the next fault, sometimes together with a second one of another kind.
func (n *Nemesis) pick(random *rand.Rand) []Fault {
	if len(n.next) == 0 {
		n.next = slices.Clone(n.Faults)
		random.Shuffle(len(n.next), func(i, j int) { n.next[i], n.next[j] = n.next[j], n.next[i] })
	}
	first := n.next[0]
	n.next = n.next[1:]
	if first.has(alone) || random.Float64() >= combined {
		return []Fault{first}
	}
	for range n.Faults {
		second := n.Faults[random.IntN(len(n.Faults))]
		if !second.has(alone) && second.kind() != first.kind() {
			return []Fault{first, second}
		}
	}
	return []Fault{first}
}

// inject injects faults at the same time, repairs them, and waits until the cluster is healthy.
// It returns their period, which has not ended yet.
func (n *Nemesis) inject(ctx context.Context, h *history.History, faults []Fault, random *rand.Rand) (p history.Period, found []check.Violation) {
	repair := context.WithoutCancel(ctx)
	firstTerm, firstErr := n.Cluster.Term(repair)
	record := history.Fault{Begin: h.Now()}
	var effects []effect
	var errs []error
	for _, f := range faults {
		i := &injection{ctx: ctx, cluster: n.Cluster, random: random}
		e, err := f.inject(i)
		e.situation = i.situationOf(e)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", f.Name, err))
		}
		effects = append(effects, e)
		record.Names = append(record.Names, f.Name)
		record.Text += "; " + f.Name + ": " + e.text
	}
	record.Text = strings.TrimPrefix(record.Text, "; ")
	n.Log(record.Text)
	var duration time.Duration
	for _, e := range effects {
		duration += e.duration
	}
	time.Sleep(min(duration, minDuration))
	harness.Sleep(ctx, duration-minDuration)
	running, elections := n.Cluster.Running(), 0
	if effects[0].situation == history.AllSlow {
		if lastTerm, err := n.Cluster.Term(repair); err != nil || firstErr != nil {
			found = append(found, check.Violation{Check: check.Progress, Text: fmt.Sprintf("counting elections: %v", errors.Join(firstErr, err))})
		} else {
			elections = lastTerm - firstTerm
		}
	}
	for _, e := range slices.Backward(effects) {
		if e.repair != nil {
			if err := e.repair(repair); err != nil {
				errs = append(errs, err)
			}
		}
	}
	p = newPeriod(record, effects, running, h.Now())
	p.Elections = elections
	if err := n.recover(repair); err != nil {
		errs = append(errs, err)
	}
	record.End = h.Now()
	h.Add(func(h *history.History) { h.Faults = append(h.Faults, record) })
	for _, err := range errs {
		found = append(found, check.Violation{Check: check.Nodes, Text: fmt.Sprintf("after %s: %v", record.Text, err)})
	}
	return p, found
}

// recover restarts the nodes that have ended, and waits until all nodes are ready. It replaces a node
// that cannot start or read its table because of damaged files.
func (n *Nemesis) recover(ctx context.Context) error {
	if err := n.Cluster.Start(); err != nil {
		return err
	}
	for _, node := range n.Cluster.Nodes() {
		if !node.Damaged {
			continue
		}
		err := node.WaitReady(ctx, 20*time.Second)
		if err == nil {
			err = node.ReadDamagedTable(ctx)
		}
		if err != nil {
			n.Log(fmt.Sprintf("replacing %s: %v", node.Name, err))
			if err := n.Cluster.Replace(ctx, node); err != nil {
				return err
			}
		}
	}
	return n.Cluster.WaitReady(ctx, recoveryTimeout)
}

// between returns a random duration.
func (i *injection) between(shortest, longest time.Duration) time.Duration {
	return shortest + time.Duration(i.random.Int64N(int64(longest-shortest)))
}

// roles returns the leader and the followers, and remembers the leader.
func (i *injection) roles() (leader *cluster.Node, followers []*cluster.Node) {
	i.leader, followers = i.cluster.Roles(context.WithoutCancel(i.ctx))
	return i.leader, followers
}

// anyNode returns a random node and describes it.
func (i *injection) anyNode() (n *cluster.Node, text string) {
	leader, followers := i.roles()
	if k := i.random.IntN(len(followers) + 1); k < len(followers) {
		return followers[k], "follower " + followers[k].Name
	}
	return leader, "leader " + leader.Name
}
