package store

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/testenv"
)

func unconfirmedRow(kept bool) *fsm.Row {
	row := completed(1, 5, onced.OutcomeHeader)
	row.Extra = &fsm.Extra{
		Subject:  &onced.Subject{Labels: map[string]string{"order": "7"}},
		Standing: fsm.Standing{OrderPaid: true, Allowed: true, Kept: kept},
	}
	return row
}

func raiseForUnconfirmed(tx *Tx) {
	meta := tx.Meta()
	meta.RaisedLevel = fsm.UnconfirmedLevel
	tx.PutMeta(meta)
}

// wantUnconfirmed waits for the next scan, and verifies the number of unconfirmed orders, and whether a list reads only those.
func wantUnconfirmed(t *testing.T, table *Table, count int, fromIndex bool) {
	t.Helper()
	_, err := table.UnconfirmedOrders()
	must(t, err)
	time.Sleep(2 * time.Second)
	synctest.Wait()
	if rows, err := table.UnconfirmedOrders(); err != nil || len(rows) != count {
		t.Fatalf("got %d records and %v, want %d", len(rows), err, count)
	}
	var read, listed int
	q := ListQuery{Unconfirmed: true, MatchID: func(onced.ID) bool { read++; return true }}
	must(t, table.ListAll(q, func(ListRow) error { listed++; return nil }))
	if listed != count || (read == count) != fromIndex {
		t.Fatalf("a list has read %d records, and has %d; want %d, from the index: %v", read, listed, count, fromIndex)
	}
}

func TestManyUnconfirmedOrders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		const count = 12_000
		table, row := mustOpenMem(t, vfs.NewMem()).Table(), unconfirmedRow(true)
		commit(t, table, 1, func(tx *Tx) {
			raiseForUnconfirmed(tx)
			tx.PutRow(keyOf(count), nil, completed(1, 5, ""))
			for i := range uint64(count) {
				tx.PutRow(keyOf(i), nil, row)
			}
		})
		wantUnconfirmed(t, table, count, true)
		commit(t, table, 2, func(tx *Tx) { tx.PutRow(keyOf(0), row, completed(1, 5, "")) })
		wantUnconfirmed(t, table, count-1, true)
	})
}

// TestOlderUnconfirmedOrders verifies that the index counts only once it is complete, and that the table remembers that.
func TestOlderUnconfirmedOrders(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		table, older := mustOpenMem(t, vfs.NewMem()).Table(), unconfirmedRow(false)
		commit(t, table, 1, func(tx *Tx) { raise(tx); tx.PutRow(keyOf(0), nil, completed(1, 5, "")) })
		wantUnconfirmed(t, table, 0, false)
		commit(t, table, 2, func(tx *Tx) { tx.PutRow(keyOf(1), nil, older) })
		wantUnconfirmed(t, table, 1, false)
		commit(t, table, 3, func(tx *Tx) { raiseForUnconfirmed(tx); tx.PutRow(keyOf(2), nil, unconfirmedRow(true)) })
		wantUnconfirmed(t, table, 2, false)
		commit(t, table, 4, func(tx *Tx) { tx.PutRow(keyOf(1), older, unconfirmedRow(true)) })
		wantUnconfirmed(t, table, 2, true)

		backup, err := table.OpenBackup()
		must(t, err)
		restored := mustOpenMem(t, vfs.NewMem())
		must(t, restored.Restore(backup))
		must(t, backup.Close())
		if !keepsAll(restored.Table().db) {
			t.Error("a copy of the table would read all rows again")
		}
		wantUnconfirmed(t, restored.Table(), 2, true)
	})
}
