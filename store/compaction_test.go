package store

import (
	"bytes"
	"math"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/onced/onced/fsm"
)

// TestFileEndFollowsStart checks what Pebble requires: a file ends after its first key.
func TestFileEndFollowsStart(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		times := rapid.OneOf(rapid.Int64(), rapid.SampledFrom([]int64{math.MinInt64, 0, math.MaxInt64}))
		start := appendTime(nil, rapid.ByteRange('a', 'e').Draw(rt, "space"), times.Draw(rt, "at"))
		start = append(start, 0xff)[:rapid.IntRange(1, timeKeyBytes+1).Draw(rt, "length")]
		if end := fileEnd(start, times.Draw(rt, "now")); end != nil && bytes.Compare(end, start) <= 0 {
			rt.Fatalf("a file from %q ends at %q", start, end)
		}
	})
}

// TestFlushSeparatesRetentions checks that no file spans the rows of two retentions, or rows and their pointers.
func TestFlushSeparatesRetentions(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	const day = 86_400_000
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: 50 * day})
		for n, retention := range []int64{day, day + 1, 30 * day, 30*day + 1} {
			row := completed(1, 50*day, encodedResponse)
			row.Retention = retention
			tx.PutRow(keyOf(uint64(n)), nil, row)
		}
	})
	if err := table.Flush(); err != nil {
		t.Fatal(err)
	}
	if files := table.db.Metrics().Total().TablesCount; files != 3 {
		t.Errorf("the table has %d files, expected one for each retention and one for the rest", files)
	}
}

// TestFlushSeparatesDeletedRange checks that new rows do not share a file with a deleted range. That file would overlap all
// rows in between.
func TestFlushSeparatesDeletedRange(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	const now = 1 << 40
	table.writer.removed = dropAfter
	table.db.dueFloor = now
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: now})
		tx.PutRow(keyOf(1), nil, largeRow(1, now, "x"))
	})
	if err := table.Flush(); err != nil {
		t.Fatal(err)
	}
	levels, err := table.db.SSTables()
	if err != nil {
		t.Fatal(err)
	}
	var starts []string
	for _, file := range slices.Concat(levels...) {
		if first := file.Smallest.UserKey; len(first) >= timeKeyBytes && first[0] <= spaceDue && decodeTime(first) > now {
			starts = append(starts, string(first[0]))
		}
	}
	if slices.Sort(starts); !slices.Equal(starts, []string{"b", "d"}) {
		t.Errorf("files begin with the new row in the spaces %q, expected b and d", starts)
	}
}

// TestDropPastKeepsWhatIsLeft expires enough rows for a range to be deleted, but not all that are due.
func TestDropPastKeepsWhatIsLeft(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	const rows, late = dropAfter + 10, dropAfter + 11
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: 1 << 40})
		for n := range uint64(rows) {
			tx.PutRow(keyOf(n), nil, largeRow(n, int64(n/4), "x"))
		}
	})
	expire := func(index uint64, limit int, then func(*Tx)) {
		commit(t, table, index, func(tx *Tx) {
			items, err := tx.Due(math.MaxInt64, limit)
			if err != nil {
				t.Fatal(err)
			}
			for _, item := range items {
				old, _ := tx.Row(item.ID)
				tx.PutRow(item.ID, old, nil)
			}
			then(tx)
		})
	}
	expire(2, dropAfter-3, func(*Tx) {})
	expire(3, 5, func(tx *Tx) { tx.PutRow(keyOf(late), nil, largeRow(late, 500, "x")) }) // It is due before those that were just removed.
	if table.writer.removed != 0 {
		t.Fatal("no range was deleted")
	}
	must(t, table.PurgeExpired(t.Context(), silent)) // It deletes another range.
	left := 0
	err := table.ListAll(ListQuery{}, func(ListRow) error { left++; return nil })
	if _, responses := countKeys(t, table); err != nil || left != 9 || responses != 9 {
		t.Errorf("%d rows and %d responses are left, %v; expected 9", left, responses, err)
	}
}

// TestDeletedRangeAfterOpen expects one file for each space. If the clock started at zero, fileEnd would create dozens.
func TestDeletedRangeAfterOpen(t *testing.T) {
	fs := vfs.NewMem()
	d := mustOpenMem(t, fs)
	commit(t, d.Table(), 1, func(tx *Tx) { tx.PutMeta(fsm.Meta{RaisedLevel: layoutLevel, Clock: 1 << 40}) })
	must(t, d.Table().Flush())
	mustClose(t, d)
	table := mustOpenMem(t, fs).Table()
	must(t, table.dropPast())
	must(t, table.Flush())
	if files := table.db.Metrics().Levels[0].TablesFlushed; files != 2 {
		t.Errorf("the flush wrote %d files, want 2", files)
	}
}
