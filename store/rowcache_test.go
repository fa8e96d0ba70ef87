package store

import (
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/fsm"
)

// TestCachedRows verifies which rows are in the cache, and for how long. TestTableModel verifies that the cache
// matches the table.
func TestCachedRows(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, d)
	a := id("t", "s", "a")
	row, end := running(1), completed(1, 500, "x")
	tx := d.Table().Begin()
	tx.PutRow(a, nil, row)
	if got, ok := d.table.db.cache.row(a); ok {
		t.Errorf("the cache has the row before Commit: %v", got)
	}
	if err := tx.Commit(1, 1); err != nil {
		t.Fatal(err)
	}
	if got, _ := d.table.db.cache.row(a); got != row {
		t.Errorf("the cached row is %v, expected the committed one", got)
	}
	commit(t, d.Table(), 2, func(tx *Tx) {
		if old, err := tx.Row(a); old != row || err != nil {
			t.Errorf("the row is %p, %v; expected the cached one, %p", old, err, row)
		}
		tx.PutRow(a, row, end)
	})
	if got, ok := d.table.db.cache.row(a); ok {
		t.Errorf("the cache has a settled row: %v", got)
	}
	for i := range uint64(maxCachedRows + 10) {
		commit(t, d.Table(), i+3, func(tx *Tx) { tx.PutRow(keyOf(i), nil, running(i)) })
		if n := len(d.table.db.cache.rows); n > maxCachedRows {
			t.Fatalf("the cache has %d rows, expected at most %d", n, maxCachedRows)
		}
	}
	if n := len(d.table.db.cache.rows); n != 10 {
		t.Errorf("the cache has %d rows after it was full, expected 10", n)
	}
}

// TestCachedOrders verifies that a transaction gets the latest row of an order, or its absence, without reading the table.
func TestCachedOrders(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, d)
	order := id("t", fsm.OrderScope, "a")
	question := func(token uint64) *fsm.Row {
		return &fsm.Row{Phase: fsm.PhaseFree, Extra: &fsm.Extra{Asked: fsm.Asked{Token: token, Until: 500}}}
	}
	var old *fsm.Row
	for i, row := range []*fsm.Row{question(1), question(2), nil, question(3)} {
		commit(t, d.Table(), uint64(i+1), func(tx *Tx) { tx.PutRow(order, old, row) })
		if err := d.table.db.Set(rowKey(nil, order), []byte("unreadable"), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		if got, err := d.Table().Begin().Row(order); got != row || err != nil {
			t.Errorf("after write %d, the row is %v, %v; expected %v", i+1, got, err, row)
		}
		old = row
	}
	last := question(4)
	commit(t, d.Table(), 5, func(tx *Tx) {
		tx.PutRow(order, old, last)
		for i := range maxCachedRows {
			tx.PutRow(id("t", fsm.OrderScope, strconv.Itoa(i)), nil, question(5))
		}
	})
	if got, err := d.Table().Begin().Row(order); got == last || !cmp.Equal(got, last) || err != nil {
		t.Errorf("after the cache was full, the row is %v, %v; expected a copy of %v from the table", got, err, last)
	}
}

// TestCacheAfterRestore verifies that the cache of the old table is not used for the new one.
func TestCacheAfterRestore(t *testing.T) {
	source := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, source)
	a, b := id("t", "s", "a"), id("t", "s", "b")
	commit(t, source.Table(), 9, func(tx *Tx) {
		tx.PutRow(b, nil, running(9))
		tx.PutCancel(b, "o", 0, 70)
	})
	name, err := take(source, 9, 1)
	if err != nil {
		t.Fatal(err)
	}
	d := mustOpenMem(t, vfs.NewMem())
	defer mustClose(t, d)
	commit(t, d.Table(), 1, func(tx *Tx) { tx.PutRow(a, nil, running(1)) })
	if err := install(d, 9, 1, streamOf(t, source, name)); err != nil {
		t.Fatal(err)
	}
	tx := d.Table().Begin()
	defer tx.Close()
	if row, err := tx.Row(a); row != nil || err != nil {
		t.Errorf("a row of the old table: %v, %v", row, err)
	}
	if until, err := tx.CanceledUntil(b, "o"); until != 70 || err != nil {
		t.Errorf("a cancel of the new table: %d, %v", until, err)
	}
	if row, err := tx.Row(b); err != nil || row == nil || row.Phase != fsm.PhaseRunning {
		t.Errorf("a row of the new table: %v, %v", row, err)
	}
}

// TestCachedCounts verifies that a transaction sees the counts of the last commit, and not those of one that was dropped.
func TestCachedCounts(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	for i, want := range []fsm.Counts{{Keys: 1}, {Keys: 2}, {}} {
		commit(t, table, uint64(i+1), func(tx *Tx) { tx.PutCounts("t", want) })
		table.Begin().PutCounts("t", fsm.Counts{Keys: 99})
		if got, err := table.Begin().Counts("t"); got != want || err != nil || table.db.cache.countsOf("t") == nil {
			t.Errorf("Counts() = %+v, %v, want %+v from the cache", got, err, want)
		}
	}
}
