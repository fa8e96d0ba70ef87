package store

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/onced/onced/fsm"
)

// putThree adds a row, a value, and a canceled owner.
func putThree(tx *Tx, n uint64) {
	tx.PutRow(keyOf(n), nil, completed(n, int64(n), encodedResponse))
	tx.PutValue(keyOf(n), nil, &fsm.Value{Data: []byte("v")})
	tx.PutCancel(keyOf(n), "o", 0, 5)
}

// lacked returns how many of the keys of putThree the filter rules out, for the numbers from first to last.
func lacked(table *Table, first, last uint64) (count int) {
	for n := first; n <= last; n++ {
		for _, key := range [][]byte{idKey(nil, spaceRow, keyOf(n)), idKey(nil, spaceValue, keyOf(n)), cancelKey(nil, keyOf(n), "o")} {
			if table.db.filter.lacks(key) {
				count++
			}
		}
	}
	return count
}

// rebuildSoon makes the next commit start a build, unless one is running.
func rebuildSoon(table *Table) {
	f := &table.db.filter
	f.mu.Lock()
	defer f.mu.Unlock()
	f.left = 0
}

// TestFilterHasEveryKey adds keys during one build after another, each of which takes several steps.
func TestFilterHasEveryKey(t *testing.T) {
	fs := vfs.NewMem()
	d := mustOpenMem(t, fs)
	last := uint64(2*scanStep + 1)
	commit(t, d.Table(), 1, func(tx *Tx) {
		for n := range last {
			putThree(tx, n+1)
		}
	})
	mustClose(t, d)
	table := mustOpenMem(t, fs).Table()
	if n := lacked(table, 1, last); n != 0 {
		t.Fatalf("before its first build, the filter lacks %d keys", n)
	}
	for range 5 {
		before := table.db.filter.current.Load()
		limit := last + scanStep // On a busy machine, the keys would otherwise outgrow the filter.
		for rebuildSoon(table); table.db.filter.current.Load() == before; {
			if last++; last > limit {
				table.db.filter.builds.Wait()
			}
			commit(t, table, last, func(tx *Tx) { putThree(tx, last) })
		}
		if n := lacked(table, 1, last); n != 0 {
			t.Fatalf("the filter lacks %d of %d keys", n, 3*last)
		}
	}
	if n := lacked(table, last+1, last+1000); n < 2900 {
		t.Errorf("the filter rules out only %d of 3000 absent keys", n)
	}
}

// TestFilterForgets checks that a table whose keys come and go replaces its filter by itself.
func TestFilterForgets(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	commit(t, table, 1, func(*Tx) {})
	table.db.filter.builds.Wait()
	const keys = 1000
	table.db.filter.left = 2 * keys // as in a table of that size
	commit(t, table, 2, func(tx *Tx) {
		for n := range uint64(keys) {
			tx.PutCancel(keyOf(n), "o", 0, 5)
		}
	})
	if n := lacked(table, 0, keys-1); n != 2*keys {
		t.Fatalf("the filter lacks %d keys, expected only the %d rows and values", n, 2*keys)
	}
	commit(t, table, 3, func(tx *Tx) {
		for n := range uint64(keys) {
			tx.PutCancel(keyOf(n), "o", 5, 0)
		}
	})
	table.db.filter.builds.Wait()
	if n := lacked(table, 0, keys-1); n != 3*keys {
		t.Errorf("the filter still has %d deleted keys", 3*keys-n)
	}
}

func TestFilterStaysWithinTheCache(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	commit(t, table, 1, func(tx *Tx) { tx.PutCounts("t", fsm.Counts{Keys: 1e9}); putThree(tx, 1) })
	table.db.filter.builds.Wait()
	if size := 8 * int64(len(table.db.filter.current.Load().words)); size > table.opts.cacheBytes/2 || lacked(table, 1, 1) != 0 {
		t.Errorf("with a cache of %d bytes, the filter has %d bytes and lacks %d keys", table.opts.cacheBytes, size, lacked(table, 1, 1))
	}
}

// TestNewKeysReadNoRows verifies that a table without a filter, as after a start, does not read the disk for each new key.
// If the cache is too small for Pebble's filters, it must read the rows instead, because their blocks are much smaller.
func TestNewKeysReadNoRows(t *testing.T) {
	const stored, looked = 20_000, 1000
	disk := vfs.NewMem()
	d := mustOpenMem(t, disk)
	for half := range uint64(2) { // Two overlapping files are merged into the last level.
		commit(t, d.Table(), half+1, func(tx *Tx) {
			for n := half; n < stored; n += 2 {
				tx.PutRow(keyOf(n), nil, completed(n, int64(n), encodedResponse))
			}
			tx.PutCounts("t", fsm.Counts{Keys: stored})
		})
		must(t, d.Table().Flush())
	}
	must(t, d.Table().Purge(t.Context(), silent))
	mustClose(t, d)

	for _, room := range []int64{2 * stored, stored} {
		d := mustOpenMem(t, disk)
		table := d.Table()
		table.db.filter.maxBytes.Store(room)
		_, err := table.db.countFiltered() // A build begins with this.
		must(t, err)
		blocks := func() int64 { return table.db.DB.Metrics().BlockCache.Count }
		before := blocks()
		for n := range uint64(looked) {
			absent := id("t", "", fmtKey(n*stored/looked)+"-new")
			if row, err := table.Row(absent); row != nil || err != nil {
				t.Fatalf("Row(%q) = %v, %v", absent, row, err)
			}
		}
		if read := blocks() - before; (read > 30) != (room == stored) {
			t.Errorf("with room for %d bytes, %d new keys have read %d blocks", room, looked, read)
		}
		for n := range uint64(stored) {
			if row, err := table.Row(keyOf(n)); row == nil {
				t.Fatalf("row %d is missing: %v", n, err)
			}
		}
		mustClose(t, d)
	}
}

// TestFilterLendsItsRoom verifies that Pebble's cache of blocks grows with the number of keys, but only within the limit.
func TestFilterLendsItsRoom(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	commit(t, table, 1, func(tx *Tx) {
		for n := range uint64(2000) {
			tx.PutRow(keyOf(n), nil, completed(n, int64(n), strings.Repeat("x", 4000)))
		}
	})
	must(t, table.Flush())
	f := &table.db.filter
	f.builds.Wait()
	const limit = 2 << 20
	f.maxBytes.Store(limit)
	cached := func(keys int) int64 {
		f.lend(keys)
		must(t, table.db.scan(spaceRow, func(_, _ []byte) error { return nil }))
		return f.blocks.Size()
	}
	few, many, fewAgain := cached(0), cached(1e9), cached(0)
	if many < few+limit/2 || many > few+limit*3/2 || fewAgain > few+limit/4 {
		t.Errorf("the cache has %d bytes, then %d with room for %d more, and then %d", few, many, limit, fewAgain)
	}
}
