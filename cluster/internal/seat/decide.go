package seat

import (
	"cmp"
	"maps"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/onced/onced/store"
)

// The methods in this file require the Guard's lock.

// decideAtStart decides whether the node takes its seat.
func (g *Guard) decideAtStart(r replies, view View) (state, store.AddressRecord) {
	s := g.stored
	if s.record.CopyOf != "" {
		return held, s.record
	}
	inPlace := s.home() == "" || same(s.home(), g.cfg.Addr)
	// A member that stays where it is must not yield to a copy that nobody listens to.
	rivals := append(r.callerAt(), canonical(g.cfg.Addr))
	if !inPlace || len(s.record.From) > 0 || s.onlyVoter(view.Members) {
		rivals = slices.Sorted(maps.Keys(r))
	}
	if addr := cmp.Or(g.twinAt(r, rivals), g.supersededAt(r, view)); addr != "" {
		return held, g.asCopyOf(addr)
	}
	switch {
	case inPlace:
		return seated, s.record
	case s.onlyVoter(view.Members), r[canonical(s.home())].Process == g.process:
		return seated, s.movedTo(g.cfg.Addr)
	}
	return held, s.record
}

// decideWhileRunning gives up the seat if the members have chosen another process, and completes a move.
func (g *Guard) decideWhileRunning(r replies, view View) (state, store.AddressRecord) {
	record := g.stored.record
	if g.state == held {
		if addr := g.twinAt(r, g.stored.earlier()); addr != "" && record.CopyOf == "" {
			record = g.asCopyOf(addr)
		}
		return held, record
	}
	if at := r.callerAt(); !contains(at, g.cfg.Addr) && !g.stored.onlyVoter(view.Members) {
		if addr := cmp.Or(g.twinAt(r, at), g.supersededAt(r, view)); addr != "" {
			return held, g.asCopyOf(addr)
		}
	}
	record.Founder = record.Founder && g.stored.alone(view.Members)
	// Members that have not stored the address yet still need the consent.
	if view.Current && addressOf(view.Members, g.cfg.ServerID) == g.cfg.Addr && view.Applied >= g.storedAt(view) {
		record.From = nil
	}
	return seated, record
}

// storedAt returns an index at which the log had this node's address. The address is committed once that entry is applied.
func (g *Guard) storedAt(view View) uint64 {
	if g.addressIndex == 0 {
		g.addressIndex = view.Last
	}
	return g.addressIndex
}

// twinAt returns the first of the addresses at which another process takes part in Raft as this member, or "".
func (g *Guard) twinAt(r replies, addrs []string) string {
	for _, addr := range addrs {
		if p := r[addr]; p.ServerID == g.cfg.ServerID && p.Process != g.process && p.State != held {
			return addr
		}
	}
	return ""
}

// supersededAt returns the address to which this member has moved with another directory, or "". A member knows about such a
// move if it has applied entries that this node lacks.
func (g *Guard) supersededAt(r replies, view View) string {
	known := distinct(append([]string{g.cfg.Addr, addressOf(view.Members, g.cfg.ServerID)}, g.stored.record.From...))
	for _, p := range r {
		if p.CallerAt != "" && p.Applied > view.Last && !contains(known, p.CallerAt) {
			return canonical(p.CallerAt)
		}
	}
	return ""
}

// asCopyOf returns the record of a directory whose member runs at addr.
func (g *Guard) asCopyOf(addr string) store.AddressRecord {
	record := g.stored.movedTo(cmp.Or(g.stored.home(), g.cfg.Addr))
	record.CopyOf = addr
	return record
}

// locateMembers finds the members that have moved, and tells the link.
func (g *Guard) locateMembers(r replies, members []raft.Server) {
	moved, addrs := map[raft.ServerID]presence{}, map[raft.ServerID]string{}
	for _, m := range members {
		if p, ok := g.locate(r, m); ok && m.ID != g.cfg.ServerID {
			moved[m.ID], addrs[m.ID] = p, p.Address
		}
	}
	g.moved = moved
	g.cfg.Link.SetMoved(addrs)
}

// locate returns the process that has taken a member's seat to another address.
func (g *Guard) locate(r replies, m raft.Server) (presence, bool) {
	stored := string(m.Address)
	mayMove := func(p presence) bool {
		return p.ServerID == m.ID && p.State == seated && p.Address != stored && (contains(p.From, stored) || same(p.Address, stored))
	}
	// A process that may have voted keeps the seat for as long as it responds.
	last, wasMoved := g.moved[m.ID]
	if p := r[canonical(last.Address)]; wasMoved && p.Process == last.Process && p.State == seated && mayMove(last) {
		return last, true
	}
	original := r[canonical(stored)]
	taken := original.ServerID == m.ID && original.State != held
	for _, addr := range slices.Sorted(maps.Keys(r)) {
		if p := r[addr]; same(addr, p.Address) && mayMove(p) && (!taken || p.Process == original.Process) {
			return p, true
		}
	}
	return last, wasMoved && !taken && mayMove(last)
}
