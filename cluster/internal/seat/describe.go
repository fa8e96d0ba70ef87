package seat

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/cluster/peer"
)

// The methods in this file require the Guard's lock. All nodes use the same words, so that the status shows a problem once.

const howToMove = "stop it, run onced move with the settings of onced serve, and start it again (docs/cluster.md#move-nodes)"

func nameOf(id raft.ServerID) string { return peer.NodeName(id) }

// describeCopies returns the finding about copies of members, or "".
func (g *Guard) describeCopies(members []raft.Server) string {
	var texts []string
	for _, m := range members {
		a, b, ok := g.seen.twins(m.ID)
		latest, known := g.latest(m.ID)
		if others := g.seen.of(m.ID); m.ID == g.cfg.ServerID && len(others) > 0 {
			a, b, ok = latest, others[0].presence, true // The predecessor of a process cannot reach it.
		}
		switch {
		case ok:
			texts = append(texts, describeTwins(a, b))
		case known && latest.CopyOf != "":
			texts = append(texts, fmt.Sprintf("%s at %s does not take part in the cluster, because its data directory is a copy: "+
				"the node has run at %s with another one. Stop the copy. Only if it has the node's latest data, %s",
				nameOf(m.ID), latest.Address, latest.CopyOf, howToMove))
		}
	}
	return strings.Join(texts, "; ")
}

func describeTwins(a, b presence) string {
	if a.State == held && b.State != held || (a.State == held) == (b.State == held) && a.Address > b.Address {
		a, b = b, a
	}
	text := fmt.Sprintf("two processes run as %s, at %s and at %s", nameOf(a.ServerID), a.Address, b.Address)
	if a.Address == b.Address {
		text = fmt.Sprintf("two processes run as %s, and both advertise %s", nameOf(a.ServerID), a.Address)
	}
	switch {
	case a.State == held || b.State != held:
		return text + ": one of them uses a copy of the data directory; stop that one now, because a copy can lose keys"
	case a.Address == b.Address:
		return text + ": the one that this address does not lead to uses a copy of the data directory and is kept out; stop it"
	}
	return text + ": the one at " + b.Address + " uses a copy of the data directory and is kept out; stop it"
}

// latest returns the newest process of a member.
func (g *Guard) latest(id raft.ServerID) (presence, bool) {
	if id == g.cfg.ServerID {
		return g.own(""), true
	}
	if list := g.seen.of(id); len(list) > 0 {
		return list[len(list)-1].presence, true
	}
	return presence{}, false
}

// describeMoves returns the finding about members that are not at their addresses, or "". An outdated --peers does no harm
// while the member responds where the cluster has it.
func (g *Guard) describeMoves(r replies, members []raft.Server) string {
	var waiting, missing []string
	for _, m := range members {
		name, stored := nameOf(m.ID), canonical(string(m.Address))
		p, known := g.latest(m.ID)
		_, moved := g.moved[m.ID]
		switch listed := g.cfg.Peers[name]; {
		case known && p.CopyOf != "", moved, r[stored].ServerID == m.ID && r[stored].State != held:
		case known && p.State == held && same(p.Address, stored):
			waiting = append(waiting, fmt.Sprintf("%s runs at %s, but was last moved to another address", name, p.Address))
		case known && p.State == held:
			waiting = append(waiting, fmt.Sprintf("%s runs at %s, but the cluster has it at %s", name, p.Address, stored))
		case !known && listed != "" && !same(listed, stored):
			missing = append(missing, fmt.Sprintf("peers has %s at %s, but the cluster has it at %s, where it does not respond", name, listed, stored))
		}
	}
	all := strings.Join(slices.Concat(waiting, missing), ", and ")
	switch {
	case len(waiting) > 0:
		return all + ": if a node has moved, " + howToMove + "; if it is a copy, stop it"
	case len(missing) > 0:
		return all + ": if a node has moved, " + howToMove + "; otherwise, correct peers"
	}
	return ""
}
