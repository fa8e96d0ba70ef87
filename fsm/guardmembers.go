package fsm

import (
	"cmp"
	"slices"

	"github.com/onced/onced"
)

// This file keeps the members of each guard up to date (spec §3.16, "Counted records").

// The limits of a guard's members bound the work of a reserve.
const (
	maxSettledMembers = 4  // one is enough to refuse a key; the others matter if an operator deletes that
	maxOpenMembers    = 64 // only imports and observed operations can be open together
)

// noID is the ID of no row.
var noID onced.ID

// member is a record in a guard.
type member struct {
	id     onced.ID
	row    *Row
	idle   bool // see isIdle
	goesOn bool // it is a named operation that needs no person
}

// members returns the members of a guard that have not ended, except for one.
func (x reader) members(guard, except onced.ID) (members []member, err error) {
	g, err := x.readGuard(guard)
	if err != nil {
		return nil, err
	}
	for _, id := range g.members {
		m := member{id: id}
		if m.row, err = x.find(id); err == nil && m.row != nil && id != except {
			if m.row.named() != nil {
				m.goesOn, err = x.goesOn(id, m.row)
			} else {
				m.idle, err = x.isIdle(id, m.row)
			}
			members = append(members, m)
		}
		if err != nil {
			return nil, err
		}
	}
	return members, nil
}

// membersOfTwin returns the other records of a tenant that have the same guard with the opposite AcrossAccounts. They count too,
// so that neither a change of that option nor two routes that disagree about it let an account pay again.
func (x reader) membersOfTwin(guard, own onced.ID) ([]member, error) {
	if guard.Tenant == allAccounts {
		guard.Tenant = own.Tenant
	} else {
		guard.Tenant = allAccounts
	}
	members, err := x.members(guard, own)
	return slices.DeleteFunc(members, func(m member) bool { return m.id.Tenant != own.Tenant }), err
}

// deleteIdle deletes the idle ones among members. Their holders may only be slow, and must not start a step anymore.
func (x executor) deleteIdle(members []member) error {
	for _, m := range members {
		if !m.idle {
			continue
		}
		if err := cmp.Or(x.endSteps(m.id, m.row, x.now), x.put(m.id, m.row, nil)); err != nil {
			return err
		}
	}
	return nil
}

// updateGuards keeps the guards up to date before row replaces old. Either can be nil. It can mark row as Shared.
func (x executor) updateGuards(id onced.ID, old, row *Row, known guardSet) error {
	was, is := old.isCounted(), row.isCounted()
	if !was && !is || was && is && old.subject() == row.subject() && !mayBeMissing(old, row) && old.orderStatus() == row.orderStatus() {
		return nil
	}
	var guards []onced.ID
	if is {
		guards = row.withoutFailedOrder(known.reuseFor(id.Tenant, row.subject()).ids)
	}
	for _, guard := range old.GuardIDs(id) {
		if !slices.Contains(guards, guard) {
			if err := x.leave(guard, member{id: id, row: old}); err != nil {
				return err
			}
		}
	}
	for _, guard := range guards {
		if err := x.join(guard, member{id: id, row: row}); err != nil {
			return err
		}
	}
	return nil
}

// mayBeMissing reports whether join can have left out or dropped the record old, although its guards must count row.
func mayBeMissing(old, row *Row) bool {
	return old.Extra.Standing.Shared && (old.Token != row.Token || old.IsOpen() && row.Settled())
}

// join adds a member to a guard, and drops those that no longer matter.
func (x executor) join(guard onced.ID, joining member) error {
	twins, err := x.membersOfTwin(guard, joining.id)
	if err != nil {
		return err
	}
	if err := x.deleteIdle(twins); err != nil {
		return err
	}
	g, err := x.readGuard(guard)
	if err != nil {
		return err
	}
	if len(g.members) == 0 {
		x.putMembers(g, []onced.ID{joining.id})
		return nil
	}
	if err := x.share(g, joining.id); err != nil {
		return err
	}
	others, err := x.members(guard, joining.id)
	if err != nil {
		return err
	}
	if err := x.deleteIdle(others); err != nil {
		return err
	}
	var open, settled []member
	for _, m := range append(others, joining) {
		switch {
		case m.idle:
		case m.row.Settled():
			settled = append(settled, m)
		default:
			open = append(open, m)
		}
	}
	if len(open)+len(settled) > 1 {
		joining.row.edit().Standing.Shared = true
	}
	end := func(m member) int64 { return m.row.ExpiresAt() + m.row.Tombstone }
	slices.SortStableFunc(settled, func(a, b member) int { return cmp.Compare(end(b), end(a)) })
	var ids []onced.ID
	for _, m := range slices.Concat(settled[:min(len(settled), maxSettledMembers)], open[:min(len(open), maxOpenMembers)]) {
		ids = append(ids, m.id)
	}
	if g, err = x.readGuard(guard); err != nil { // The idle members have left it.
		return err
	}
	x.putMembers(g, ids)
	return nil
}

// share marks the members of a guard as Shared, except for one. That includes those that have ended but are not deleted yet.
func (x executor) share(g guardRow, except onced.ID) error {
	for _, id := range g.members {
		row, err := x.Row(id)
		if err != nil {
			return err
		}
		if id != except && !row.extra().Standing.Shared {
			shared := *row
			shared.edit().Standing.Shared = true
			x.PutRow(id, row, &shared)
		}
	}
	return nil
}

// leave removes a member from a guard.
func (x executor) leave(guard onced.ID, m member) error {
	if !m.row.Extra.Standing.Shared { // It is the only member, which saves reading the guard.
		x.putMembers(newGuardRow(guard, m.id), nil)
		return nil
	}
	g, err := x.readGuard(guard)
	if err != nil {
		return err
	}
	x.putMembers(g, slices.DeleteFunc(slices.Clone(g.members), func(id onced.ID) bool { return id == m.id }))
	return nil
}
