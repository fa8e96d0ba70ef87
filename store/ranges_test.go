package store

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/replicas"
)

// fillForRanges writes each kind of item, with or without pointers.
func fillForRanges(t *testing.T, table *Table, pointers bool) {
	guard := onced.ID{Tenant: "t", Scope: fsm.GuardScope, Key: "\x81prefix!\x02\x01"}
	commit(t, table, 1, func(tx *Tx) {
		if pointers {
			raise(tx)
		}
		tx.PutRow(guard, nil, &fsm.Row{Phase: fsm.PhaseFree, Extra: &fsm.Extra{Members: []onced.ID{keyOf(0)}}})
		tx.PutRow(id("t", "", "large"), nil, largeRow(1, 500, "x"))
		tx.PutRow(id("t", "", "open"), nil, running(2))
		for n := range uint64(2 * rangeKeys) {
			tx.PutRow(keyOf(n), nil, completed(n+1, 500, encodedResponse))
		}
		tx.PutValue(id("t", "0", "\x00v"), nil, &fsm.Value{Data: bytes.Repeat([]byte("v"), 100), ExpiresAt: 9000, DueAt: 9000})
	})
}

func readRanges(t *testing.T, table *Table) (items []replicas.Item) {
	t.Helper()
	for from, ok := []byte(nil), true; ok; ok = from != nil {
		r, err := table.ReadRange(from)
		if open := table.db.Metrics().Snapshots.Count; err != nil || len(r.Items) > rangeKeys || open > 0 {
			t.Fatalf("got %d items and %v, and %d snapshots are open", len(r.Items), err, open)
		}
		items, from = append(items, r.Items...), r.End
	}
	return items
}

// TestRangesIgnoreHowItemsAreStored compares a table of an early release with one that has pointers, is encrypted, and was purged.
func TestRangesIgnoreHowItemsAreStored(t *testing.T) {
	plain := mustOpenMem(t, vfs.NewMem()).Table()
	fillForRanges(t, plain, false)
	dir, err := openMem(t, vfs.NewMem(), noFatal(t), keyA)
	must(t, err)
	defer mustClose(t, dir)
	fillForRanges(t, dir.Table(), true)
	must(t, dir.Table().Purge(t.Context(), silent))
	if pointers, responses := countKeys(t, dir.Table()); pointers == 0 || responses == 0 {
		t.Fatalf("the second table has %d pointers and %d detached responses", pointers, responses)
	}

	want := readRanges(t, plain)
	if diff := cmp.Diff(want, readRanges(t, dir.Table())); diff != "" || len(want) != 2*rangeKeys+4 {
		t.Errorf("got %d items, and this difference:\n%.2000s", len(want), diff)
	}
	var names []string
	for _, item := range slices.Concat(want[:2], want[len(want)-3:]) {
		id, isValue := NameKey(item.Key)
		names = append(names, fmt.Sprintf("%s %s %q %t %s", id.Tenant, id.Scope, id.Key, isValue, item.State))
	}
	if diff := cmp.Diff([]string{
		`t onced:guard "0201" false stored`, `t  "key-0" false completed`, `t  "large" false completed`, `t  "open" false in_progress`, `t 0 "\x00v" true value`,
	}, names); diff != "" {
		t.Error(diff)
	}
}

// TestRangesReportUnreadableItems damages a response, the target of a pointer, and an encoding. The node must not stop.
func TestRangesReportUnreadableItems(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	fillForRanges(t, table, true)
	must(t, table.db.Set(responseKey(nil, largeRow(1, 500, "x").Due(), id("t", "", "large")), []byte("y"), pebble.NoSync))
	must(t, table.db.Delete(dueKey(nil, fsm.DueItem{At: completed(1, 500, "").Due(), ID: keyOf(7)}), pebble.NoSync))
	must(t, table.db.Set(idKey(nil, spaceRow, id("t", "", "open")), []byte{0xff}, pebble.NoSync))
	var unreadable []string
	for _, item := range readRanges(t, table) {
		if id, _ := NameKey(item.Key); item.State == "unreadable" {
			unreadable = append(unreadable, string(id.Key))
		}
	}
	if got := strings.Join(unreadable, " "); got != "key-7 large open" {
		t.Errorf("got the unreadable keys %q", got)
	}
}

// TestOnlyFirstRangeCountsKeys guards against a scan of all tenants for each range.
func TestOnlyFirstRangeCountsKeys(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	commit(t, table, 1, func(tx *Tx) { tx.PutCounts("t", fsm.Counts{Keys: 7}) })
	first, errFirst := table.ReadRange(nil)
	later, errLater := table.ReadRange([]byte{spaceRow})
	if first.Total != 7 || later.Total != 0 || errFirst != nil || errLater != nil {
		t.Errorf("got the totals %d and %d, and the errors %v and %v", first.Total, later.Total, errFirst, errLater)
	}
}

func TestRangeOfLargeResponsesIsShort(t *testing.T) {
	table := mustOpenMem(t, vfs.NewMem()).Table()
	commit(t, table, 1, func(tx *Tx) {
		for n := range uint64(8) {
			tx.PutRow(keyOf(n), nil, completed(n+1, 500, strings.Repeat("x", rangeBytes/2)))
		}
	})
	if r, err := table.ReadRange(nil); err != nil || len(r.Items) != 2 || r.End == nil {
		t.Errorf("got %d items, the end %q, and %v", len(r.Items), r.End, err)
	}
}
