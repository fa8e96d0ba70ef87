//go:build linux

package nemesis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/onced/onced/lab/chaos/cluster"
	"github.com/onced/onced/lab/chaos/history"
	"github.com/onced/onced/lab/chaos/internal/billing"
)

// Fault is something that can go wrong in a cluster, or in the service behind it.
type Fault struct {
	Name        string // KIND-VARIANT; faults of the same kind are not combined
	Description string
	traits      traits
	inject      func(*injection) (effect, error)
}

// traits describe where a fault is possible and whether it can be combined with another one.
type traits int

const (
	containers    traits = 1 << iota // works with containers of the shipped image
	needsNetwork                     // needs network namespaces, unless the nodes are containers
	needsTUN                         // needs network namespaces and TUN devices
	alone                            // cannot be combined, because it or its repair needs the other nodes
	betweenRounds                    // is injected while no client works, and does its own checks and repair
)

func (f Fault) has(t traits) bool { return f.traits&t != 0 }

func (f Fault) kind() string {
	kind, _, _ := strings.Cut(f.Name, "-")
	return kind
}

// RestoreBackup is the name of the fault that the campaign injects itself, because it needs clients. Do not pass it to a Nemesis.
const RestoreBackup = "restore-backup"

// Faults lists all faults.
var Faults = []Fault{
	{"kill-leader", "the leader is killed with SIGKILL", containers, kill(leader)},
	{"kill-follower", "a follower is killed with SIGKILL", containers, kill(follower)},
	{"kill-two", "two nodes are killed at the same time", containers, kill(leader, follower)},
	{"kill-all", "all nodes are killed at the same time", containers, kill(all)},
	{"term-leader", "the leader is stopped with SIGTERM", containers, stop(leader)},
	{"term-follower", "a follower is stopped with SIGTERM", containers, stop(follower)},
	{"term-all", "all nodes are stopped at the same time", containers, stop(all)},
	{"freeze-leader", "the leader is paused with SIGSTOP", containers, pause(leader)},
	{"freeze-follower", "a follower is paused with SIGSTOP", containers, pause(follower)},
	{"freeze-followers", "both followers are paused with SIGSTOP", containers, pause(followers)},
	{"gateway-kill", "a gateway without a node is killed with SIGKILL, in each service", 0, killGateway},
	{"restart-rolling", "all nodes are restarted, one after the other", containers | alone, restartAll},
	{"elections", "a dozen leaders in a row are paused, then all nodes are restarted", containers | alone, elections},
	{"lag-follower", "a follower is down until it needs a snapshot", 0, lag},
	{"replace-member", "a member is removed and a new node joins", alone, replace},

	{"cut-leader", "the leader is isolated from the other nodes", containers | needsNetwork, isolate(leader)},
	{"cut-follower", "a follower is isolated from the other nodes", containers | needsNetwork, isolate(follower)},
	{"cut-all", "all nodes are isolated from each other", containers | needsNetwork, isolate(all)},
	{"cut-oneway", "a node can only send, or only receive", needsNetwork, cutOneWay},
	{"cut-bridge", "two nodes reach each other only through the third", needsNetwork, cutBridge},
	{"wire-slow", "packets are delayed", needsTUN, degrade(func(i *injection) cluster.Link {
		delay := i.between(10*time.Millisecond, 150*time.Millisecond)
		return cluster.Link{Delay: delay, Jitter: delay / 4}
	})},
	{"wire-lossy", "packets are lost", needsTUN, degrade(func(i *injection) cluster.Link {
		return cluster.Link{Loss: 0.02 + 0.25*i.random.Float64()}
	})},
	{"wire-reorder", "packets arrive in another order", needsTUN, degrade(func(i *injection) cluster.Link {
		jitter := i.between(5*time.Millisecond, 40*time.Millisecond)
		return cluster.Link{Delay: 5 * time.Millisecond, Jitter: jitter, Reorder: 0.3}
	})},

	{"disk-full", "a disk is full", needsNetwork, fillDisk},
	{"disk-readonly", "a node is started on a read-only disk", needsNetwork, readOnlyDisk},
	{"disk-error", "writes to a disk fail", 0, breakDisk("input/output error", "read-only file system", "disk quota exceeded")},
	{"disk-sync", "data reaches a disk, but the sync fails", 0, breakDisk("sync: input/output error")},
	{"disk-stall", "a disk stalls, sometimes for longer than a node tolerates", 0, breakDisk("stall")},
	{"disk-stall-leader", "the leader's disk stalls", 0, stallDisk(leader)},
	{"disk-stall-follower", "a follower's disk stalls", 0, stallDisk(follower)},
	{"disk-slow-leader", "each sync of the leader takes 0.3 to 2 s longer", 0, slowDisk(leader)},
	{"disk-slow-follower", "each sync of a follower takes 0.3 to 2 s longer", 0, slowDisk(follower)},
	{"disk-slow-needed", "a follower is down, and each sync of the leader takes 0.3 to 0.6 s longer", alone, slowNeededDisk},
	{"disk-slow-all", "each sync of every node takes 0.3 to 2 s longer", alone, slowAllDisks},
	{"clock-jump", "a node's clock is wrong by an hour", 0, clockJump},
	{"clock-drift", "a node's clock is too fast or too slow", 0, clockDrift},
	{"damage-log", "a node's log is damaged while it is down", alone, damage(cluster.Log)},
	{"damage-table", "a node's table is damaged while it is down", alone, damage(cluster.Table)},
	{"damage-snapshot", "a node's snapshots are damaged while it is down", alone, damage(cluster.Snapshots)},
	{"tamper-leader", "between rounds, the leader loses a row and gets a wrong bit in another", alone | betweenRounds, tamper(leader)},
	{"tamper-follower", "between rounds, a follower loses a row and gets a wrong bit in another", alone | betweenRounds, tamper(follower)},
	{RestoreBackup, "between rounds, all nodes lose their data, and a backup is restored", alone | betweenRounds, nil},

	{"service-502", "the service responds with 502 before its effect", 0, breakService(billing.ErrorBefore)},
	{"service-500", "the service responds with 500 after its effect", 0, breakService(billing.ErrorAfter)},
	{"service-late", "the service responds after the timeout, but within lookup_after", 0, breakService(billing.Late)},
	{"service-hang", "the service never responds", 0, breakService(billing.Hang)},
	{"service-overload", "the service gets three times what it can do, and queues", 0, breakService(billing.Overload)},
	{"service-restart", "the service breaks its connections, and refuses new ones", 0, restartService},
}

// forEach calls f for all nodes at the same time.
func forEach(nodes []*cluster.Node, f func(*cluster.Node) error) error {
	errs := make([]error, len(nodes))
	var running sync.WaitGroup
	for i, n := range nodes {
		running.Go(func() { errs[i] = f(n) })
	}
	running.Wait()
	return errors.Join(errs...)
}

func names(nodes []*cluster.Node) string {
	var all []string
	for _, n := range nodes {
		all = append(all, n.Name)
	}
	return strings.Join(all, ", ")
}

// role selects the nodes that a fault affects.
type role func(*injection) []*cluster.Node

func leader(i *injection) []*cluster.Node {
	leader, _ := i.roles()
	return []*cluster.Node{leader}
}

func followers(i *injection) []*cluster.Node {
	_, followers := i.roles()
	return followers
}

func follower(i *injection) []*cluster.Node {
	followers := followers(i)
	k := i.random.IntN(len(followers))
	return followers[k : k+1]
}

func all(i *injection) []*cluster.Node { return i.cluster.Nodes() }

func kill(roles ...role) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		var nodes []*cluster.Node
		for _, r := range roles {
			nodes = append(nodes, r(i)...)
		}
		e := effect{text: names(nodes), nodes: nodes, duration: i.between(100*time.Millisecond, 3*time.Second)}
		return e, forEach(nodes, func(n *cluster.Node) error { n.Kill(); return nil })
	}
}

func killGateway(i *injection) (effect, error) {
	i.cluster.KillGateways()
	return effect{text: "killed", duration: i.between(100*time.Millisecond, 3*time.Second)}, nil
}

func stop(r role) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		nodes := r(i)
		duration := i.between(100*time.Millisecond, 2*time.Second)
		return effect{text: names(nodes), nodes: nodes, duration: duration}, forEach(nodes, func(n *cluster.Node) error {
			if !n.Running() {
				return nil // another fault has stopped it
			}
			mayHang := n.MayEnd // for example, because its disk stalls
			n.Resume()
			if err := n.Stop(); err != nil && !mayHang {
				return err
			}
			return nil
		})
	}
}

func pause(r role) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		nodes := r(i)
		e := effect{text: names(nodes), nodes: nodes, duration: i.between(300*time.Millisecond, 4*time.Second)}
		e.repair = func(context.Context) error {
			return forEach(nodes, func(n *cluster.Node) error { n.Resume(); return nil })
		}
		return e, forEach(nodes, func(n *cluster.Node) error { n.Pause(); return nil })
	}
}

func restartAll(i *injection) (effect, error) {
	for _, n := range i.cluster.Nodes() {
		if err := errors.Join(n.Stop(), n.Start()); err != nil {
			return effect{}, err
		}
		if err := i.cluster.WaitReady(context.WithoutCancel(i.ctx), recoveryTimeout); err != nil {
			return effect{}, err
		}
	}
	return effect{text: "all nodes", situation: history.LeaderFails}, nil
}

// elections pauses one leader after another, so that other nodes take over, and then restarts all
// nodes. It lasts until the leases from before the restart have ended.
func elections(i *injection) (effect, error) {
	leaders := 0
	for ; leaders < 12 && i.ctx.Err() == nil; leaders++ {
		leader := leader(i)[0]
		leader.Pause()
		time.Sleep(i.between(800*time.Millisecond, 1200*time.Millisecond))
		leader.Resume()
	}
	time.Sleep(time.Second) // for leases that begin under the last leader
	e := effect{text: fmt.Sprintf("%d leaders, then all nodes", leaders), nodes: all(i), duration: 5 * time.Second}
	_ = forEach(i.cluster.Nodes(), func(n *cluster.Node) error { n.Kill(); return nil })
	if err := i.cluster.Start(); err != nil {
		return e, err
	}
	return e, i.cluster.WaitReady(context.WithoutCancel(i.ctx), recoveryTimeout)
}

func lag(i *injection) (effect, error) {
	e, err := kill(follower)(i)
	e.duration = i.between(5*time.Second, 9*time.Second)
	return e, err
}

func replace(i *injection) (effect, error) {
	n, text := i.anyNode()
	return effect{text: text, nodes: []*cluster.Node{n}}, i.cluster.Replace(context.WithoutCancel(i.ctx), n)
}

// link is the path from one node to another.
type link struct{ from, to *cluster.Node }

// bothWays returns the links between a node and others.
func bothWays(n *cluster.Node, others ...*cluster.Node) (links []link) {
	for _, other := range others {
		links = append(links, link{n, other}, link{other, n})
	}
	return links
}

// cut cuts links. It chooses at random whether packets disappear or the senders get an error.
func (i *injection) cut(text string, links ...link) (effect, error) {
	silent := i.random.IntN(3) > 0
	if !silent {
		text += " (senders get an error)"
	}
	e := effect{text: text, links: links, duration: i.between(500*time.Millisecond, 5*time.Second), repair: i.repairNetwork}
	for _, l := range links {
		if err := i.cluster.Cut(l.from, l.to, silent); err != nil {
			return e, err
		}
	}
	return e, nil
}

func (i *injection) repairNetwork(context.Context) error { return i.cluster.RepairNetwork() }

// isolate separates each of the nodes from all others. Clients can still reach it, unless it is a
// container.
func isolate(r role) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		nodes := r(i)
		if i.cluster.HasContainers() {
			e := effect{text: names(nodes), nodes: nodes, duration: i.between(500*time.Millisecond, 5*time.Second), repair: i.repairNetwork}
			return e, forEach(nodes, i.cluster.Disconnect)
		}
		var links []link
		for _, n := range nodes {
			links = append(links, bothWays(n, i.cluster.Except(n)...)...)
		}
		e, err := i.cut(names(nodes), links...)
		e.nodes = nodes
		return e, err
	}
}

func cutOneWay(i *injection) (effect, error) {
	n, text := i.anyNode()
	others := i.cluster.Except(n)
	switch i.random.IntN(3) {
	case 0:
		return i.cut(text+" can only receive", link{n, others[0]}, link{n, others[1]})
	case 1:
		return i.cut(text+" can only send", link{others[0], n}, link{others[1], n})
	}
	other := others[i.random.IntN(2)]
	return i.cut(fmt.Sprintf("%s cannot send to %s", text, other.Name), link{n, other})
}

func cutBridge(i *injection) (effect, error) {
	n, text := i.anyNode()
	others := i.cluster.Except(n)
	return i.cut(text+" reaches both other nodes", bothWays(others[0], others[1])...)
}

// degrade changes all links, or those of one node.
func degrade(choose func(*injection) cluster.Link) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		l := choose(i)
		affected, text := i.anyNode()
		if i.random.IntN(2) == 0 {
			affected, text = nil, "all nodes"
		}
		text = fmt.Sprintf("%s, delay %s, jitter %s, loss %.0f%%",
			text, l.Delay.Round(time.Millisecond), l.Jitter.Round(time.Millisecond), 100*l.Loss)
		e := effect{text: text, duration: i.between(2*time.Second, 5*time.Second), repair: i.repairNetwork}
		for _, from := range i.cluster.Nodes() {
			for _, to := range i.cluster.Except(from) {
				if affected != nil && from != affected && to != affected {
					continue
				}
				e.links = append(e.links, link{from, to})
				if err := i.cluster.SetLink(from, to, l); err != nil {
					return e, err
				}
			}
		}
		return e, nil
	}
}

func fillDisk(i *injection) (effect, error) {
	n, text := i.anyNode()
	n.MayEnd = true
	e := effect{text: text, nodes: []*cluster.Node{n}, duration: i.between(time.Second, 5*time.Second)}
	e.repair = func(context.Context) error { return n.FreeDisk() }
	return e, n.FillDisk()
}

// readOnlyDisk starts a node on a read-only disk. The node must refuse to start.
func readOnlyDisk(i *injection) (effect, error) {
	n, text := i.anyNode()
	n.Kill()
	e := effect{text: text, nodes: []*cluster.Node{n}, duration: i.between(time.Second, 3*time.Second), repair: func(ctx context.Context) error {
		err := n.WaitReady(ctx, 10*time.Second)
		killed := n.Killed // by another fault, before it could refuse
		n.Kill()
		if err := n.SetReadOnly(false); err != nil {
			return err
		}
		if !killed && (!errors.Is(err, cluster.ErrEnded) || !strings.Contains(err.Error(), "read-only")) {
			return fmt.Errorf("%s did not refuse to start on a read-only disk: %v", n.Name, err)
		}
		return nil
	}}
	if err := n.SetReadOnly(true); err != nil {
		return e, err
	}
	err := n.Start()
	n.MayEnd = true
	return e, err
}

// breakDisk makes writes fail with one of the errors, or wait if the error is "stall".
func breakDisk(failures ...string) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		n, text := i.anyNode()
		failure := failures[i.random.IntN(len(failures))]
		stalls, duration := failure == "stall", i.between(500*time.Millisecond, 4*time.Second)
		if stalls && i.random.IntN(6) == 0 {
			duration = 11 * time.Second
		}
		n.MayEnd = true
		e := effect{text: text + ": " + failure, nodes: []*cluster.Node{n}, duration: duration}
		if stalls {
			e.situation = i.diskSituation(n)
		}
		e.repair = func(context.Context) error {
			err := n.RepairDisk()
			if !stalls {
				n.Kill() // a node that has not tried to write is still running
			}
			return err
		}
		return e, n.BreakDisk(failure)
	}
}

func clockJump(i *injection) (effect, error) {
	offset := []time.Duration{time.Hour, -time.Hour}[i.random.IntN(2)]
	return i.setClock(offset.String(), offset, 0)
}

func clockDrift(i *injection) (effect, error) {
	drift := []float64{0.5, 0.05, -0.05, -0.5}[i.random.IntN(4)]
	return i.setClock(fmt.Sprintf("%+.0f%%", 100*drift), 0, drift)
}

func (i *injection) setClock(by string, offset time.Duration, drift float64) (effect, error) {
	n, text := i.anyNode()
	e := effect{text: text + " by " + by, nodes: []*cluster.Node{n}, duration: i.between(2*time.Second, 5*time.Second)}
	e.repair = func(context.Context) error { return n.SetClock(0, 0) }
	return e, n.SetClock(offset, drift)
}

// damage changes a file of a node that is down and restarts the node. The node may refuse to start.
func damage(part cluster.Part) func(*injection) (effect, error) {
	return func(i *injection) (effect, error) {
		n, text := i.anyNode()
		n.Kill()
		change, err := n.Damage(part, i.random)
		e := effect{text: text + ": " + change, nodes: []*cluster.Node{n}, duration: i.between(time.Second, 4*time.Second)}
		if err == nil && part == cluster.Log {
			err = i.waitWithout(n)
		}
		if err != nil {
			return e, err
		}
		err = n.Start()
		n.MayEnd = true
		return e, err
	}
}

// waitWithout waits until the other nodes work without n. Damage at the end of n's log can look
// like an incomplete write before a crash, and n then drops the entry. If only n and one other node
// had that entry, an acknowledged write could be lost.
func (i *injection) waitWithout(n *cluster.Node) error {
	ctx := context.WithoutCancel(i.ctx)
	if err := i.cluster.WaitLeader(ctx, recoveryTimeout); err != nil {
		return err
	}
	for _, other := range i.cluster.Except(n) {
		if err := other.WaitReady(ctx, recoveryTimeout); err != nil {
			return err
		}
	}
	return nil
}
