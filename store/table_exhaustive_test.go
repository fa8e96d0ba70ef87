//go:build exhaustive

package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/onced/onced"
	"github.com/onced/onced/fsm"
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
