package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
)

// Each name and value of a guard has a row, which lists the records that can block another key. Their own rows say whether
// they do, so a successful completion does not write the guard. The guard's row is deleted with its last member.

// GuardScope is the scope of the rows of guards. No request can name it, because it is not printable.
const GuardScope = "\x7fguard"

// allAccounts is the tenant of the guards that span accounts. It is not the name of a tenant.
const allAccounts = "*"

// The limits of a guard's members bound the work of a reserve.
const (
	maxSettledMembers = 4  // one is enough to refuse a key; the others matter if an operator deletes that
	maxOpenMembers    = 64 // only imports and observed operations can be open together
)

// LabelPrefixBytes is the length of a LabelPrefix.
const LabelPrefixBytes = 8

// LabelPrefix returns a short digest of a label's value, which has no zero bytes. It is stored, so it must never change.
// An erased value has the same one as before.
func LabelPrefix(value string) (prefix [LabelPrefixBytes]byte) {
	if digest, erased := onced.LabelIndexDigest(value); erased {
		return digest
	}
	binary.BigEndian.PutUint64(prefix[:], xxhash.Sum64String(onced.LabelValue(value))|0x8080808080808080)
	return prefix
}

// GuardID returns the ID of the row for the guard g of a subject. Its key begins with the LabelPrefix of the value.
func GuardID(tenant string, s *onced.Subject, g onced.Guard) onced.ID {
	if g.AcrossAccounts {
		tenant = allAccounts
	}
	prefix := LabelPrefix(s.Labels[g.Label])
	return onced.ID{Tenant: tenant, Scope: GuardScope, Key: onced.Key(s.AppendDigest(append(make([]byte, 0, 32), prefix[:]...), g))}
}

// GuardIDs returns the GuardID of each guard of a subject, which can be nil. If both guards are equal, it returns one.
func GuardIDs(tenant string, s *onced.Subject) (ids []onced.ID) {
	for _, g := range s.Guards() {
		ids = append(ids, GuardID(tenant, s, g))
	}
	return slices.Compact(ids)
}

// GuardIDs returns the guards that count the row with this ID, whatever the time. r can be nil.
func (r *Row) GuardIDs(id onced.ID) []onced.ID {
	if !r.isCounted() {
		return nil
	}
	return r.withoutFailedOrder(GuardIDs(id.Tenant, r.subject()))
}

// withoutFailedOrder removes the order, which is the last of the row's guards, if the row no longer blocks it.
func (r *Row) withoutFailedOrder(guards []onced.ID) []onced.ID {
	if r.Extra.Standing.OrderFailed {
		return guards[:len(guards)-1]
	}
	return guards
}

// reservedSubject is the subject of a reserve. It saves computing the IDs of its guards twice.
type reservedSubject struct {
	subject *onced.Subject
	guards  []onced.ID
}

// guardIDs is like GuardIDs.
func (x executor) guardIDs(tenant string, s *onced.Subject) []onced.ID {
	if x.reserved != nil && x.reserved.subject == s {
		return x.reserved.guards
	}
	return GuardIDs(tenant, s)
}

// isCounted reports whether the row has a guard that counts it, whatever the time. r can be nil.
func (r *Row) isCounted() bool {
	e := r.extra()
	return e.Subject.IsGuarded() && r.Phase != PhaseFree && !e.Standing.Declined && !e.Standing.Allowed
}

// member is a record in a guard.
type member struct {
	id     onced.ID
	row    *Row
	idle   bool // see isIdle
	goesOn bool // it is a named operation that needs no person
}

// members returns the members of a guard that have not ended, except for one.
func (x executor) members(guard, except onced.ID) (members []member, err error) {
	g, err := x.Row(guard)
	if err != nil {
		return nil, err
	}
	for _, id := range g.extra().Members {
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
func (x executor) membersOfTwin(guard, own onced.ID) ([]member, error) {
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
func (x executor) updateGuards(id onced.ID, old, row *Row) error {
	was, is := old.isCounted(), row.isCounted()
	if !was && !is || was && is && old.subject() == row.subject() && !mayBeMissing(old, row) && old.orderStatus() == row.orderStatus() {
		return nil
	}
	var guards []onced.ID
	if is {
		guards = row.withoutFailedOrder(x.guardIDs(id.Tenant, row.subject()))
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
	g, err := x.Row(guard)
	if err != nil {
		return err
	}
	if g == nil {
		x.PutRow(guard, nil, guardRow([]onced.ID{joining.id}))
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
	return x.editMembers(guard, func([]onced.ID) []onced.ID { return ids })
}

// share marks the members of a guard as Shared, except for one. That includes those that have ended but are not deleted yet.
func (x executor) share(guard *Row, except onced.ID) error {
	for _, id := range guard.Extra.Members {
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
	if !m.row.Extra.Standing.Shared {
		x.PutRow(guard, guardRow([]onced.ID{m.id}), nil)
		return nil
	}
	return x.editMembers(guard, func(ids []onced.ID) []onced.ID {
		return slices.DeleteFunc(slices.Clone(ids), func(other onced.ID) bool { return other == m.id })
	})
}

func guardRow(members []onced.ID) *Row {
	return &Row{Phase: PhaseFree, Extra: &Extra{Members: members}}
}

// editMembers replaces the members of a guard. edit must not modify its argument.
func (x executor) editMembers(guard onced.ID, edit func([]onced.ID) []onced.ID) error {
	old, err := x.Row(guard)
	if err != nil {
		return err
	}
	switch ids := edit(old.extra().Members); {
	case slices.Equal(ids, old.extra().Members):
	case len(ids) == 0:
		x.PutRow(guard, old, nil)
	default:
		x.PutRow(guard, old, guardRow(ids))
	}
	return nil
}
