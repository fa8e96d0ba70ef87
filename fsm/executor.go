package fsm

import "github.com/onced/onced"

// reader is the table at the time of a command. Its methods cannot change the table.
type reader struct {
	View
	now int64
}

// executor is a reader that can also change the table. Whatever is particular to a command is an argument of its methods.
type executor struct {
	Tx
	reader
}

// find returns the record, or nil if the key is unused. A record that has ended is nil even if it has not
// been deleted yet.
func (x reader) find(id onced.ID) (*Row, error) {
	row, err := x.Row(id)
	if err != nil || row.StateAt(x.now) == onced.StateAbsent {
		return nil, err
	}
	return row, nil
}

// put replaces the record old with row. Either can be nil. It cancels an owner that loses the record, and updates what depends
// on the record: the tenant's counts, its guards, the question about its order, its operation, and its route.
// If old has ended, it is remembered.
func (x executor) put(id onced.ID, old, row *Row) error {
	return x.putGuarded(id, old, row, guardSet{})
}

// putGuarded is put for a caller that has already computed the IDs of the row's guards.
func (x executor) putGuarded(id onced.ID, old, row *Row, known guardSet) error {
	if err := x.keepErased(id, old, row); err != nil {
		return err
	}
	x.keepUnconfirmed(old, row)
	if err := x.remember(id, old); err != nil {
		return err
	}
	if old != nil && (row == nil || row.Owner != old.Owner) {
		if err := x.cancelOwner(id, old.Owner, old.ownerCanceledUntil(x.now)); err != nil {
			return err
		}
	}
	keys, open := countOf(row)
	oldKeys, oldOpen := countOf(old)
	if keys != oldKeys || open != oldOpen {
		counts, err := x.Counts(id.Tenant)
		if err != nil {
			return err
		}
		x.PutCounts(id.Tenant, Counts{Keys: counts.Keys + keys - oldKeys, Open: counts.Open + open - oldOpen})
	}
	if err := x.updateGuards(id, old, row, known); err != nil {
		return err
	}
	if err := x.outdateQuestion(id.Tenant, old, row, known); err != nil {
		return err
	}
	if err := x.wakeAfterStep(id, old, row); err != nil {
		return err
	}
	x.PutRow(id, old, row)
	x.keepLive(row)
	return nil
}

// countOf returns what the row adds to its tenant's counts.
func countOf(row *Row) (keys, open int64) {
	switch {
	case row == nil || row.Phase == PhaseFree:
		return 0, 0
	case row.Settled():
		return 1, 0
	}
	return 1, 1
}

// nextToken returns a number that is larger than all earlier ones, even after a restore.
func (x executor) nextToken() (uint64, error) {
	meta := x.Meta()
	if meta.LastToken >= uint64(onced.MaxToken) {
		return 0, ErrTokensExhausted
	}
	meta.LastToken++
	x.PutMeta(meta)
	return meta.LastToken, nil
}

// CancelMemoryMs is how long a canceled owner is remembered, in milliseconds. It is much longer than
// the deadline of any request (10 s, plus up to 60 s of waiting), so that no late reserve of the
// owner can still be in flight when it is forgotten.
const CancelMemoryMs = 3_600_000

// ownerCanceledUntil returns the time until which the row's owner is canceled if it loses the record
// now. If the record has already expired, the period starts at its expiration, so that it does not
// matter when the record is deleted.
func (r *Row) ownerCanceledUntil(now int64) int64 {
	switch {
	case r.StateAt(now) != onced.StateAbsent:
		return now + CancelMemoryMs
	case r.Settled():
		return r.CompletedAt + CancelMemoryMs
	}
	return r.LeaseUntil + CancelMemoryMs
}

// cancelOwner rejects reserves of the owner until the given time.
func (x executor) cancelOwner(id onced.ID, owner string, until int64) error {
	if owner == "" || until <= x.now {
		return nil
	}
	old, err := x.CanceledUntil(id, owner)
	if err == nil && until > old {
		x.PutCancel(id, owner, old, until)
	}
	return err
}
