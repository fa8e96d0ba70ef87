// Package fsmtest provides the key table and a [onced.Keeper] in memory, for tests. Package fsm makes
// all decisions, so that a test against them is also a test of the state machine.
package fsmtest

import (
	"cmp"
	"maps"
	"slices"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/stored"
)

// Table is a key table in memory. Writes take effect immediately. It is not safe for concurrent use.
type Table struct {
	rows      map[onced.ID]*fsm.Row
	cancels   map[canceledOwner]int64
	values    map[onced.ID]*fsm.Value
	sessions  map[string]*fsm.Session
	decisions map[fsm.DueItem]*admin.Decision
	counts    map[string]fsm.Counts
	memos     map[stored.Memo]string // the keys have no Value
	meta      fsm.Meta
}

type canceledOwner struct {
	id    onced.ID
	owner string
}

var _ fsm.Tx = (*Table)(nil)

// NewTable returns an empty table.
func NewTable() *Table {
	return &Table{
		rows: map[onced.ID]*fsm.Row{}, cancels: map[canceledOwner]int64{}, counts: map[string]fsm.Counts{},
		values: map[onced.ID]*fsm.Value{}, sessions: map[string]*fsm.Session{},
		decisions: map[fsm.DueItem]*admin.Decision{}, memos: map[stored.Memo]string{},
	}
}

// Clone returns a copy of the table.
func (t *Table) Clone() *Table {
	c := &Table{
		rows: maps.Clone(t.rows), cancels: maps.Clone(t.cancels), values: maps.Clone(t.values), counts: maps.Clone(t.counts),
		decisions: maps.Clone(t.decisions), sessions: map[string]*fsm.Session{}, memos: maps.Clone(t.memos), meta: t.meta,
	}
	for name, s := range t.sessions { // Sessions are modified in place.
		c.sessions[name] = new(*s)
	}
	return c
}

// Row implements fsm.View.
func (t *Table) Row(id onced.ID) (*fsm.Row, error) { return t.rows[id], nil }

// CanceledUntil implements fsm.View.
func (t *Table) CanceledUntil(id onced.ID, owner string) (int64, error) {
	return t.cancels[canceledOwner{id, owner}], nil
}

// Value implements fsm.View.
func (t *Table) Value(id onced.ID) (*fsm.Value, error) { return t.values[id], nil }

// Session implements fsm.View.
func (t *Table) Session(name string) (*fsm.Session, error) { return t.sessions[name], nil }

// Counts implements fsm.View.
func (t *Table) Counts(tenant string) (fsm.Counts, error) { return t.counts[tenant], nil }

// Attached implements fsm.View. This table never detaches a row.
func (t *Table) Attached(_ onced.ID, row *fsm.Row) (*fsm.Row, error) { return row, nil }

// Memo implements fsm.View.
func (t *Table) Memo(day stored.Day, name string) (value string, exists bool, _ error) {
	value, exists = t.memos[stored.Memo{Day: day, Name: name}]
	return value, exists && t.meta.Memory.Keeps(day), nil
}

// Memos implements fsm.View.
func (t *Table) Memos(name string) (memos []stored.Memo, _ error) {
	for _, day := range t.meta.Memory.Days() {
		if value, exists, _ := t.Memo(day, name); exists {
			memos = append(memos, stored.Memo{Day: day, Name: name, Value: value})
		}
	}
	return memos, nil
}

// AllMemos returns the memos in the order of day and name.
func (t *Table) AllMemos() (memos []stored.Memo) {
	for m, value := range t.memos {
		if t.meta.Memory.Keeps(m.Day) {
			memos = append(memos, stored.Memo{Day: m.Day, Name: m.Name, Value: value})
		}
	}
	slices.SortFunc(memos, func(a, b stored.Memo) int { return cmp.Or(cmp.Compare(a.Day, b.Day), cmp.Compare(a.Name, b.Name)) })
	return memos
}

// PutMemo implements fsm.Tx.
func (t *Table) PutMemo(m stored.Memo, exists bool) {
	key := stored.Memo{Day: m.Day, Name: m.Name}
	if exists {
		t.memos[key] = m.Value
	} else {
		delete(t.memos, key)
	}
}

// Meta implements fsm.View.
func (t *Table) Meta() fsm.Meta { return t.meta }

// Due implements fsm.View.
func (t *Table) Due(now int64, limit int) ([]fsm.DueItem, error) {
	var due []fsm.DueItem
	for id, row := range t.rows {
		if at := row.Due(); at != 0 && at <= now {
			due = append(due, fsm.DueItem{At: at, ID: id})
		}
	}
	for c, until := range t.cancels {
		if until <= now {
			due = append(due, fsm.DueItem{At: until, ID: c.id, Owner: c.owner})
		}
	}
	for id, v := range t.values {
		if at := v.DueAt; at != 0 && at <= now {
			due = append(due, fsm.DueItem{At: at, Value: true, ID: id})
		}
	}
	for name, s := range t.sessions {
		if s.ExpiresAt <= now {
			due = append(due, fsm.DueItem{At: s.ExpiresAt, Session: name})
		}
	}
	for item := range t.decisions {
		if item.At <= now {
			due = append(due, item)
		}
	}
	slices.SortFunc(due, func(a, b fsm.DueItem) int {
		return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(kindOf(a), kindOf(b)), cmp.Compare(a.Session, b.Session),
			cmp.Compare(a.Decision, b.Decision), compareIDs(a.ID, b.ID), cmp.Compare(a.Owner, b.Owner))
	})
	return due[:min(len(due), limit)], nil
}

// kindOf returns the position of an item among those that are due at the same time.
func kindOf(item fsm.DueItem) int {
	switch {
	case item.Value:
		return 0
	case item.Session != "":
		return 1
	case item.Decision != 0:
		return 2
	}
	return 3
}

// PutValue implements fsm.Tx.
func (t *Table) PutValue(id onced.ID, _, v *fsm.Value) { put(t.values, id, v) }

// PutSession implements fsm.Tx.
func (t *Table) PutSession(name string, s *fsm.Session, _ int) { put(t.sessions, name, s) }

// PutDecision implements fsm.Tx.
func (t *Table) PutDecision(item fsm.DueItem, d *admin.Decision) { put(t.decisions, item, d) }

// Decisions returns all decisions, newest first.
func (t *Table) Decisions() []admin.Decision {
	items := slices.SortedFunc(maps.Keys(t.decisions), func(a, b fsm.DueItem) int { return cmp.Compare(b.Decision, a.Decision) })
	decisions := make([]admin.Decision, len(items))
	for i, item := range items {
		decisions[i] = *t.decisions[item]
	}
	return decisions
}

// PutRow implements fsm.Tx.
func (t *Table) PutRow(id onced.ID, _, row *fsm.Row) { put(t.rows, id, row) }

// PutCancel implements fsm.Tx.
func (t *Table) PutCancel(id onced.ID, owner string, _, until int64) {
	put(t.cancels, canceledOwner{id, owner}, until)
}

// PutCounts implements fsm.Tx.
func (t *Table) PutCounts(tenant string, c fsm.Counts) { put(t.counts, tenant, c) }

// PutMeta implements fsm.Tx.
func (t *Table) PutMeta(m fsm.Meta) { t.meta = m }

// put sets m[k] to v, or deletes it if v is the zero value.
func put[K, V comparable](m map[K]V, k K, v V) {
	var zero V
	if v == zero {
		delete(m, k)
		return
	}
	m[k] = v
}

// IDs returns the ID of every record, in the order of tenant, scope, and key.
func (t *Table) IDs() []onced.ID { return slices.SortedFunc(maps.Keys(t.rows), compareIDs) }

func compareIDs(a, b onced.ID) int {
	return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.Key, b.Key))
}
