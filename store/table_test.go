package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
)

func TestTxSeesItsWritesAndTheTableOnlyAfterCommit(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	a := id("t", "s", "a")
	tx := d.Table().Begin()
	if row, err := tx.Row(a); row != nil || err != nil {
		t.Fatalf("Row of nothing = %v, %v", row, err)
	}
	first, second := running(1), completed(1, 500, "x")
	tx.PutRow(a, nil, first)
	tx.PutRow(a, first, second)
	tx.PutCounts("t", fsm.Counts{Keys: 1})
	tx.PutCancel(a, "owner", 0, 70)
	tx.PutMeta(fsm.Meta{Clock: 9, Lag: -70, LastToken: 1, ClusterID: "c", History: 1 << 63, MarkIndex: 3, MarkHistory: 4})
	if row, _ := tx.Row(a); row != second {
		t.Errorf("the transaction does not see its own row: %v", row)
	}
	if until, _ := tx.CanceledUntil(a, "owner"); until != 70 {
		t.Errorf("the transaction does not see its own cancel: %d", until)
	}
	if row, _ := d.Table().Row(a); row != nil {
		t.Errorf("the table shows a row before Commit: %v", row)
	}
	if err := tx.Commit(7, 2); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]onced.ID{a}, tx.Touched()); diff != "" {
		t.Errorf("Touched: %s", diff)
	}
	row, err := d.Table().Row(a)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(second, row); diff != "" {
		t.Errorf("the row after Commit: %s", diff)
	}
	if d.Table().Applied() != 7 || d.Table().AppliedTerm() != 2 || d.Table().Meta().ClusterID != "c" || d.Table().Meta().History != 1<<63 {
		t.Errorf("state after Commit: %+v", d.Table().state.Load())
	}
	if c, _ := d.Table().Counts("t"); c.Keys != 1 {
		t.Errorf("counts after Commit: %+v", c)
	}
	if until, _ := d.Table().Begin().CanceledUntil(a, "owner"); until != 70 {
		t.Errorf("cancel after Commit: %d", until)
	}
}

func TestDueIsInOrderAndRefusedAfterWrites(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	ids := []onced.ID{id("t", "", "b"), id("t", "", "a"), id("s", "z", "a"), id("t", "", "ab")}
	commit(t, d.Table(), 1, func(tx *Tx) {
		for _, i := range ids {
			tx.PutRow(i, nil, completed(1, 500, "")) // due at 1500
		}
		tx.PutCancel(ids[1], "me", 0, 1500)
		tx.PutCancel(ids[1], "early", 0, 20)
		tx.PutRow(id("t", "", "later"), nil, completed(1, 501, ""))
		tx.PutRow(id("t", "", "hold"), nil, running(3)) // never due
	})
	want := []fsm.DueItem{
		{At: 20, ID: ids[1], Owner: "early"}, {At: 1500, ID: ids[2]}, {At: 1500, ID: ids[1]}, {At: 1500, ID: ids[1], Owner: "me"}, {At: 1500, ID: ids[3]}, {At: 1500, ID: ids[0]},
	}
	tx := d.Table().Begin()
	for _, limit := range []int{0, 1, 6, 100} {
		got, err := tx.Due(1500, limit)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want[:min(limit, len(want))], got, cmp.Transformer("nil", func(s []fsm.DueItem) string { return fmt.Sprint(s) })); diff != "" {
			t.Errorf("limit %d: %s", limit, diff)
		}
	}
	if at, ok, err := d.Table().NextDue(); at != 20 || !ok || err != nil {
		t.Errorf("NextDue = %d, %v, %v", at, ok, err)
	}
	tx.PutCancel(ids[1], "early", 20, 0)
	if _, err := tx.Due(1500, 1); err == nil {
		t.Error("Due succeeded after a write")
	}
	if err := tx.Commit(2, 1); err != nil {
		t.Fatal(err)
	}
	if at, _, _ := d.Table().NextDue(); at != 1500 {
		t.Errorf("NextDue after the first was forgotten = %d", at)
	}
	// The floor must be lowered for an earlier item.
	if items, _ := d.Table().Begin().Due(1400, 10); len(items) != 0 {
		t.Errorf("due before 1400: %v", items)
	}
	commit(t, d.Table(), 3, func(tx *Tx) { tx.PutCancel(ids[0], "new", 0, 30) })
	if at, _, _ := d.Table().NextDue(); at != 30 {
		t.Errorf("NextDue after an earlier item was put = %d", at)
	}
}

func TestCommitRefuses(t *testing.T) {
	d := mustOpenMem(t, vfs.NewMem())
	fill(t, d.Table(), 1, 3)
	for name, tc := range map[string]struct {
		index uint64
		put   func(*Tx)
		want  string
	}{
		"an index that is in":    {3, func(*Tx) {}, "the table already has entry 3"},
		"a zero byte in a key":   {4, func(tx *Tx) { tx.PutRow(id("t", "", "a\x00b"), nil, running(1)) }, "invalid ID"},
		"no tenant":              {4, func(tx *Tx) { tx.PutRow(id("", "", "a"), nil, running(1)) }, "invalid ID"},
		"a cancel of no one":     {4, func(tx *Tx) { tx.PutCancel(id("t", "", "a"), "", 0, 5) }, "has no owner"},
		"a zero byte in a scope": {4, func(tx *Tx) { tx.PutCancel(id("t", "\x00", "a"), "o", 0, 5) }, "invalid ID"},
	} {
		tx := d.Table().Begin()
		tc.put(tx)
		if err := tx.Commit(tc.index, 1); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: %v, expected %q", name, err, tc.want)
		}
	}
	checkFilled(t, d.Table(), 4)
}

// model represents the table as maps.
type model struct {
	rows    map[onced.ID]*fsm.Row
	cancels map[txOwner]int64
	counts  map[string]fsm.Counts
}

func (m model) due() []fsm.DueItem {
	var items []fsm.DueItem
	for id, row := range m.rows {
		if at := row.Due(); at != 0 {
			items = append(items, fsm.DueItem{At: at, ID: id})
		}
	}
	for c, until := range m.cancels {
		items = append(items, fsm.DueItem{At: until, ID: c.id, Owner: c.owner})
	}
	slices.SortFunc(items, func(a, b fsm.DueItem) int {
		if a.At != b.At {
			return int(a.At - b.At)
		}
		return slices.Compare([]string{a.ID.Tenant, a.ID.Scope, string(a.ID.Key), a.Owner}, []string{b.ID.Tenant, b.ID.Scope, string(b.ID.Key), b.Owner})
	})
	return items
}

func (m model) ids(tenant string, take func(onced.ID, *fsm.Row) bool) []onced.ID {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(m.rows)), func(id onced.ID) bool {
		return tenant != "" && id.Tenant != tenant || !take(id, m.rows[id])
	})
	slices.SortFunc(ids, func(a, b onced.ID) int {
		return slices.Compare([]string{a.Tenant, a.Scope, string(a.Key)}, []string{b.Tenant, b.Scope, string(b.Key)})
	})
	return ids
}

func listAll(t rapid.TB, table *Table, q ListQuery) []onced.ID {
	var got []onced.ID
	for range 200 {
		page, err := table.List(q)
		if err != nil {
			t.Fatal(err)
		}
		if len(page.Rows) > q.Limit {
			t.Fatalf("a page of %d rows, the limit is %d", len(page.Rows), q.Limit)
		}
		for _, r := range page.Rows {
			got = append(got, r.ID)
		}
		if !page.More {
			return got
		}
		q.After = page.Next
	}
	t.Fatalf("List does not end: %+v", q)
	return nil
}

// TestListAll reads several pages.
func TestListAll(t *testing.T) {
	d, err := openMem(t, vfs.NewMem(), noFatal(t))
	if err != nil {
		t.Fatal(err)
	}
	defer mustClose(t, d)
	const records = 1100
	fill(t, d.Table(), 1, records)
	ids := map[onced.ID]bool{}
	err = d.Table().ListAll(ListQuery{}, func(r ListRow) error {
		if ids[r.ID] {
			return fmt.Errorf("%q is listed twice", r.ID)
		}
		ids[r.ID] = true
		return nil
	})
	if err != nil || len(ids) != records {
		t.Errorf("listed %d records, error %v; expected %d", len(ids), err, records)
	}
}

// TestCrashLeavesAConsistentTable simulates a power loss at a random time. Afterward, the table must be in the state
// of a single applied index, and must not be behind the last Flush.
func TestCrashLeavesAConsistentTable(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			fs := vfs.NewCrashableMem()
			d := mustOpenMem(t, fs)
			var flushed uint64
			const entries = 60
			crashAt := 1 + rng.Uint64N(entries)
			var after *vfs.MemFS
			for i := uint64(1); i <= entries; i++ {
				commit(t, d.Table(), i, func(tx *Tx) {
					tx.PutRow(id("t", "", fmt.Sprintf("key-%d", i)), nil, completed(i, int64(i), "body"))
					size := 1 << 10
					if rng.IntN(8) == 0 {
						size = 200 << 10 // more than half a memtable, which Pebble handles differently
					}
					tx.PutRow(id("t", "big", "same"), nil, completed(i, int64(i), strings.Repeat("x", size)))
					m := tx.Meta()
					m.LastToken = i
					tx.PutMeta(m)
				})
				if rng.IntN(10) == 0 {
					if err := d.Table().Flush(); err != nil {
						t.Fatal(err)
					}
					flushed = i
				}
				if i == crashAt {
					after = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: int(seed%3) * 40, RNG: rng})
					break
				}
			}
			again := mustOpenMem(t, after)
			if got := again.Table().Applied(); got < flushed || got > crashAt {
				t.Errorf("after the crash the table is at %d; %d was flushed, %d committed", got, flushed, crashAt)
			}
			checkFilled(t, again.Table(), entries)
			if row, _ := again.Table().Row(id("t", "big", "same")); row != nil && row.Token != again.Table().Applied() {
				t.Errorf("the large row is from entry %d, but the applied index is %d", row.Token, again.Table().Applied())
			}
		})
	}
}
