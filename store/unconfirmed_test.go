package store

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/internal/disk"
	"github.com/onced/onced/lab/testenv"
)

func unconfirmedRow(completedAt int64) *fsm.Row {
	row := completed(1, completedAt, onced.OutcomeHeader)
	row.Extra = &fsm.Extra{Subject: &onced.Subject{Labels: map[string]string{"order": "7"}}, Standing: fsm.Standing{OrderPaid: true, Allowed: true}}
	return row
}

// wantUnconfirmed waits for the scan, and verifies the number of unconfirmed orders.
func wantUnconfirmed(t *testing.T, table *Table, count int) {
	t.Helper()
	table.db.unconfirmedIDs()
	table.db.filter.builds.Wait()
	if rows, err := table.UnconfirmedOrders(); err != nil || len(rows) != count {
		t.Fatalf("got %d records and %v, want %d", len(rows), err, count)
	}
}

// TestManyUnconfirmedOrders verifies that a record for which the index had no room appears when the others are gone.
func TestManyUnconfirmedOrders(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	want := func(count int) {
		t.Helper()
		wantUnconfirmed(t, table, count)
	}
	want(0)
	row := unconfirmedRow(5)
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

// putUnconfirmed commits an entry with an unconfirmed row, which replaces old.
func putUnconfirmed(t *testing.T, table *Table, index, key uint64, old *fsm.Row) *fsm.Row {
	row := unconfirmedRow(int64(index))
	commit(t, table, index, func(tx *Tx) { raise(tx); tx.PutRow(keyOf(key), old, row) })
	return row
}

// TestUnconfirmedNote verifies that the next start finds all unconfirmed orders, and when it must read all rows for that.
func TestUnconfirmedNote(t *testing.T) {
	for name, tc := range map[string]struct {
		end       func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS // returns the disk of the next start
		count     int
		readsRows bool
	}{
		"a shutdown": {func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS {
			mustClose(t, d)
			return disk
		}, 2, false},
		"a power cut before the last entry is flushed": {func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS {
			must(t, d.Table().Flush())
			putUnconfirmed(t, d.Table(), 4, 3, nil)
			d.table.db.unconfirmed.save()
			return disk.CrashClone(vfs.CrashCloneCfg{})
		}, 2, false},
		"a program that keeps no note": {func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS {
			mustClose(t, d)
			d = mustOpenMem(t, disk) // It does not scan, so its index is incomplete.
			putUnconfirmed(t, d.Table(), 4, 3, nil)
			mustClose(t, d)
			return disk
		}, 3, true},
		"more orders than fit, before the first scan": {func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS {
			mustClose(t, d)
			d = mustOpenMem(t, disk)
			row := unconfirmedRow(50)
			for i, change := range [][2]*fsm.Row{{nil, row}, {row, nil}} { // The last row stays.
				commit(t, d.Table(), uint64(4+i), func(tx *Tx) {
					for n := range uint64(maxUnconfirmed + 1 - i) {
						tx.PutRow(keyOf(100+n), change[0], change[1])
					}
				})
			}
			wantUnconfirmed(t, d.Table(), 3)
			mustClose(t, d)
			return disk
		}, 3, false},
		"a scan that has read a row before its last commit": {func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS {
			x := &d.table.db.unconfirmed
			x.mu.Lock()
			x.add(keyOf(1), unconfirmedRow(1))
			x.mu.Unlock()
			mustClose(t, d)
			return disk
		}, 2, false},
		"a damaged note": {func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS {
			mustClose(t, d)
			must(t, flipByte(d.files, d.files.path(unconfirmedFile)))
			return disk
		}, 2, true},
		"a copy from another node": {func(t *testing.T, d *Dir, disk *vfs.MemFS) vfs.FS {
			other := mustOpenMem(t, vfs.NewMem()).Table()
			putUnconfirmed(t, other, 1, 7, nil)
			backup, err := other.OpenBackup()
			must(t, err)
			must(t, errors.Join(d.Restore(backup), backup.Close()))
			mustClose(t, d)
			return disk
		}, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfs.NewCrashableMem()
			d := mustOpenMem(t, disk)
			wantUnconfirmed(t, d.Table(), 0)
			first := putUnconfirmed(t, d.Table(), 1, 1, nil)
			putUnconfirmed(t, d.Table(), 2, 2, nil)
			putUnconfirmed(t, d.Table(), 3, 1, first) // It is due at another time now.

			table := mustOpenMem(t, tc.end(t, d, disk)).Table()
			if readsRows := table.db.unconfirmed.noted == nil; readsRows != tc.readsRows {
				t.Errorf("the start reads all rows: %t", readsRows)
			}
			wantUnconfirmed(t, table, tc.count)
		})
	}
}

// TestNewClusterDropsUnconfirmedNote covers a copy of a running node, whose note can be ahead of both its table and its log.
func TestNewClusterDropsUnconfirmedNote(t *testing.T) {
	d := mustOpen(t, t.TempDir())
	putUnconfirmed(t, d.Table(), 1, 1, nil)
	ahead, err := disk.Seal(unconfirmedNote{Table: tableName(1), Applied: 2})
	must(t, err)
	must(t, d.files.replace(d.files.path(unconfirmedFile), ahead))
	_, err = d.CreateCluster(NewCluster{ClusterID: "new", NodeID: "n1", ServerID: "n1/1", Address: "127.0.0.1:1"})
	must(t, err)
	mustClose(t, d)
	wantUnconfirmed(t, mustOpen(t, d.files.root).Table(), 1)
}

// TestFlushSavesUnconfirmedNote verifies that a node that is killed later has a note for its table.
func TestFlushSavesUnconfirmedNote(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		disk := vfs.NewCrashableMem()
		table := mustOpenMem(t, disk).Table()
		wantUnconfirmed(t, table, 0)
		putUnconfirmed(t, table, 1, 1, nil)
		must(t, table.flushUpTo(2, 1))
		synctest.Wait()
		table = mustOpenMem(t, disk.CrashClone(vfs.CrashCloneCfg{})).Table()
		if note := table.db.unconfirmed.noted; note == nil || len(note.Due) != 1 {
			t.Errorf("the note is %+v, want one with the row", note)
		}
	})
}
