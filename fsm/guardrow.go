package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
)

// guardRow lists the records that can block another key, for one name and value of a guard. Their own rows say whether they do,
// so a successful completion does not write the guard. The row is deleted with its last member.
type guardRow struct {
	id      onced.ID
	encoded *Row // nil if the guard has no members
	members []onced.ID
}

func (x reader) readGuard(id onced.ID) (guardRow, error) {
	r, err := x.Row(id)
	return guardRow{id: id, encoded: r, members: r.extra().Members}, err
}

// newGuardRow returns the row that a guard with these members has.
func newGuardRow(id onced.ID, members ...onced.ID) guardRow {
	g := guardRow{id: id, members: members}
	if len(members) > 0 {
		g.encoded = &Row{Phase: PhaseFree, Extra: &Extra{Members: members}}
	}
	return g
}

// putMembers replaces the members of a guard. g must be up to date.
func (x executor) putMembers(g guardRow, members []onced.ID) {
	if !slices.Equal(members, g.members) {
		x.PutRow(g.id, g.encoded, newGuardRow(g.id, members...).encoded)
	}
}

// GuardScope is the scope of the rows of guards. No request can name it, because it is not printable.
const GuardScope = "\x7fguard"

// allAccounts is the tenant of the guards that span accounts. It is not the name of a tenant.
const allAccounts = "*"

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

// orderGuardID returns the GuardID of a subject's order, which spans all tenants.
func orderGuardID(s *onced.Subject) onced.ID { return GuardID("", s, s.Pays.Guard()) }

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

// guardSet is a subject, which can be nil, with its GuardIDs. Each of them costs a SHA-256 digest, so a reserve computes
// them once, and passes them on.
type guardSet struct {
	subject *onced.Subject
	ids     []onced.ID
}

func newGuardSet(tenant string, s *onced.Subject) guardSet { return guardSet{s, GuardIDs(tenant, s)} }

// reuseFor is like newGuardSet, but returns g if that has the same subject.
func (g guardSet) reuseFor(tenant string, s *onced.Subject) guardSet {
	if g.subject == s {
		return g
	}
	return newGuardSet(tenant, s)
}

// orderOf is like orderGuardID, but reuses g if that has the same subject.
func (g guardSet) orderOf(s *onced.Subject) onced.ID {
	if g.subject == s {
		return g.ids[len(g.ids)-1]
	}
	return orderGuardID(s)
}

// isCounted reports whether the row has a guard that counts it, whatever the time. r can be nil.
func (r *Row) isCounted() bool {
	e := r.extra()
	return e.Subject.IsGuarded() && r.Phase != PhaseFree && !e.Standing.Declined && !e.Standing.Allowed
}
