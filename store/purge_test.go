package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/leaks"
)

// card returns a text that occurs only where a test has put it.
func card(n uint64) string { return fmt.Sprintf("4242%012d", n*7919) }

// cardRow returns a row whose response has a card, and compresses so well that only a decoded block shows it.
func cardRow(n uint64, size int) *fsm.Row {
	return completed(n, int64(1_000_000+n), "4242 0000 "+card(n)[:12]+strings.Repeat("x", size)+card(n))
}

func search(t *testing.T, texts []string, roots ...string) []string {
	t.Helper()
	found, err := leaks.Search(texts, roots...)
	if err != nil {
		t.Fatal(err)
	}
	return found.Texts()
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func silent(string) {}

// TestPurge overwrites and deletes rows at random, between flushes and compactions, and while readers hold old values.
func TestPurge(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		path, rng := t.TempDir(), rand.New(rand.NewPCG(seed, 38))
		d := mustOpen(t, path)
		table, rows, index := d.Table(), map[uint64]uint64{}, uint64(0)
		var all []string
		for round := range 8 {
			reader := table.db.NewSnapshot()
			for i := range 20 {
				key := rng.Uint64N(40)
				index++
				commit(t, table, index, func(tx *Tx) {
					tx.PutMeta(fsm.Meta{RaisedLevel: fsm.Version})
					old, err := tx.Row(keyOf(key))
					must(t, err)
					if delete(rows, key); rng.IntN(3) == 0 {
						tx.PutRow(keyOf(key), old, nil)
						return
					}
					tx.PutRow(keyOf(key), old, cardRow(index, rng.IntN(2*maxInlineResponse)))
					rows[key], all = index, append(all, card(index))
				})
				if i == 10 {
					must(t, reader.Close())
					reader = table.db.NewSnapshot()
				}
			}
			if must(t, table.Flush()); rng.IntN(2) == 0 && round < 7 {
				must(t, table.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
			}
			must(t, reader.Close())
		}
		var live []string
		for _, n := range rows {
			live = append(live, card(n))
		}
		slices.Sort(live)
		if before := search(t, all, path); len(before) <= len(live) {
			t.Fatalf("seed %d: the files have no old values before the purge", seed)
		}
		must(t, table.Purge(t.Context(), silent))
		if got := search(t, all, path); !slices.Equal(got, live) {
			t.Errorf("seed %d: the files have %d cards, but the table has %d:\n%q\n%q", seed, len(got), len(live), got, live)
		}
		for key := range uint64(40) {
			row, err := table.Row(keyOf(key))
			if must(t, err); (row != nil) != (rows[key] != 0) || row != nil && row.Token != rows[key] {
				t.Errorf("seed %d: row %d has changed to %+v", seed, key, row)
			}
		}
	}
}

// TestPurgeOfALastFile has an old value in a file that no other one overlaps.
func TestPurgeOfALastFile(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	table, row := mustOpen(t, path).Table(), cardRow(1, 100)
	commit(t, table, 1, func(tx *Tx) { tx.PutRow(keyOf(1), nil, row) })
	reader := table.db.NewSnapshot()
	erased := *row // Pebble would clean up after a deletion by itself.
	erased.Response = []byte(encodedResponse)
	commit(t, table, 2, func(tx *Tx) { tx.PutRow(keyOf(1), row, &erased) })
	must(t, table.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	must(t, reader.Close())
	must(t, table.Purge(t.Context(), silent))
	if got := search(t, []string{card(1)}, path); got != nil {
		t.Error("the old row is still in a file")
	}
}

// TestPurgeLeavesOtherResponsesAlone verifies that the cost of a purge does not grow with the responses.
func TestPurgeLeavesOtherResponsesAlone(t *testing.T) {
	t.Parallel()
	table := mustOpen(t, t.TempDir()).Table()
	responseFiles := func() (names []string) {
		levels, err := table.db.SSTables()
		must(t, err)
		for _, file := range slices.Concat(levels...) {
			if file.Smallest.UserKey[0] == spaceResponse {
				names = append(names, file.FileNum.String())
			}
		}
		return names
	}
	for n := uint64(1); n <= 10; n++ {
		commit(t, table, n, func(tx *Tx) {
			tx.PutMeta(fsm.Meta{RaisedLevel: fsm.Version})
			tx.PutRow(keyOf(n), nil, cardRow(n, 2*maxInlineResponse))
		})
		must(t, table.Flush())
	}
	before := responseFiles()
	commit(t, table, 11, func(tx *Tx) { tx.PutRow(keyOf(5), cardRow(5, 2*maxInlineResponse), nil) })
	must(t, table.Purge(t.Context(), silent))
	if after := responseFiles(); len(before) != 10 || len(after) != 9 || slices.ContainsFunc(after, func(name string) bool { return !slices.Contains(before, name) }) {
		t.Errorf("the files of the responses were %v, and are %v", before, after)
	}
}

func TestPurgeOfTheLog(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	d := mustOpen(t, path)
	mustSetTerm(t, d, 1)
	storeCards(t, d, 1, 3)
	must(t, d.Logs().DeleteRange(3, 3)) // It was never committed.
	last, err := d.Logs().StartSegment()
	must(t, err)
	storeCards(t, d, 3, 4)
	must(t, d.Logs().DeleteRange(0, last))
	if got, want := search(t, cards(4), path), cards(4)[2:]; last != 2 || !slices.Equal(got, want) {
		t.Errorf("the log ended at %d, and has %q, want %q", last, got, want)
	}
}

func TestPurgeExpired(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	table := mustOpen(t, path).Table()
	rows := []*fsm.Row{cardRow(1, 100), cardRow(2, 2*maxInlineResponse), cardRow(3, 100), cardRow(4, 2*maxInlineResponse)}
	meta := fsm.Meta{RaisedLevel: fsm.Version}
	commit(t, table, 1, func(tx *Tx) {
		tx.PutMeta(meta)
		for i, row := range rows {
			tx.PutRow(keyOf(uint64(i)), nil, row)
		}
	})
	must(t, table.Flush())
	meta.Clock = rows[1].Due()
	commit(t, table, 2, func(tx *Tx) {
		tx.PutMeta(meta)
		tx.PutRow(keyOf(0), rows[0], nil)
		tx.PutRow(keyOf(1), rows[1], nil)
	})
	must(t, table.PurgeExpired(t.Context(), silent))
	if got, want := search(t, cards(4), path), cards(4)[2:]; !slices.Equal(got, want) {
		t.Errorf("the files have %q, want %q", got, want)
	}
	if cost, err := table.PurgeCost(); err != nil || cost == 0 {
		t.Errorf("it has also rewritten the pointers, or the error is %v", err)
	}
}
