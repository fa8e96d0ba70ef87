package store

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/faultfs"
)

// compacted returns a table with rows for the entries 2, 4, ..., all of them in the last level.
func compacted(t *testing.T, fs vfs.FS, last uint64) *Dir {
	t.Helper()
	d := mustOpenMem(t, fs)
	commit(t, d.Table(), 1, func(tx *Tx) {
		for i := uint64(2); i <= last; i += 2 {
			tx.PutRow(keyOf(i), nil, completed(i, int64(i), strings.Repeat("body", 100)))
		}
	})
	if err := d.Table().Flush(); err != nil {
		t.Fatal(err)
	}
	if err := d.Table().db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	m := d.Table().db.Metrics()
	if all, lowest := m.Total().TablesCount, m.Levels[6].TablesCount; all != lowest || lowest == 0 {
		t.Fatalf("%d of %d files are in the last level", lowest, all)
	}
	return d
}

// TestNewKeysReadNoBlock verifies that looking up keys that do not exist hardly ever reaches Pebble.
func TestNewKeysReadNoBlock(t *testing.T) {
	const last = 4000
	table := compacted(t, vfs.NewMem(), last).Table()
	table.db.filter.builds.Wait()
	blocks := func() int64 { m := table.db.Metrics().BlockCache; return m.Hits + m.Misses }
	before, tx := blocks(), table.Begin()
	for i := uint64(3); i < last; i += 2 {
		inTx, err1 := tx.Row(keyOf(i))
		inTable, err2 := table.Row(keyOf(i))
		if inTx != nil || inTable != nil || err1 != nil || err2 != nil {
			t.Fatalf("Row of nothing = %v, %v and %v, %v", inTx, err1, inTable, err2)
		}
	}
	if read := blocks() - before; read > last/10 {
		t.Errorf("%d lookups read %d blocks", last, read)
	}
}

func TestLookUpsOfATx(t *testing.T) {
	const last = 400
	d := compacted(t, vfs.NewMem(), last)
	commit(t, d.Table(), 2, func(tx *Tx) { // newer than the last level
		tx.PutRow(keyOf(100), completed(100, 100, strings.Repeat("body", 100)), completed(1000, 1000, "newer"))
		tx.PutRow(keyOf(200), completed(200, 200, strings.Repeat("body", 100)), nil)
	})
	tx := d.Table().Begin()
	for i := uint64(last); i > 0; i-- { // key-1 is a prefix of key-10
		want, err := d.Table().Row(keyOf(i))
		if err != nil {
			t.Fatal(err)
		}
		if present := i%2 == 0 && i != 200; (want != nil) != present {
			t.Fatalf("row of entry %d: %v", i, want)
		}
		got, err := tx.Row(keyOf(i))
		if diff := cmp.Diff(want, got); diff != "" || err != nil {
			t.Errorf("row of entry %d: %v, %s", i, err, diff)
		}
	}
	if _, err := tx.Row(id("t", "", "a\x00b")); err == nil || !strings.Contains(err.Error(), "invalid ID") {
		t.Errorf("a zero byte in a key: %v", err)
	}
	if err := errors.Join(tx.Close(), tx.Close()); err != nil { // without Commit
		t.Error(err)
	}
	mustClose(t, d) // fails if an iterator is still open
}

// TestLookUpThatFails verifies that an unreadable row is not taken for a missing one.
func TestLookUpThatFails(t *testing.T) {
	const last = 4000
	disk := vfs.NewMem()
	mustClose(t, compacted(t, disk, last))
	var failing atomic.Bool
	d, err := openMem(t, faultfs.New(disk, func(op faultfs.Op) error {
		if failing.Load() && strings.HasSuffix(op.Path, ".sst") && op.Kind == errorfs.OpFileReadAt {
			return errorfs.ErrInjected
		}
		return nil
	}), func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	tx := d.Table().Begin()
	defer tx.Close()
	for i := uint64(2); i <= 20; i += 2 {
		if row, err := tx.Row(keyOf(i)); row == nil || err != nil {
			t.Fatalf("row of entry %d: %v, %v", i, row, err)
		}
	}
	failing.Store(true)
	failed := 0
	for i := uint64(100); i <= last; i += 2 {
		row, err := tx.Row(keyOf(i))
		if err != nil {
			failed++
		} else if row == nil {
			t.Fatalf("the row of entry %d is missing", i)
		}
	}
	if failed == 0 {
		t.Error("no lookup failed, though no file could be read")
	}
}

func TestCommitAfterPanic(t *testing.T) {
	dir, err := Open(t.TempDir(), Options{Fatal: func(err error) { t.Error(err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	func() {
		defer func() { _ = recover() }()
		tx := dir.Table().Begin()
		tx.PutCounts("acme", fsm.Counts{Keys: 1})
		tx.putValues = append(tx.putValues, nil)
		t.Errorf("Commit returned %v, want a panic", tx.Commit(1, 1))
	}()
	if err := dir.Table().Begin().Commit(1, 1); err != nil {
		t.Fatal(err)
	}
	if counts, err := dir.Table().Begin().Counts("acme"); err != nil || counts != (fsm.Counts{}) {
		t.Errorf("got %+v, %v; want nothing of the failed commit", counts, err)
	}
}

type tenMiBFree struct{ vfs.FS }

func (tenMiBFree) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: 10 << 20, TotalBytes: 256 << 20}, nil
}

func TestConcurrentWritesDoNotShareSpace(t *testing.T) {
	b := &ballast{files: files{FS: tenMiBFree{vfs.NewMem()}}}
	done := b.claim(8 << 20)
	if b.makeRoom(2<<20, 0) {
		t.Error("a write can take the room of a segment that is being allocated")
	}
	if done(); !b.makeRoom(2<<20, 0) {
		t.Error("the claim outlasts its write")
	}
}

// TestTxKeepsFewLargeResponses also verifies that a row that was not kept can still be deleted.
func TestTxKeepsFewLargeResponses(t *testing.T) {
	const rows = 20
	table := mustOpenMem(t, vfs.NewMem()).Table()
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(fsm.Meta{RaisedLevel: fsm.Version, ClusterID: "c"})
		for i := range uint64(rows) {
			tx.PutRow(keyOf(i), nil, completed(i+1, 100, strings.Repeat("x", 1<<20)))
		}
	})
	commit(t, table, 2, func(tx *Tx) {
		var last *fsm.Row
		for i := range uint64(rows) {
			var err error
			if last, err = tx.Row(keyOf(i)); err != nil || len(last.Response) != 1<<20 {
				t.Fatalf("row %d: %v", i, err)
			}
		}
		if len(tx.rows) != 16 {
			t.Errorf("the transaction keeps %d rows", len(tx.rows))
		}
		tx.PutRow(keyOf(rows-1), last, nil)
	})
	if row, err := table.Row(keyOf(rows - 1)); row != nil || err != nil {
		t.Errorf("the deleted row exists, or has the error %v", err)
	}
}
