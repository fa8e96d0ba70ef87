package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/onced/onced"
)

// This file implements spec §3.16: when a guard refuses a key, and which records it has to look at.

// GuardLevel is the feature level from which rows have labels and guards.
const GuardLevel = 7

// Standing is what guards need to know about a record, apart from its state.
type Standing struct {
	Declined bool // see onced.Record
	Allowed  bool
	// RanOutsideSteps keeps Row.EarlierMayHaveRun from before the first step, which sets that in any case.
	RanOutsideSteps bool
	LateResponse    bool // see expectLateResponse
	// Shared means that a guard of the record may have other members, or may have dropped it. Otherwise, the record can leave
	// its guards without reading them, which would be the largest cost of its expiration.
	Shared   bool
	Overrode Outcome // the refusal that the reserve has ignored, or 0

	OrderPaid, OrderFailed bool // see onced.Record.OrderStatus; they need OrderLevel

	// These fields need OrderPaid and UnconfirmedLevel.
	Kept    bool // the retention does not run until the row is erased; see keepUnconfirmed
	Checked bool // an operator has checked the order
}

// checkGuards refuses a key that another record blocks. For a payment, it leaves the order to checkOrder. It also leaves all
// unknown records to checkAfterAnswer, because the answer about the order may free them.
func (x executor) checkGuards(r *request) (*Row, Outcome, error) {
	if r.nextSubject() == nil || r.ObserveGuards || r.dependsOnOrder() {
		return nil, proceed, nil
	}
	p, err := x.paymentToCheck(r)
	if err != nil {
		return nil, 0, err
	}
	o, err := x.findObstacle(r, p.order())
	if err != nil || o.outcome == proceed || p != nil && o.outcome == OutcomeGuardUnknown {
		return nil, proceed, err
	}
	return x.refuse(o, p.order()), o.outcome, nil
}

// wouldRefuse returns the refusal that a reserve ignores because it only observes its guards, or 0.
func (x reader) wouldRefuse(r *request) (Outcome, error) {
	if !r.ObserveGuards {
		return 0, nil
	}
	p, err := x.paymentToCheck(r)
	if err != nil {
		return 0, err
	}
	o, err := x.findObstacle(r, p.order())
	if err != nil || p == nil {
		return o.outcome, err
	}
	v, err := x.judgeOrder(p, r.id)
	return max(o.outcome, v.outcome.ofGuard()), err
}

// nextSubject returns the labels and guards for the next attempt, or nil. A record keeps its first guards, unless the reserve
// adds an order, because an attempt must not run outside its order.
func (r *request) nextSubject() *onced.Subject {
	if was := r.row.subject(); !r.isUnused() && was.IsGuarded() && (was.HasOrder() || !r.guards.subject.HasOrder()) {
		return was
	}
	return r.guards.subject
}

// findObstacle returns the record that causes the most final refusal, or the outcome proceed. skipGuard can be noID.
func (x reader) findObstacle(r *request, skipGuard onced.ID) (worst obstacle, _ error) {
	s := r.nextSubject()
	for i, guard := range r.guards.reuseFor(r.id.Tenant, s).ids {
		if guard == skipGuard {
			continue
		}
		others, err := x.members(guard, r.id)
		if err != nil {
			return worst, err
		}
		more, err := x.membersOfTwin(guard, r.id)
		if err != nil {
			return worst, err
		}
		for _, other := range append(others, more...) {
			g := slices.Compact(s.Guards())[i]
			if outcome := other.refusal(x.now, g == s.OncePer || g != s.OneAtATime); outcome > worst.outcome {
				worst = obstacle{other, g, outcome}
			}
		}
	}
	if worst.outcome == OutcomeGuardDone {
		return worst, nil
	}
	if remembered, err := x.findRemembered(r, s); remembered.outcome != proceed || err != nil {
		return remembered, err
	}
	return worst, nil
}

// obstacle is a record for which a guard refuses another key.
type obstacle struct {
	member
	guard   onced.Guard
	outcome Outcome
}

// refusal returns the outcome of another key's reserve, or proceed if the member does not stop it. The larger the outcome, the
// less there is to wait for. once is false for one_at_a_time.
func (m member) refusal(now int64, once bool) Outcome {
	switch {
	case m.idle:
		return proceed
	case m.row.Settled() && once:
		return OutcomeGuardDone
	case m.row.Settled():
		return proceed
	case m.goesOn:
	case m.row.Phase == PhaseUnknown || m.row.LeaseExpired(now):
		return OutcomeGuardUnknown
	}
	return OutcomeGuardRunning
}

// refuse returns the Result.Row for an obstacle, and makes the obstacle's lookup or resume due. paying is the guard of the
// order that the refused key is waiting to pay, or noID.
func (x executor) refuse(o obstacle, paying onced.ID) *Row {
	e := o.row.extra()
	beingAsked := e.Asked.Token != 0 && x.now < e.Asked.Until
	if o.outcome == OutcomeGuardUnknown && e.Lookup != nil && !e.Asked.Wanted && !beingAsked {
		wanted := *o.row
		wanted.edit().Asked.Wanted = true
		x.PutRow(o.id, o.row, &wanted)
	}
	if e.Named != nil {
		x.wakeObstacle(o.member, paying)
	}
	shown := *x.Meta().InGap(o.row)
	shown.edit().Subject = &onced.Subject{OncePer: o.guard}
	return &shown
}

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

// accountsOf returns allAccounts in the service of a tenant.
func accountsOf(tenant string) string { return onced.FullTenant(onced.ServiceOf(tenant), allAccounts) }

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
		tenant = accountsOf(tenant)
	}
	prefix := LabelPrefix(s.Labels[g.Label])
	return onced.ID{Tenant: tenant, Scope: GuardScope, Key: onced.Key(s.AppendDigest(append(make([]byte, 0, 32), prefix[:]...), g))}
}

// orderGuardID returns the GuardID of a subject's order, which spans the service of the tenant.
func orderGuardID(tenant string, s *onced.Subject) onced.ID {
	return GuardID(tenant, s, s.Pays.Guard())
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
func (g guardSet) orderOf(tenant string, s *onced.Subject) onced.ID {
	if g.subject == s {
		return g.ids[len(g.ids)-1]
	}
	return orderGuardID(tenant, s)
}

// isCounted reports whether the row has a guard that counts it, whatever the time. r can be nil.
func (r *Row) isCounted() bool {
	e := r.extra()
	return e.Subject.IsGuarded() && r.Phase != PhaseFree && !e.Standing.Declined && !e.Standing.Allowed
}

// This part keeps the members of each guard up to date (spec §3.16, "Counted records").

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
	if guard.Tenant == own.Tenant {
		guard.Tenant = accountsOf(own.Tenant)
	} else {
		guard.Tenant = own.Tenant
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
	isJoining := func(id onced.ID) bool { return id == joining.id }
	if err := x.retire(slices.DeleteFunc(slices.Clone(g.members), isJoining)...); err != nil { // The guard is about to drop them.
		return err
	}
	if g, err = x.readGuard(guard); err != nil {
		return err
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
