//go:build exhaustive

package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
	"github.com/onced/onced/fsm/command"
	"github.com/onced/onced/fsm/fsmtest"
	"github.com/onced/onced/internal/admin"
	"github.com/onced/onced/internal/redistable"
)

func drawRow(rt *rapid.T) *fsm.Row {
	row := &fsm.Row{
		Phase: fsm.Phase(rapid.IntRange(1, 4).Draw(rt, "phase")), Retry: rapid.Bool().Draw(rt, "retry"),
		Token: rapid.Uint64Range(1, 9).Draw(rt, "token"), Retention: 10, Tombstone: 10,
		CreatedAt: 5, LeaseUntil: rapid.Int64Range(5, 60).Draw(rt, "lease"), CompletedAt: rapid.Int64Range(5, 60).Draw(rt, "completed"),
	}
	if row.Phase == fsm.PhaseCompleted {
		row.Response = []byte(strings.Repeat("x", rapid.SampledFrom([]int{1, 50, maxInlineResponse, maxInlineResponse + 1}).Draw(rt, "body")))
	}
	return row
}

func TestTableModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		fs := vfs.NewMem()
		d, err := openMem(t, fs, noFatal(t))
		if err != nil {
			rt.Fatal(err)
		}
		defer func() { mustClose(t, d) }()
		m := model{map[onced.ID]*fsm.Row{}, map[txOwner]int64{}, map[string]fsm.Counts{}}
		tenants, scopes, keys, owners := []string{"t", "t1", "u"}, []string{"", "a", "a b"}, []onced.Key{"k", "k1", "k 1", "z"}, []string{"o", "p\x00q"}
		drawID := rapid.Custom(func(rt *rapid.T) onced.ID {
			return onced.ID{Tenant: rapid.SampledFrom(tenants).Draw(rt, "tenant"), Scope: rapid.SampledFrom(scopes).Draw(rt, "scope"), Key: rapid.SampledFrom(keys).Draw(rt, "key")}
		})
		raisedAt := rapid.Uint64Range(1, 12).Draw(rt, "raised at")
		for index := uint64(1); index < 12; index++ {
			tx := d.Table().Begin()
			if index == raisedAt {
				raise(tx)
			}
			if due, err := d.Table().due(40, 100); err != nil {
				rt.Fatal(err)
			} else if diff := cmp.Diff(slices.DeleteFunc(m.due(), func(i fsm.DueItem) bool { return i.At > 40 }), due, cmp.Transformer("s", func(s []fsm.DueItem) string { return fmt.Sprint(s) })); diff != "" {
				rt.Fatalf("due: %s", diff)
			}
			for range rapid.IntRange(0, 8).Draw(rt, "writes") {
				i := drawID.Draw(rt, "id")
				switch rapid.IntRange(0, 3).Draw(rt, "what") {
				case 0:
					owner := rapid.SampledFrom(owners).Draw(rt, "owner")
					old, err := tx.CanceledUntil(i, owner)
					if err != nil || old != m.cancels[txOwner{i, owner}] {
						rt.Fatalf("CanceledUntil = %d, %v; expected %d", old, err, m.cancels[txOwner{i, owner}])
					}
					until := rapid.Int64Range(0, 60).Draw(rt, "until")
					tx.PutCancel(i, owner, old, until)
					m.cancels[txOwner{i, owner}] = until
					if until == 0 {
						delete(m.cancels, txOwner{i, owner})
					}
				case 1:
					c, err := tx.Counts(i.Tenant)
					if err != nil || c != m.counts[i.Tenant] {
						rt.Fatalf("Counts = %v, %v; expected %v", c, err, m.counts[i.Tenant])
					}
					c.Keys = rapid.Int64Range(0, 2).Draw(rt, "keys")
					tx.PutCounts(i.Tenant, c)
					m.counts[i.Tenant] = c
				default:
					old, err := tx.Row(i)
					if err != nil {
						rt.Fatal(err)
					}
					if diff := cmp.Diff(m.rows[i], old); diff != "" {
						rt.Fatalf("Row: %s", diff)
					}
					var row *fsm.Row
					if rapid.Bool().Draw(rt, "put") {
						row = drawRow(rt)
						m.rows[i] = row
					} else {
						delete(m.rows, i)
					}
					tx.PutRow(i, old, row)
				}
			}
			if err := tx.Commit(index, 1); err != nil {
				rt.Fatal(err)
			}
			switch rapid.IntRange(0, 5).Draw(rt, "then") {
			case 0:
				if err := d.Table().Flush(); err != nil {
					rt.Fatal(err)
				}
			case 1:
				mustClose(t, d)
				if d, err = openMem(t, fs, noFatal(t)); err != nil {
					rt.Fatal(err)
				}
			}
			checkModel(rt, d.Table(), m)
			large := m.ids("", func(_ onced.ID, r *fsm.Row) bool { return hasLargeResponse(r) })
			if _, responses := countKeys(t, d.Table()); responses > len(large) {
				rt.Fatalf("the table has %d detached responses for %d rows", responses, len(large))
			}
		}
	})
}

// checkModel compares the results of all read methods with the model.
func checkModel(rt *rapid.T, table *Table, m model) {
	next, ok, err := table.NextDue()
	due := m.due()
	if err != nil || ok != (len(due) > 0) || ok && next != due[0].At {
		rt.Fatalf("NextDue = %d, %v, %v; expected the first of %v", next, ok, err, due)
	}
	var open []onced.ID
	err = table.ListAll(ListQuery{Open: true}, func(r ListRow) error {
		if diff := cmp.Diff(m.rows[r.ID], r.Row); diff != "" {
			rt.Fatalf("open row: %s", diff)
		}
		open = append(open, r.ID)
		return nil
	})
	if want := m.ids("", func(_ onced.ID, r *fsm.Row) bool { return !r.Settled() }); err != nil || !slices.Equal(open, want) {
		rt.Fatalf("open rows: %v, %v; expected %v", open, err, want)
	}
	q := ListQuery{
		Tenant: rapid.SampledFrom([]string{"t", "t1", "u", "none", ""}).Draw(rt, "list tenant"),
		Prefix: rapid.SampledFrom([]string{"", "k", "k1", "y"}).Draw(rt, "prefix"),
		Exact:  rapid.Bool().Draw(rt, "exact"),
		Open:   rapid.Bool().Draw(rt, "open"), Limit: rapid.IntRange(1, 3).Draw(rt, "limit"), Work: rapid.IntRange(1, 3).Draw(rt, "work"),
	}
	if rapid.Bool().Draw(rt, "one scope") {
		scope := rapid.SampledFrom([]string{"", "a", "none"}).Draw(rt, "list scope")
		q.Scope = &scope
	}
	if rapid.Bool().Draw(rt, "match") {
		q.Match = func(r *fsm.Row) bool { return r.Token > 4 }
	}
	want := m.ids(q.Tenant, func(id onced.ID, r *fsm.Row) bool {
		return (q.Scope == nil || *q.Scope == id.Scope) && strings.HasPrefix(string(id.Key), q.Prefix) && (!q.Exact || string(id.Key) == q.Prefix) && (!q.Open || !r.Settled()) && (q.Match == nil || q.Match(r))
	})
	if got := listAll(rt, table, q); !slices.Equal(got, want) {
		rt.Fatalf("List %+v: %v, expected %v", q, got, want)
	}
}

// TestValuesModel applies the same entries to this package's table and to a table in memory. Some contain decisions of
// operators.
func TestValuesModel(t *testing.T) {
	keys := []string{"", "k", "k\x00", "\x01\xff"}
	rapid.Check(t, func(rt *rapid.T) {
		fs := vfs.NewMem()
		d, err := openMem(t, fs, noFatal(t))
		if err != nil {
			rt.Fatal(err)
		}
		defer func() { mustClose(t, d) }()
		model, now := fsmtest.NewTable(), int64(1000)
		for index := uint64(1); index < 15; index++ {
			now += rapid.SampledFrom([]int64{0, 1, 10, 2 * fsm.CancelMemoryMs, onced.MaxRetention.Milliseconds()}).Draw(rt, "pause")
			c := &command.Command{Kind: &command.Command_Expire{Expire: &command.Expire{Limit: 3}}}
			if rapid.IntRange(0, 3).Draw(rt, "kind") > 0 {
				r := redistable.WriteValuesRequest{Tenant: "t", Scope: rapid.SampledFrom([]string{"0", "1"}).Draw(rt, "scope")}
				for range rapid.IntRange(1, 3).Draw(rt, "writes") {
					r.Writes = append(r.Writes, redistable.ValueWrite{
						Key:     rapid.SampledFrom(keys).Draw(rt, "key"),
						Action:  redistable.ValueAction(rapid.IntRange(1, 3).Draw(rt, "action")),
						Data:    []byte(rapid.SampledFrom([]string{"", "x", strings.Repeat("y", maxCachedValue+1)}).Draw(rt, "data")),
						Expiry:  redistable.ExpiryTime{AfterMs: rapid.SampledFrom([]int64{0, 1, 10}).Draw(rt, "after")},
						LeaseMs: rapid.SampledFrom([]int64{0, 5}).Draw(rt, "lease"), ReturnOld: true,
					})
				}
				c = fsm.WriteValuesCommand(r, rapid.SampledFrom([]string{"a", "b"}).Draw(rt, "session"), rapid.Uint32Range(0, 2).Draw(rt, "lane"), index)
				if rapid.Bool().Draw(rt, "decision") {
					id := &command.ID{Tenant: rapid.SampledFrom([]string{"t", "u"}).Draw(rt, "tenant"), Key: []byte(rapid.SampledFrom([]string{"", "k", "k1"}).Draw(rt, "id"))}
					c.Decision = &command.Decision{Id: id, Who: "w", Reason: fmt.Sprint(index)}
				}
			}
			entry := &command.Entry{Version: min(fsm.BaseLevel+uint32(index/2), fsm.Version), StampMs: now, Commands: []*command.Command{c}}
			tx := d.Table().Begin()
			got, err := fsm.Apply(tx, index, entry)
			if err != nil {
				rt.Fatal(err)
			}
			if err := tx.Commit(index, 1); err != nil {
				rt.Fatal(err)
			}
			want, err := fsm.Apply(model, index, entry)
			if err != nil {
				rt.Fatal(err)
			}
			if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
				rt.Fatalf("results: %s", diff)
			}
			if rapid.IntRange(0, 5).Draw(rt, "restart") == 0 {
				mustClose(t, d)
				if d, err = openMem(t, fs, noFatal(t)); err != nil {
					rt.Fatal(err)
				}
			}
			checkValues(rt, d.Table(), model, keys)
			checkMarkers(rt, d.Table(), model, keys)
			checkDecisionPages(rt, d.Table(), model)
		}
	})
}

// checkDecisionPages lists the decisions in small pages: all, those of a tenant, and those about a key.
func checkDecisionPages(rt *rapid.T, table *Table, model *fsmtest.Table) {
	key := id("t", "", "k")
	for _, q := range []DecisionQuery{{}, {Tenant: "u"}, {ID: &key}} {
		want := slices.DeleteFunc(model.Decisions(), func(d admin.Decision) bool {
			return q.Tenant != "" && d.Tenant != q.Tenant || q.ID != nil && d.ID != *q.ID
		})
		var got []admin.Decision
		for q.Limit = 2; ; {
			page, err := table.Decisions(q)
			if err != nil || len(page.Decisions) > q.Limit {
				rt.Fatalf("got a page of %d decisions, %v", len(page.Decisions), err)
			}
			got = append(got, page.Decisions...)
			if q.Before = page.Next; q.Before == 0 {
				break
			}
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			rt.Fatalf("%+v: %s", q, diff)
		}
	}
}

func checkValues(rt *rapid.T, table *Table, model *fsmtest.Table, keys []string) {
	if diff := cmp.Diff(model.Meta(), table.Meta()); diff != "" {
		rt.Fatalf("the state, with the checksum of all writes: %s", diff)
	}
	want, _ := model.Due(1<<62, 100)
	if got, err := table.due(1<<62, 100); err != nil || !cmp.Equal(want, got, cmpopts.EquateEmpty()) {
		rt.Fatalf("due: got %+v, %v, want %+v", got, err, want)
	}
	for _, scope := range []string{"0", "1"} {
		r := redistable.ReadValuesRequest{Tenant: "t", Scope: scope, Keys: keys}
		want, _ := fsm.ReadValues(model, r, model.Meta().Clock)
		if got, err := table.ReadValues(r); err != nil || !cmp.Equal(want, got, cmpopts.EquateEmpty()) {
			rt.Fatalf("ReadValues of scope %s: got %+v, %v, want %+v", scope, got, err, want)
		}
	}
}

// checkMarkers lists the markers in small pages.
func checkMarkers(rt *rapid.T, table *Table, model *fsmtest.Table, keys []string) {
	q := ListQuery{
		Markers: true, Tenant: rapid.SampledFrom([]string{"", "t"}).Draw(rt, "list tenant"),
		Prefix: rapid.SampledFrom([]string{"", "k", "k\x00"}).Draw(rt, "prefix"),
		Limit:  rapid.IntRange(1, 3).Draw(rt, "limit"), Work: rapid.IntRange(1, 3).Draw(rt, "work"),
	}
	scopes := []string{"0", "1"}
	if rapid.Bool().Draw(rt, "one scope") {
		scopes, q.Scope = scopes[1:], &scopes[1]
	}
	var want []onced.ID
	for _, scope := range scopes {
		for _, key := range slices.Sorted(slices.Values(keys)) {
			id := onced.ID{Tenant: "t", Scope: scope, Key: onced.Key(key)}
			v, _ := model.Value(id)
			if v = v.At(model.Meta().Clock); v != nil && v.Lease != 0 && strings.HasPrefix(key, q.Prefix) {
				want = append(want, id)
			}
		}
	}
	if got := listAll(rt, table, q); !slices.Equal(got, want) {
		rt.Fatalf("List %+v: %q, expected %q", q, got, want)
	}
}
