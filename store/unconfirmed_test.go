package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

// TestManyUnconfirmedOrders verifies that a record for which the index had no room appears when the others are gone.
func TestManyUnconfirmedOrders(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	want := func(count int) {
		t.Helper()
		table.db.unconfirmedIDs()
		table.db.filter.builds.Wait()
		if rows, err := table.UnconfirmedOrders(); err != nil || len(rows) != count {
			t.Fatalf("got %d records and %v, want %d", len(rows), err, count)
		}
	}
	want(0)
	row := completed(1, 5, onced.OutcomeHeader)
	row.Extra = &fsm.Extra{Subject: &onced.Subject{Labels: map[string]string{"order": "7"}}, Standing: fsm.Standing{OrderPaid: true, Allowed: true}}
	commit(t, table, 1, func(tx *Tx) {
		raise(tx)
		for i := range uint64(maxUnconfirmed + 1) {
			tx.PutRow(keyOf(i), nil, row)
		}
	})
	want(maxUnconfirmed)
	commit(t, table, 2, func(tx *Tx) {
		for i := range uint64(maxUnconfirmed) {
			tx.PutRow(keyOf(i), row, nil)
		}
	})
	want(1)
}
