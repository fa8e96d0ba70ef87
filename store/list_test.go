package store

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/lab/testenv"
)

// TestIndexOfLabels writes and deletes random rows. The index must have exactly their labels, and lists by label and by account
// must return them in order, with any size of a page.
func TestIndexOfLabels(t *testing.T) {
	accounts, values := []string{"ann", "ann+a@x", "an"}, []string{"7", "8", "é"}
	tenants := []string{"an", "ann", "ann-2", "ann@x", "anna", "bob", onced.HashedTenant("ann", "1"), onced.HashedTenant("ann", "2"), onced.TenantOf("ann+a@x")}
	slices.Sort(tenants)
	table, index := mustOpenMem(t, vfs.NewMem()).Table(), uint64(0)
	rows := map[onced.ID]*fsm.Row{}
	rapid.Check(t, func(rt *rapid.T) {
		index++
		commit(t, table, index, func(tx *Tx) {
			raise(tx)
			for range 4 {
				key := id(rapid.SampledFrom(tenants).Draw(rt, "tenant"), "", "k")
				row := rapid.SampledFrom([]*fsm.Row{nil, running(1), completed(1, 5, "body"), {Phase: fsm.PhaseFree}}).Draw(rt, "row")
				if row != nil {
					labels := rapid.MapOfN(rapid.SampledFrom([]string{"a", "b"}), rapid.SampledFrom(values), 0, 2).Draw(rt, "labels")
					row.Extra = &fsm.Extra{Subject: &onced.Subject{Labels: labels}}
				}
				tx.PutRow(key, rows[key], row)
				rows[key] = row
			}
		})
		if index%8 == 0 {
			if err := table.Flush(); err != nil {
				rt.Fatal(err)
			}
		}
		q := ListQuery{
			LabelValue: rapid.SampledFrom(append(values, "")).Draw(rt, "value"), Account: rapid.SampledFrom(append(accounts, "")).Draw(rt, "account"),
			Tenant: rapid.SampledFrom([]string{"", "", "ann"}).Draw(rt, "listed"), Limit: rapid.IntRange(1, 3).Draw(rt, "limit"), Work: rapid.IntRange(1, 5).Draw(rt, "work"),
		}
		var want []onced.ID
		entries := 0
		for _, tenant := range tenants {
			row := rows[id(tenant, "", "k")]
			s := row.Labeled()
			entries += len(slices.DeleteFunc(slices.Clone(values), func(v string) bool { return !s.HasLabel("", v) }))
			if row != nil && (q.LabelValue == "" || s.HasLabel("", q.LabelValue)) && (q.Account == "" || onced.IsTenantOf(tenant, q.Account)) &&
				(q.Tenant == "" || q.Tenant == tenant) {
				want = append(want, id(tenant, "", "k"))
			}
		}
		if got := listAll(rt, table, q); !slices.Equal(got, want) {
			rt.Fatalf("%+v: got %q, want %q", q, got, want)
		}
		if err := table.db.scan(spaceLabel, func(_, _ []byte) error { entries--; return nil }); err != nil || entries != 0 {
			rt.Fatalf("the index has %d entries too many, %v", -entries, err)
		}
	})
}

// TestGuardsAreNoRecords verifies that the row of a guard passes the filter and the verification, and that no list has it.
func TestGuardsAreNoRecords(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	s := &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: onced.Guard{Label: "order", Name: "pay"}}
	guard, key := fsm.GuardID("t", s, s.OncePer), id("t", "", "k")
	commit(t, table, 1, func(tx *Tx) {
		raise(tx)
		row := running(1)
		row.Extra = &fsm.Extra{Subject: s}
		tx.PutRow(key, nil, row)
		tx.PutRow(guard, nil, &fsm.Row{Phase: fsm.PhaseFree, Extra: &fsm.Extra{Members: []onced.ID{key}}})
	})
	table.db.filter.builds.Wait()
	table.db.rebuildFilter()
	if row, err := table.Row(guard); err != nil || row == nil || !table.db.filter.lacks(rowKey(nil, fsm.GuardID("u", s, s.OncePer))) {
		t.Errorf("got the guard %+v, %v, or the filter does not cover guards", row, err)
	}
	for _, q := range []ListQuery{{Limit: 9}, {Limit: 9, LabelValue: "7"}, {Limit: 9, LabelValue: "7", Account: "t"}} {
		if got := listAll(t, table, q); !slices.Equal(got, []onced.ID{key}) {
			t.Errorf("%+v: got %q", q, got)
		}
	}
	if records, err := table.verify(noProgress{}); records != 1 || err != nil {
		t.Errorf("verified %d records, %v", records, err)
	}
}

// TestFilterKnowsItsGuards verifies the number by which the next filter is sized, and that a transaction finds each guard.
func TestFilterKnowsItsGuards(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	s := &onced.Subject{Labels: map[string]string{"order": "7"}, OncePer: onced.Guard{Label: "order", Name: "pay"}}
	for i, c := range []struct {
		tenant string // its guard is added, or deleted if it exists
		want   int
	}{{"a", 1}, {"b", 2}, {"c", 3}, {"a", 2}, {"b", 1}} {
		commit(t, table, uint64(i+1), func(tx *Tx) {
			raise(tx)
			guard := fsm.GuardID(c.tenant, s, s.OncePer)
			if old, _ := tx.Row(guard); old != nil {
				tx.PutRow(guard, old, nil)
			} else {
				tx.PutRow(guard, nil, &fsm.Row{Phase: fsm.PhaseFree, Extra: &fsm.Extra{Members: []onced.ID{id(c.tenant, "", "k")}}})
			}
		})
		table.db.filter.builds.Wait()
		if got, err := table.db.countFiltered(); got != c.want || err != nil {
			t.Errorf("%+v: got %d keys, %v", c, got, err)
		}
	}
}

func TestPageEndsAfterLargeRows(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	const rows = 10
	commit(t, table, 1, func(tx *Tx) {
		raise(tx)
		for i := range uint64(rows) {
			tx.PutRow(keyOf(i), nil, completed(1, 5, strings.Repeat("b", pageBytes/2)))
		}
	})
	for _, matches := range []bool{true, false} {
		read := 0
		q := ListQuery{Limit: rows, Match: func(*fsm.Row) bool {
			read++
			return matches
		}}
		if page, err := table.List(q); err != nil || read != 2 || !page.More || page.Next != keyOf(1) {
			t.Errorf("the first page has read %d rows, want 2; more: %t, next: %q, %v", read, page.More, page.Next, err)
		}
	}
	if got := listAll(t, table, ListQuery{Limit: rows}); len(got) != rows {
		t.Errorf("the pages have %d rows, want %d", len(got), rows)
	}
}

func TestFewPagesAreReadAtOnce(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T) {
		dir, err := openMem(t, vfs.NewMem(), noFatal(t))
		if err != nil {
			t.Fatal(err)
		}
		defer mustClose(t, dir)
		fill(t, dir.Table(), 1, 1)
		var reading atomic.Int64
		var lists sync.WaitGroup
		proceed := make(chan struct{})
		q := ListQuery{Limit: 1, Match: func(*fsm.Row) bool {
			reading.Add(1)
			<-proceed
			return true
		}}
		for range 3 * maxReaders {
			lists.Go(func() { _, _ = dir.Table().List(q) })
		}
		synctest.Wait()
		if got := reading.Load(); got != maxReaders {
			t.Errorf("%d pages are read at once, want %d", got, maxReaders)
		}
		close(proceed)
		lists.Wait()
	})
}
